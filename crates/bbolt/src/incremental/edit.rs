//! Copy-on-write changes to a bucket. Pages with a changed row are rewritten, those that become
//! empty are freed, and all others stay where they are.

use super::super::page::{Meta, RowsPage, parse_bucket};
use super::super::reader::{Db, Seen};
use super::super::tree::{Fill, Pages, Run, Tree};
use super::open::{malformed, read};
use super::space::Space;
use super::{Disk, GrowError, Result, RootRow};
use bytes::Bytes;
use std::iter::Peekable;

/// A key with its new value, or with `None` if it is removed.
pub type RowChange = (Bytes, Option<Bytes>);

/// Builds the new tree from the old one and the changes.
struct TreeEditor<'a, D, I: Iterator> {
    db: &'a Db<D>,
    space: &'a mut Space<D>,
    seen: Seen,
    name: &'a [u8],
    changes: Peekable<I>,
    last_changed: Option<Bytes>,
    tree: Tree,
    paced: Paced<'a, D>,
}

/// Called after each leaf that was rewritten.
type Paced<'a, D> = &'a mut dyn FnMut(&mut Space<D>) -> Result<()>;

/// Returns the tree of a bucket after `changes`, open at its right edge. Their keys must ascend.
/// The removal of a key that the bucket lacks is ignored.
pub(super) fn edit<D: Disk + Clone>(
    space: &mut Space<D>,
    meta: &Meta,
    (name, row): (&[u8], &RootRow),
    fill: Fill,
    changes: impl Iterator<Item = RowChange>,
    paced: Paced<'_, D>,
) -> Result<Tree> {
    let disk = space.disk().clone();
    let db = Db::at(disk, *meta, space.disk().len()?);
    let (seen, tree, changes) = (Seen::new(db.pages()), Tree::new(fill), changes.peekable());
    let mut editor =
        TreeEditor { db: &db, space, seen, name, changes, last_changed: None, tree, paced };
    let value = Bytes::copy_from_slice(&row.value);
    match parse_bucket(&value).map_err(malformed(meta.root))? {
        (_, Some(leaf)) => editor.rows(&leaf, None)?,
        (root, None) => editor.page(root, height(&db, root)?, &[], None)?,
    }
    let mut tree = editor.tree;
    mend(&mut tree, space, meta)?;
    Ok(tree)
}

/// Levels of branches from `page` down. Fails if the pages form a cycle.
fn height<D: Disk>(db: &Db<D>, mut page: u64) -> Result<usize> {
    let (mut seen, mut height) = (Seen::new(db.pages()), 0);
    loop {
        let (_, node) = read(db, page, &mut seen)?;
        if node.is_leaf() {
            return Ok(height);
        }
        (page, height) = (node.child(0), height + 1);
    }
}

/// What is closed may have been written just now: it is read as it stands in the file.
fn mend<D: Disk + Clone>(tree: &mut Tree, space: &mut Space<D>, meta: &Meta) -> Result<()> {
    let disk = space.disk().clone();
    let now = Meta { pages: space.pages(), ..*meta };
    let db = Db::at(disk.clone(), now, disk.len()?);
    tree.mend(space, &mut |page, height| {
        let (run, node) = read(&db, page, &mut Seen::careless())?;
        of_height(page, &node, height)?;
        Ok::<(Run, RowsPage), GrowError>((run, node))
    })
}

/// All leaves are equally far from the root.
fn of_height(page: u64, node: &RowsPage, height: usize) -> Result<()> {
    match node.is_leaf() == (height == 0) {
        true => Ok(()),
        false => Err(malformed(page)("lies at another depth than others".to_owned()).into()),
    }
}

impl<D: Disk, I: Iterator<Item = RowChange>> TreeEditor<'_, D, I> {
    /// A page of which its branch says that it begins at `low`, and the next one at `high`.
    fn page(&mut self, page: u64, height: usize, low: &[u8], high: Option<&[u8]>) -> Result<()> {
        while self.changes.next_if(|(key, value)| key[..] < *low && value.is_none()).is_some() {}
        if let Some(high) = high
            && self.changes.peek().is_none_or(|(key, _)| key[..] >= *high)
        {
            // Few rows are not left alone in a page if they fit into the next.
            let merges = height == 0 && self.tree.is_sparse() && {
                let (_, node) = read(self.db, page, &mut Seen::careless())?;
                self.tree.merges(&node)
            };
            if !merges && self.tree.adopt(self.space, height, low, page)? {
                return Ok(());
            }
        }
        let (run, node) = read(self.db, page, &mut self.seen)?;
        of_height(page, &node, height)?;
        self.space.free(run);
        if height == 0 {
            self.rows(&node, high)?;
            return (self.paced)(self.space);
        }
        for i in 0..node.count() {
            let next = (i + 1 < node.count()).then(|| node.key(i + 1));
            self.page(node.child(i), height - 1, &node.key(i), next.as_deref().or(high))?;
        }
        Ok(())
    }

    /// Merges a leaf's rows with the changes before `high`, where the next leaf begins.
    fn rows(&mut self, leaf: &RowsPage, high: Option<&[u8]>) -> Result<()> {
        for i in 0..leaf.count() {
            let key = leaf.key(i);
            self.apply_while(|changed| *changed <= key[..])?;
            if self.last_changed.as_ref() == Some(&key) {
                continue;
            }
            if leaf.is_bucket(i) {
                let reason = "a bucket stands where a row belongs".to_owned();
                return Err(GrowError::Unfit(reason));
            }
            self.tree.row(self.space, false, &key, &leaf.value(i))?;
        }
        self.apply_while(|changed| high.is_none_or(|high| changed < high))
    }

    /// Takes the next changes whose keys pass `is_due`, and adds their values to the tree.
    fn apply_while(&mut self, is_due: impl Fn(&[u8]) -> bool) -> Result<()> {
        while let Some((key, value)) = self.changes.next_if(|(key, _)| is_due(key)) {
            if let Some(value) = value {
                self.tree.check(self.name, &key, &value)?;
                self.tree.row(self.space, false, &key, &value)?;
            }
            self.last_changed = Some(key);
        }
        Ok(())
    }
}
