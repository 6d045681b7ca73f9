//! The state machine as a table. A row is a script of `event > effects` steps, for member 1 of
//! three. Member 2 leads, and the WAL has the entries 6 to 10.

use super::*;
use crate::replica::OTHER_HISTORY;
use rusd_mvcc::backend::BackendError;
use rusd_raft::driver::NodeStatus;

fn facts() -> RepairFacts {
    RepairFacts {
        now: Instant::now(),
        status: NodeStatus { leader: MemberId(2), ..NodeStatus::default() },
        peers: [2, 3].map(|id| Member { id, ..Member::default() }).into(),
        connected: vec![MemberId(2), MemberId(3)],
        bad_page: None,
        is_rebuildable: false,
        is_installing: false,
        is_disk_full: false,
        is_needed_for_quorum: false,
        has_corrupt_alarm: false,
        snapshot_index: 5,
        durable_commit: 10,
        applied_index: 10,
    }
}

/// The event that a word of a script stands for. `None` if the word changes a fact or the setup.
fn event(word: &str, facts: &mut RepairFacts, repair: &mut Repair<()>) -> Option<RepairEvent<()>> {
    let (name, number) = word.split_once('=').map_or((word, 0), |(a, b)| (a, b.parse().unwrap()));
    let lost = |cause| Some(RepairEvent::Lost(StoreLoss { cause, reason: String::new() }));
    let copy = |donor| StoreCopy { file: (), index: number, donor: MemberId(donor) };
    let found = |finding| Some(RepairEvent::DigestsDiffer(finding));
    let compared = |verdict| Some(RepairEvent::HistoryCompared(verdict));
    let copied_at = repair.unverified().map_or(facts.now, |copy| copy.copied_at);
    let verified = |copied_at, is_equal| Some(RepairEvent::Verified { copied_at, is_equal });
    let (why, wait) = (String::new, Duration::from_secs(number));
    match name {
        "timer" => return Some(RepairEvent::Timer),
        "corrupt" => return lost(LossCause::Corruption),
        "other-history" => return lost(LossCause::OtherHistory),
        "outvoted" => return found(Finding::Outvoted(7, vec![MemberId(2)])),
        "no-majority" => return found(Finding::NobodyRight(7)),
        "same" => return compared(Some(Verdict::Same)),
        "unknown" => return compared(Some(Verdict::Unknown)),
        "differs" => return compared(Some(Verdict::Differs { index: 7, is_leader: false })),
        "silent" => return compared(None),
        "offered" => return Some(RepairEvent::Offered),
        "fetched" => return Some(RepairEvent::Fetched(Ok(copy(3)))),
        "etcd" => return Some(RepairEvent::Fetched(Err(FetchError::Foreign))),
        "broke-off" => return Some(RepairEvent::Fetched(Err(FetchError::Failed(why())))),
        "salvaged" => return Some(RepairEvent::Salvaged(Ok(copy(1)))),
        "no-space" => return Some(RepairEvent::Salvaged(Err(SalvageFailure::Transient(why())))),
        "hopeless" => return Some(RepairEvent::Salvaged(Err(SalvageFailure::Impossible(why())))),
        "install-failed" => return Some(RepairEvent::InstallFailed(why())),
        "snapshot" => return Some(RepairEvent::SnapshotReceived),
        "replaced" => return Some(RepairEvent::Replaced),
        "equal" => return verified(copied_at, Some(true)),
        "unequal" => return verified(copied_at, Some(false)),
        "equal-earlier" => return verified(copied_at - Duration::from_secs(1), Some(true)),
        "wait" => facts.now += wait,
        "alone" => facts.peers.clear(),
        "disconnected" => facts.connected.clear(),
        "bad-page" => facts.bad_page = Some(BackendError(why())),
        "rebuildable" => facts.is_rebuildable = true,
        "installing" => facts.is_installing = true,
        "full" => facts.is_disk_full = true,
        "needed" => facts.is_needed_for_quorum = true,
        "alarmed" => facts.has_corrupt_alarm = true,
        "learner" => facts.status.is_learner = true,
        "durable" => facts.durable_commit = number,
        "periodic" => repair.has_periodic_checks = true,
        "marker" => repair.progress.marker = Some(LossCause::of_marker(OTHER_HISTORY)),
        _ => panic!("unknown word {word}"),
    }
    None
}

fn name(effect: &RepairEffect<()>) -> String {
    match effect {
        RepairEffect::Quarantine(loss) => format!("quarantine={:?}", loss.cause),
        RepairEffect::MarkOldFilesRedundant => "release".to_owned(),
        RepairEffect::MarkDiverged(_) => "mark".to_owned(),
        RepairEffect::MarkUnverified(Some(donor)) => format!("unverified={donor}"),
        RepairEffect::MarkUnverified(None) => "verified".to_owned(),
        RepairEffect::CompareHistory(donor) => format!("compare={}", donor.id),
        RepairEffect::Fetch { donor, index_min } => format!("fetch={}@{index_min}", donor.id),
        RepairEffect::Salvage { may_lose_values: true } => "salvage-keys".to_owned(),
        RepairEffect::Salvage { may_lose_values: false } => "salvage".to_owned(),
        RepairEffect::Install(copy) => format!("install={}", copy.index),
        RepairEffect::Verify { voters, .. } => format!("verify={}", voters[0].id),
        RepairEffect::RaiseCorruptAlarm => "alarm".to_owned(),
        RepairEffect::Exit(_) => "exit".to_owned(),
    }
}

