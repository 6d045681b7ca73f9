//! Rows that go: pages that lose some are written anew, those with nothing left are free, and all
//! others stay where they are.

use super::super::page::{Meta, RowsPage, parse_bucket};
use super::super::reader::{Db, Seen};
use super::super::tree::{Pages, Run, Tree};
use super::open::{malformed, read};
use super::space::Space;
use super::{Disk, GrowError, Result, RootRow, growing_fill};
use bytes::Bytes;
use std::iter::Peekable;

/// A tree on its way into a new one.
struct Pruning<'a, D, I: Iterator> {
    db: &'a Db<D>,
    space: &'a mut Space<D>,
    seen: Seen,
    gone: Peekable<I>,
    tree: Tree,
    paced: Paced<'a, D>,
}

/// Called after each page that was written anew.
type Paced<'a, D> = &'a mut dyn FnMut(&mut Space<D>) -> Result<()>;

/// The tree of a bucket, open at its right edge, without the rows of these keys, which ascend; keys
/// that it does not have are passed over.
pub(super) fn prune<D: Disk + Clone>(
    space: &mut Space<D>,
    meta: &Meta,
    row: &RootRow,
    height: usize,
    gone: impl Iterator<Item = Bytes>,
    paced: Paced<'_, D>,
) -> Result<Tree> {
    let disk = space.disk().clone();
    let db = Db::at(disk, *meta, space.disk().len()?);
    let tree = Tree::new(growing_fill(meta.page_bytes as usize));
    let seen = Seen::new(db.pages());
    let mut pruning = Pruning { db: &db, space, seen, gone: gone.peekable(), tree, paced };
    let value = Bytes::copy_from_slice(&row.value);
    match parse_bucket(&value).map_err(malformed(meta.root))? {
        (_, Some(leaf)) => pruning.rows(&leaf)?,
        (root, None) => pruning.page(root, height, &[], None)?,
    }
    let mut tree = pruning.tree;
    mend(&mut tree, space, meta)?;
    Ok(tree)
}

/// What is closed may have been written just now: it is read as it stands in the file.
fn mend<D: Disk + Clone>(tree: &mut Tree, space: &mut Space<D>, meta: &Meta) -> Result<()> {
    space.flush()?;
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

impl<D: Disk, I: Iterator<Item = Bytes>> Pruning<'_, D, I> {
    /// A page of which its branch says that it begins at `low`, and the next one at `high`.
    fn page(&mut self, page: u64, height: usize, low: &[u8], high: Option<&[u8]>) -> Result<()> {
        while self.gone.next_if(|key| key[..] < *low).is_some() {}
        if let Some(high) = high
            && self.gone.peek().is_none_or(|key| key[..] >= *high)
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
            self.rows(&node)?;
            return (self.paced)(self.space);
        }
        for i in 0..node.count() {
            let next = (i + 1 < node.count()).then(|| node.key(i + 1));
            self.page(node.child(i), height - 1, &node.key(i), next.as_deref().or(high))?;
        }
        Ok(())
    }

    fn rows(&mut self, leaf: &RowsPage) -> Result<()> {
        for i in 0..leaf.count() {
            let key = leaf.key(i);
            while self.gone.next_if(|gone| *gone < key).is_some() {}
            if self.gone.next_if(|gone| *gone == key).is_some() {
                continue;
            }
            if leaf.is_bucket(i) {
                let reason = "a bucket stands where a row belongs".to_owned();
                return Err(GrowError::Unfit(reason));
            }
            self.tree.row(self.space, false, &key, &leaf.value(i))?;
        }
        Ok(())
    }
}
