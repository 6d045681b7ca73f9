//! The usage by the prefixes of both modes, and the count of the key index that yields it.

use crate::layout::{self, Content};
use crate::rules::Rules;
use crate::table::{AccountName, Footprint, TableBuilder, UsageTable};
use crate::{automatic, explicit};
use rusd_mvcc::Reader;
use std::sync::Arc;

#[derive(Default)]
pub(crate) struct Tables {
    pub rules: Arc<Rules>,
    pub by_rule: UsageTable,
    /// `None` without the automatic mode.
    pub by_layout: Option<UsageTable>,
    /// Changes up to this revision are included, or are not wanted.
    pub revision: i64,
    /// The compaction whose old revisions are left out.
    pub compacted: i64,
}

/// The account of `key` under the rules. That of a rule's own prefix is pinned.
pub(crate) fn rule_account<'a>(rules: &Rules, key: &'a [u8]) -> Option<AccountName<'a>> {
    rules.find(key).map(|(rule, prefix)| (prefix, prefix == rule.prefix))
}

/// The account of `key` in the automatic mode. Kubernetes' own resources are pinned, so that they
/// do not share one with a client that invents prefixes.
pub(crate) fn layout_account(key: &[u8]) -> AccountName<'_> {
    let (prefix, content) = layout::locate(key);
    (prefix, content != Content::Other)
}

impl Tables {
    pub fn new(rules: Arc<Rules>, is_automatic: bool, revision: i64, compacted: i64) -> Tables {
        Tables {
            rules,
            by_rule: UsageTable::new(explicit::CHILDREN_MAX),
            by_layout: is_automatic.then(|| UsageTable::new(automatic::PREFIXES_MAX)),
            revision,
            compacted,
        }
    }

    pub fn add_by_rule(&mut self, key: &[u8], change: Footprint) {
        if let Some(name) = rule_account(&self.rules, key) {
            self.by_rule.add(name, change, |_| {});
        }
    }

    /// Adds the changes in `later`, which were made while these tables were counted.
    pub fn merge(&mut self, later: &Tables) {
        self.by_rule.merge(&later.by_rule);
        if let Some((table, later)) = self.by_layout.as_mut().zip(later.by_layout.as_ref()) {
            table.merge(later);
        }
    }
}

/// A count of the key index, which runs while the ledger goes on.
pub struct Count(pub(crate) Tables);

/// What a [`Count`] has found.
pub struct CountResult(pub(crate) Tables);

impl Count {
    /// Visits every key, and reads no row.
    pub fn run(self, reader: &Reader) -> CountResult {
        let Count(mut tables) = self;
        let mut by_rule = TableBuilder::new(std::mem::take(&mut tables.by_rule));
        let mut by_layout = tables.by_layout.take().map(TableBuilder::new);
        reader.visit_file_usage(tables.revision, tables.compacted, |key, usage, file_bytes| {
            let footprint = Footprint::new(key, usage, file_bytes);
            if let Some(name) = rule_account(&tables.rules, key) {
                by_rule.add(key, name, footprint);
            }
            if let Some(builder) = &mut by_layout {
                builder.add(key, layout_account(key), footprint);
            }
        });
        tables.by_rule = by_rule.finish();
        tables.by_layout = by_layout.map(TableBuilder::finish);
        CountResult(tables)
    }
}
