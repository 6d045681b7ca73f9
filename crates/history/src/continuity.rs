//! Checks that segments lead from a snapshot to a revision: none is missing that had a change, and
//! all are of one past.

use crate::format::{Index, Lineage};

/// What the check needs of one segment.
pub enum SegmentSummary {
    /// It cannot be read, for this reason.
    Damaged(String),
    Empty,
    Changes {
        first: i64,
        last: i64,
        lineage: Option<Lineage>,
    },
}

/// Why the changes end after `last_good`.
#[derive(Debug, PartialEq, Eq)]
pub struct Discontinuity {
    pub why: String,
    pub last_good: i64,
}

impl SegmentSummary {
    pub fn of(index: &mut Index) -> SegmentSummary {
        let Some(first) = index.changes.first() else { return SegmentSummary::Empty };
        let (first, last) = (first.revision, index.position.revision);
        SegmentSummary::Changes { first, last, lineage: index.lineage.take() }
    }
}

/// Follows `segments`, oldest first, from a snapshot's revision and lineage to revision `wanted`.
/// Returns warnings.
pub fn check(
    (mut reached, mut lineage): (i64, Option<Lineage>),
    segments: impl Iterator<Item = SegmentSummary>,
    wanted: i64,
) -> Result<Vec<String>, Discontinuity> {
    let (mut warnings, mut damage) = (Vec::new(), None);
    for segment in segments {
        let (first, last, next) = match segment {
            SegmentSummary::Damaged(why) => {
                damage.get_or_insert(why);
                continue;
            }
            SegmentSummary::Changes { first, last, lineage } if reached < wanted.min(last) => {
                (first, last, lineage)
            }
            _ => continue,
        };
        if first > reached + 1 {
            break;
        }
        warnings.extend(damage.take().map(|why| format!("warning: {why}, but is not needed")));
        match lineage.zip(next.as_ref()).map(|(own, next)| own.is_continued_by(next)) {
            None | Some(Some(true)) => {}
            Some(Some(false)) => {
                let why = "the cluster was restored while it was not being recorded".to_owned();
                return Err(Discontinuity { why, last_good: reached });
            }
            Some(None) => warnings.push(format!(
                "warning: the recorder reconnected after revision {reached} and had no changes to \
                 recognise the cluster by; the result is wrong if that was restored just then"
            )),
        }
        (reached, lineage) = (last, next);
    }
    if reached >= wanted {
        return Ok(warnings);
    }
    let why = damage.unwrap_or_else(|| format!("revision {} is not recorded", reached + 1));
    Err(Discontinuity { why, last_good: reached })
}