const LOST: &str = "corrupt > quarantine=Corruption; timer > compare=3";
const NO_DONOR: &str = "silent > compare=2; silent > salvage; hopeless >";
const NO_DONOR_AGAIN: &str = "timer > compare=3; silent > compare=2; silent >";
const COPIED: &str = "fetched=8 > unverified=3 install=8";
const OUTVOTED: &str = "outvoted > quarantine=Outvoted mark; timer > compare=2";
const ETCD_PEERS: &str = "same > fetch=3@5; etcd > compare=2; same > fetch=2@5; etcd > salvage";
const FETCH: &str = "same > fetch=3@5";

/// The name of each case, and the parts of its script.
#[rustfmt::skip]
const TABLE: &[(&str, &[&str])] = &[
    ("a sound store", &["timer >"]),
    ("a copy replaces the store", &[LOST, FETCH, "offered >", COPIED, "replaced > release",
        "timer > verify=2; timer >; equal > verified; timer >"]),
    ("a bad page serves until an offer", &["bad-page timer > compare=3", FETCH,
        "offered > quarantine=Corruption", COPIED]),
    ("a copy waits for the WAL", &[LOST, FETCH, "durable=7 fetched=8 >; timer >",
        "durable=8 timer > unverified=3 install=8"]),
    ("a copy older than the WAL", &[LOST, FETCH, "fetched=4 >; timer > compare=3"]),
    ("a snapshot comes first", &[LOST, FETCH, "snapshot > unverified=2; replaced > release",
        "fetched=8 >"]),
    ("during an installation", &["installing corrupt >; outvoted >; bad-page timer >"]),
    ("an unknown history is kept", &[LOST, "unknown > fetch=3@5", COPIED, "replaced >"]),
    ("another history is kept", &["other-history > quarantine=OtherHistory mark",
        "timer > compare=3", FETCH, COPIED, "replaced >"]),
    ("also after a restart", &["marker corrupt > quarantine=OtherHistory; timer > compare=3",
        FETCH, COPIED, "replaced >"]),
    ("a donor with another history", &[LOST, "differs > compare=2"]),
    ("a majority with another history", &[OUTVOTED, "differs > exit"]),
    ("no salvage if diverged", &[OUTVOTED, "silent >; timer >; wait=1 timer > compare=2"]),
    ("nor after a broken transfer", &[LOST, FETCH, "broke-off > compare=2; silent >"]),
    ("a hopeless file is tried once", &[LOST, NO_DONOR, "wait=1", NO_DONOR_AGAIN]),
    ("a failed install is repeated", &[LOST, FETCH, COPIED, "install-failed >; wait=1",
        NO_DONOR_AGAIN]),
    ("a single member", &["alone bad-page timer > salvage-keys; offered > quarantine=Corruption",
        "salvaged=4 > unverified=1 install=4; replaced > release"]),
    ("it waits for space", &["alone corrupt > quarantine=Corruption; timer > salvage-keys",
        "no-space >; wait=1 timer > salvage-keys; hopeless > exit"]),
    ("it serves around a hopeless page", &["alone bad-page timer > salvage-keys; hopeless >",
        "wait=99 timer >"]),
    ("it restarts for a new engine", &["alone rebuildable corrupt > exit"]),
    ("so does a member among etcds", &["rebuildable", LOST, ETCD_PEERS, "hopeless > exit"]),
    ("unless the quorum needs it", &["rebuildable needed", LOST, ETCD_PEERS, "hopeless >"]),
    ("and one without an offer", &["rebuildable", LOST, NO_DONOR, "wait=59", NO_DONOR_AGAIN,
        "wait=1 timer > compare=3; silent > compare=2; silent > exit"]),
    ("unless its disk is full", &["rebuildable full", LOST, NO_DONOR, "wait=99", NO_DONOR_AGAIN]),
    ("no majority", &["no-majority > alarm; alarmed no-majority >"]),
    ("a learner raises no alarm", &["learner no-majority >"]),
    ("etcd's checks come first", &["periodic outvoted >; no-majority >"]),
    ("a copy that differs", &["snapshot > unverified=2; timer > verify=3; unequal >; timer >",
        "wait=1 timer > verify=3; equal-earlier >; equal > verified"]),
    ("no third voter", &["snapshot > unverified=2; disconnected timer >; alone timer > verified"]),
];

#[test]
fn repair_follows_the_table() {
    for (case, script) in TABLE {
        let (mut repair, mut facts) = (Repair::new(MemberId(1), false, None, None), facts());
        for step in script.iter().flat_map(|part| part.split(';')) {
            let (words, expected) = step.split_once('>').unwrap_or((step, ""));
            let mut effects = Vec::new();
            for word in words.split_whitespace() {
                if let Some(event) = event(word, &mut facts, &mut repair) {
                    effects.extend(repair.handle(event, &facts).iter().map(name));
                }
            }
            assert_eq!(effects.join(" "), expected.trim(), "{case}: {step}");
        }
    }
}
