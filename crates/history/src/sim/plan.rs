//! What a seed decides before it is played.

use crate::record::recording::Settings;
use crate::record::rules::Retention;
use rusd_testkit::TestRng;
use std::time::Duration;

/// The true wall clock when a seed begins.
pub const EPOCH_MS: i64 = 1_800_000_000_000;
/// The faults last so long, and are followed by calm.
pub const FAULTS_MS: i64 = 300_000;
pub const CALM_MS: i64 = 90_000;
pub const GRACE_MS: i64 = 30_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    Outage,
    LostResponses,
    ClockStep,
    MemberRestart,
    /// Of revisions that a healthy recorder has received.
    LateCompaction,
    /// The others can cost revisions.
    Compaction,
    Kill,
    Stop,
    Pause,
    Restore,
    OtherCluster,
}

/// A fault of the recorder that the checks must find. It is planted in the environment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// A clock that jumps ahead makes files old.
    AgeByWallClock,
    /// After a clock's correction, changes keep the future time.
    TimesNeverGoBack,
    FailedSurveyDropsBacklog,
    /// Readers use only the newest snapshot.
    NoOlderSnapshot,
    /// Two recorders overwrite each other's segments.
    SegmentsOverwritten,
}

#[derive(Clone, Debug)]
pub struct Plan {
    pub seed: u64,
    pub bug: Option<Bug>,
    pub faults: Vec<Fault>,
    /// The longest pauses between two faults, and between two writes.
    pub fault_pause_ms: u64,
    pub write_pause_ms: u64,
    pub recorders: usize,
    pub is_encrypted: bool,
    pub target_latency_ms: u64,
    pub settings: Settings,
}

impl Fault {
    const HARMLESS: [Fault; 5] = [
        Fault::Outage,
        Fault::LostResponses,
        Fault::ClockStep,
        Fault::MemberRestart,
        Fault::LateCompaction,
    ];
    const OTHERS: [Fault; 6] = [
        Fault::Compaction,
        Fault::Kill,
        Fault::Stop,
        Fault::Pause,
        Fault::Restore,
        Fault::OtherCluster,
    ];
}

impl Bug {
    pub const ALL: [Bug; 5] = [
        Bug::AgeByWallClock,
        Bug::TimesNeverGoBack,
        Bug::FailedSurveyDropsBacklog,
        Bug::NoOlderSnapshot,
        Bug::SegmentsOverwritten,
    ];
}

impl Plan {
    pub fn new(seed: u64, bug: Option<Bug>) -> Plan {
        let rng = &mut TestRng::new(seed);
        let is_harmless = rng.one_in(4);
        let others = if is_harmless { &[][..] } else { &Fault::OTHERS };
        // Each seed has its own mix, since some faults hide the effects of others.
        let faults =
            Fault::HARMLESS.iter().chain(others).filter(|_| !rng.one_in(3)).copied().collect();
        let mut pick = |choices: &[u64]| choices[rng.below(choices.len() as u64) as usize];
        let keep_ms = pick(&[40_000, 120_000, 86_400_000]) as i64;
        Plan {
            seed,
            bug,
            faults,
            fault_pause_ms: pick(&[6000, 15_000, 40_000]),
            write_pause_ms: pick(&[2500, 6000, 40_000]),
            recorders: pick(&[1, 1, 2]) as usize,
            is_encrypted: pick(&[0, 0, 1]) == 1,
            target_latency_ms: pick(&[4, 100]),
            settings: Settings {
                endpoints: vec!["member".to_owned()],
                retention: Retention { keep_ms, grace_ms: GRACE_MS },
                snapshot_every_ms: pick(&[20_000, 40_000, 200_000]).min(keep_ms as u64) as i64,
                interval: Duration::from_millis(pick(&[500, 2000])),
                survey_interval_ms: 15_000,
                outage_bytes_max: if is_harmless {
                    1 << 20
                } else {
                    pick(&[4000, 1 << 20]) as usize
                },
            },
        }
    }

    /// Whether none of its faults may cause a gap.
    pub fn is_harmless(&self) -> bool {
        self.settings.outage_bytes_max >= 1 << 20
            && self.faults.iter().all(|it| Fault::HARMLESS.contains(it))
    }
}
