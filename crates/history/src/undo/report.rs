//! The output of `undo`: a line for each key that was not already as it should be, and a summary.

use super::Options;
use crate::keys::shown;
use crate::{Console, Error, Result};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use rusd_pb::mvccpb::KeyValue;
use serde_json::json;

/// The result of `undo` for one key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// It has its old value.
    Unchanged,
    /// It has another value, and `--overwrite` was not given.
    Differs,
    /// It had a lease, and was selected only by a prefix.
    Leased,
    /// It was written, or would be without the dry run.
    Restored { existed: bool, lost_lease: bool },
    /// Another client changed it between the read and the write.
    Conflict,
}

pub fn key(
    options: &Options,
    old: &KeyValue,
    outcome: Outcome,
    console: &mut dyn Console,
) -> Result<()> {
    let mut lease = old.lease;
    let (action, remark) = match outcome {
        Outcome::Unchanged => return Ok(()),
        Outcome::Differs => ("differs", ", which has another value now"),
        Outcome::Leased => ("left out", ", which had a lease"),
        Outcome::Conflict => ("conflict", ", which another client has just changed"),
        Outcome::Restored { existed, lost_lease } => {
            let action = match (existed, options.yes) {
                (false, false) => "would create",
                (false, true) => "created",
                (true, false) => "would overwrite",
                (true, true) => "overwrote",
            };
            if lost_lease {
                lease = 0;
            }
            (action, if lost_lease { " without its lease, which has ended" } else { "" })
        }
    };
    if options.is_json {
        let key = BASE64_STANDARD.encode(&old.key);
        return Ok(writeln!(console, "{}", json!({"action": action, "key": key, "lease": lease}))?);
    }
    Ok(writeln!(console, "{action} {}{remark}", shown(&old.key))?)
}

/// Prints the totals. Fails if a conflict has left a key unrestored.
pub fn summary(options: &Options, outcomes: &[Outcome], console: &mut dyn Console) -> Result<()> {
    let count = |wanted| outcomes.iter().filter(|outcome| **outcome == wanted).count();
    let restored = |existed| {
        count(Outcome::Restored { existed, lost_lease: false })
            + count(Outcome::Restored { existed, lost_lease: true })
    };
    if !options.is_json {
        let (created, overwritten) =
            if options.yes { ("created", "overwritten") } else { ("to create", "to overwrite") };
        write!(console, "{} {created}, ", restored(false))?;
        if options.overwrite {
            write!(console, "{} {overwritten}, ", restored(true))?;
        }
        let (unchanged, leased) = (count(Outcome::Unchanged), count(Outcome::Leased));
        writeln!(console, "{unchanged} still there, {leased} left out for a lease.")?;
        if let differing @ 1.. = count(Outcome::Differs) {
            writeln!(console, "{differing} with another value NOT restored: --overwrite does it.")?;
        }
        if !options.yes {
            writeln!(console, "Nothing was written: --yes does it.")?;
        }
    }
    match count(Outcome::Conflict) {
        0 => Ok(()),
        conflicts => Err(Error::Refused(format!(
            "keys that another client changed meanwhile were not restored: {conflicts}"
        ))),
    }
}
