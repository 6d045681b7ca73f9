//! The plan as a table. Each row changes the facts of a healthy member.

use super::facts::{DatabaseFacts, EngineFacts, Facts, UnusedWal};
use super::plan::{EnginePlan, plan, plan_engine};
use crate::wal::sync_watermark::{Broken, Reach};

type Edit<T> = fn(&mut T);
/// A part of the plan, or of the refusal.
type Expected = Result<&'static str, &'static str>;

/// Entries 11 to 40 of term 2, committed up to 30; a snapshot at 10; the database at 20.
fn healthy() -> Facts {
    let mut facts = Facts { database: database_at(20), ..Facts::default() };
    (facts.log.first_index, facts.log.last_index, facts.log.hard_state.commit) = (11, 40, 30);
    (facts.log.term_runs, facts.log.snapshots) = (vec![(11, 2)], vec![(10, 2)]);
    facts.snapshot.index = 10;
    facts
}

fn database_at(index: u64) -> Option<DatabaseFacts> {
    let (has_term, lists_this_member, is_known) = (true, true, true);
    let rest = DatabaseFacts::default();
    Some(DatabaseFacts { index, term: 2, has_term, lists_this_member, is_known, ..rest })
}

fn db(facts: &mut Facts) -> &mut DatabaseFacts {
    facts.database.as_mut().unwrap()
}

fn cut_at(index: u64) -> Option<Broken> {
    let (metadata, file, promised, overwritten_after) = Default::default();
    Some(Broken { metadata, file, found: Reach { index, ..promised }, promised, overwritten_after })
}

fn unused(diverging_commit: Option<u64>) -> Option<UnusedWal> {
    Some(UnusedWal { dir: "own".into(), diverging_commit })
}

