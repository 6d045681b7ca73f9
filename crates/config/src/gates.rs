//! `--feature-gates`, by which etcd since 3.6 switches what 3.5 has flags for.

use super::govalue;
use rusd_base::release::Minor;
use std::collections::BTreeMap;

/// How finished a feature is; `AllAlpha` and `AllBeta` switch those of a kind.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    Alpha,
    Beta,
}

impl Stage {
    /// As metrics name it.
    pub fn name(self) -> &'static str {
        match self {
            Stage::Alpha => "ALPHA",
            Stage::Beta => "BETA",
        }
    }

    /// What switches all features of the stage.
    pub fn all(self) -> &'static str {
        match self {
            Stage::Alpha => "AllAlpha",
            Stage::Beta => "AllBeta",
        }
    }
}

/// A feature.
pub struct Gate {
    pub name: &'static str,
    pub stage: Stage,
    /// Its flag in 3.5, which says whether it is on.
    pub flag: Option<&'static str>,
    /// The first minor version that has the feature.
    since: u32,
    pub default: bool,
}

const fn gate(name: &'static str, stage: Stage, flag: Option<&'static str>) -> Gate {
    Gate { name, stage, flag, since: 6, default: matches!(stage, Stage::Beta) }
}

const fn newer(name: &'static str, stage: Stage) -> Gate {
    Gate { since: 7, ..gate(name, stage, None) }
}

pub const GATES: &[Gate] = &[
    gate("CompactHashCheck", Stage::Alpha, Some("experimental-compact-hash-check-enabled")),
    gate("InitialCorruptCheck", Stage::Alpha, Some("experimental-initial-corrupt-check")),
    gate("LeaseCheckpoint", Stage::Alpha, Some("experimental-enable-lease-checkpoint")),
    gate(
        "LeaseCheckpointPersist",
        Stage::Alpha,
        Some("experimental-enable-lease-checkpoint-persist"),
    ),
    gate(LOCAL_ADDRESS, Stage::Alpha, None),
    gate("StopGRPCServiceOnDefrag", Stage::Alpha, Some("experimental-stop-grpc-service-on-defrag")),
    gate(
        "TxnModeWriteWithSharedBuffer",
        Stage::Beta,
        Some("experimental-txn-mode-write-with-shared-buffer"),
    ),
    newer("FastLeaseKeepAlive", Stage::Beta),
    newer("PriorityRequest", Stage::Alpha),
];
/// Peers are dialled from the address that is advertised to them.
pub const LOCAL_ADDRESS: &str = "SetMemberLocalAddr";

impl Gate {
    /// Whether `minor` has the feature. 3.5 takes those of 3.6.
    pub fn is_in(&self, minor: &Minor) -> bool {
        self.since <= minor.number.max(6)
    }

    /// Whether `gates` have the feature on, by its own name or with all of its stage.
    pub fn is_on(&self, gates: &BTreeMap<String, bool>) -> bool {
        let said = gates.get(self.name).or_else(|| gates.get(self.stage.all()));
        said.copied().unwrap_or(self.default)
    }
}

/// Reads `Name=bool,…`. The error is etcd 3.6's.
pub(super) fn parse(text: &str, minor: &Minor) -> Result<BTreeMap<String, bool>, String> {
    let mut gates = BTreeMap::new();
    for pair in text.split(',').filter(|pair| !pair.is_empty()) {
        let Some((name, value)) = pair.split_once('=') else {
            return Err(format!("missing bool value for {}", pair.trim()));
        };
        let (name, value) = (name.trim(), value.trim());
        let Some(on) = govalue::boolean(value) else {
            return Err(format!(
                "invalid value of {name}={value}, err: strconv.ParseBool: parsing {value:?}: \
                 invalid syntax"
            ));
        };
        let known = GATES.iter().filter(|gate| gate.is_in(minor)).any(|gate| gate.name == name);
        if !known && ![Stage::Alpha.all(), Stage::Beta.all()].contains(&name) {
            return Err(format!("unrecognized feature gate: {name}"));
        }
        gates.insert(name.to_owned(), on);
    }
    Ok(gates)
}