#[test]
fn plan_chooses_the_store_or_refuses() {
    let ahead: Edit<Facts> = |f| db(f).index = 41;
    let other_term: Edit<Facts> = |f| (db(f).index, db(f).term) = (35, 3);
    let old: Edit<Facts> = |f| db(f).index = 9;
    let whole_wal: Edit<Facts> = |f| (f.log.first_index, f.snapshot.index) = (1, 0);
    let gone: Edit<Facts> = |f| f.database = None;
    let damaged: Edit<Facts> = |f| f.damage = Some("bad page".into());
    let repairable: Edit<Facts> = |f| f.is_repairable = true;
    let outvoted: Edit<Facts> = |f| f.outvoted = Some(Default::default());
    let alone: Edit<Facts> = |f| (f.is_alone, f.is_only_voter) = (true, true);
    let forced: Edit<Facts> = |f| f.force_new_cluster = true;
    let overwritten: Edit<Facts> = |f| db(f).is_overwritten = true;
    let restored: Edit<Facts> = |f| db(f).is_just_restored = true;
    let table: &[(&[Edit<Facts>], Expected)] = &[
        (&[], Ok("FromDatabase, uses_received: false, database: (20, 2), verifies_database: f")),
        (&[|f| db(f).is_known = false], Ok("verifies_database: true")),
        (&[|f| db(f).error = Some("no meta page".into())], Err("db: no meta page")),
        // The WAL by itself.
        (&[|f| f.log.first_index = 12], Err("begins at index 12")),
        (&[|f| f.log.hard_state.commit = 41], Err("its commit index is 41")),
        (&[|f| f.truncated = cut_at(40)], Err("was synced up to")),
        (&[|f| f.truncated = cut_at(20), overwritten], Ok("both been overwritten")),
        (&[|f| f.truncated = cut_at(19), overwritten], Err("was synced up to")),
        (&[|f| f.copied_note = cut_at(40)], Ok("the note was copied")),
        // A WAL of another history.
        (&[restored], Err("restore again with --wal-dir")),
        (&[restored, |f| f.log.snapshots.push((20, 1))], Ok("required_index: 20")),
        (&[|f| f.unused_wal = unused(Some(20))], Err("put the files of own")),
        (&[|f| f.unused_wal = unused(Some(19))], Ok("FromDatabase")),
        (&[|f| f.unused_wal = unused(None)], Ok("FromDatabase")),
        // A database that is missing or old.
        (&[gone, whole_wal], Ok("FromWal")),
        (&[gone, whole_wal, |f| f.log.snapshots = vec![(3, 1)]], Err("snapshot at index 3")),
        (&[old, |f| f.engine_index = 9], Err("is an older one")),
        (&[old, |f| f.engine_index = 10], Ok("FromEngine")),
        (&[old, |f| f.received = database_at(10)], Ok("uses_received: true, database: (10, 2)")),
        (&[|f| f.received = database_at(10)], Ok("uses_received: false")),
        // A database that is ahead.
        (&[|f| db(f).index = 40], Ok("FromDatabase")),
        (&[other_term], Ok("CatchUp")),
        (&[other_term, |f| db(f).has_term = false], Ok("FromDatabase")),
        (&[ahead], Ok("CatchUp")),
        (&[ahead, alone], Ok("RestartWal")),
        (&[ahead, alone, |f| db(f).lists_other_voter = true], Err("voters that the log lacks")),
        (&[ahead, forced], Err("ahead of the last WAL entry")),
        (&[ahead, |f| db(f).lists_this_member = false], Err("another cluster's")),
        // A store that is damaged or wrong.
        (&[damaged, gone], Ok("WithoutStore")),
        (&[damaged, alone], Err("bad page")),
        (&[damaged, alone, repairable], Ok("WithoutStore")),
        (&[damaged, alone, repairable, old], Err("bad page")),
        (&[damaged, |f| f.truncated = cut_at(40)], Err("was synced up to")),
        (&[outvoted], Ok("WithoutStore")),
        (&[outvoted, damaged, alone, repairable], Err("the store is wrong")),
        (&[outvoted, forced], Ok("FromDatabase")),
    ];
    for (row, (edits, expected)) in table.iter().enumerate() {
        let mut facts = healthy();
        edits.iter().for_each(|edit| edit(&mut facts));
        match (plan(&facts), expected) {
            (Ok(plan), Ok(text)) if format!("{plan:?}").contains(text) => {}
            (Err(refusal), Err(text)) if refusal.to_string().contains(text) => {}
            (found, _) => panic!("row {row}: expected {expected:?}, found {found:?}"),
        }
    }
}

#[test]
fn plan_engine_keeps_only_an_engine_that_fits() {
    use EnginePlan::*;
    let table: [(Option<u64>, Edit<EngineFacts>, EnginePlan); 14] = [
        (Some(20), |_| {}, Keep),
        (Some(20), |e| e.is_new = true, Fill),
        (Some(20), |e| e.knows_database = false, OtherDatabase),
        (Some(20), |e| e.misfits_database = true, MisfitsDatabase),
        (Some(20), |e| e.term = 3, AheadOfWal),
        (Some(20), |e| e.index = 41, AheadOfWal),
        (Some(41), |e| e.index = 41, Keep),
        (Some(26), |_| {}, BehindDatabase),
        (Some(26), |e| e.misfits_database = true, MisfitsDatabase),
        (Some(9), |e| e.is_self_contained = true, KeepWithoutDatabase),
        (Some(9), |e| (e.index, e.is_self_contained) = (9, true), MisfitsDatabase),
        (None, |_| {}, DatabaseGone),
        (None, |e| e.is_self_contained = true, KeepWithoutDatabase),
        (None, |e| (e.index, e.is_self_contained) = (41, true), AheadOfWal),
    ];
    for (row, (database_index, edit, expected)) in table.into_iter().enumerate() {
        let mut engine = EngineFacts { database_index, knows_database: true, ..Default::default() };
        (engine.index, engine.term) = (25, 2);
        edit(&mut engine);
        assert_eq!(plan_engine(&engine, &healthy().log, 10), expected, "row {row}");
    }
}
