//! `rusd history show` without keys: the branches, runs and gaps, and the check of all files.

use crate::archive::Format;
use crate::clock_period::ClockPeriod;
use crate::format::{BLOCK_BYTES, Index};
use crate::reading::Reading;
use crate::run::Run;
use crate::time_spec::View;
use crate::timeline::Timeline;
use crate::{Error, Result};
use serde_json::{Value, json};
use std::ops::ControlFlow;

pub fn print(reading: &mut Reading, timeline: &Timeline, is_json: bool) -> Result<()> {
    let (archive, console, view) = (reading.archive, &mut *reading.console, timeline.view);
    let mut branch = None;
    for run @ Run { end, snapshots, .. } in timeline.runs() {
        let (cluster, newest) = (format!("{:x}", end.cluster_id), run.newest());
        let periods = ClockPeriod::all_of(archive, run)?;
        if is_json {
            let at = |revision, ms| json!({"revision": revision, "time": view.time(ms)});
            let snapshots: Vec<Value> =
                snapshots.iter().map(|it| at(it.revision, it.time_ms)).collect();
            let steps = periods.windows(2).map(|pair| {
                let ((revision, from_ms), (_, to_ms)) = (pair[0].end, pair[1].start);
                json!({"revision": revision, "from": view.time(from_ms), "to": view.time(to_ms)})
            });
            let line = json!({
                "branch": end.branch, "cluster_id": cluster, "cause": end.cause,
                "first": snapshots.first(), "last": at(newest, run.end_time_ms()),
                "snapshots": snapshots, "clock_steps": Vec::from_iter(steps),
                "encrypted": archive.format() == Format::Encrypted,
            });
            writeln!(console, "{line}")?;
            continue;
        }
        if branch.replace(end.branch) == Some(end.branch) {
            writeln!(console, "  gap: {}", end.cause)?;
        } else {
            writeln!(console, "branch {} of cluster {cluster}: {}", end.branch, end.cause)?;
        }
        let until = view.time(run.end_time_ms());
        let Some(first) = snapshots.first() else {
            writeln!(console, "  changes to revision {newest}, {until}, but no snapshot")?;
            continue;
        };
        let (oldest, since) = (first.revision, view.time(first.time_ms));
        write!(console, "  revisions {oldest} to {newest}, {since} to {until}")?;
        writeln!(console, ", snapshots: {}", snapshots.len())?;
        for pair in periods.windows(2) {
            writeln!(console, "    {}", clock_step(view, &pair[0], &pair[1]))?;
        }
    }
    if timeline.all.is_empty() {
        console.note("nothing is recorded yet");
    }
    Ok(())
}

/// Describes the step between two periods of a run.
pub fn clock_step(view: &View, before: &ClockPeriod, after: &ClockPeriod) -> String {
    let (revision, from, to) = (before.end.0, view.time(before.end.1), view.time(after.start.1));
    format!("after revision {revision} the recorder's clock jumped from {from} to {to}")
}

/// Reads every file. Fails if one is damaged or missing.
pub fn check_files(reading: &mut Reading, timeline: &Timeline) -> Result<()> {
    let (archive, mut files) = (reading.archive, Vec::new());
    for run in timeline.runs() {
        for snapshot in &run.snapshots {
            files.extend((0..snapshot.part_count()).map(|number| run.id.part(snapshot.id, number)));
        }
        files.extend(run.segments().map(|number| run.id.segment(number)));
    }
    let mut damaged: usize = timeline.all.iter().map(|it| it.damage.len()).sum();
    let mut count = |console: &mut dyn crate::Console, read: Result<()>| {
        match read {
            Err(damage @ Error::Damaged { .. }) => {
                console.note(&damage.to_string());
                damaged += 1;
            }
            read => read?,
        }
        Ok(ControlFlow::Continue(()))
    };
    if archive.is_locked() {
        reading.console.note("without --identity only the checksums are verified");
        let weighed: Vec<_> = files.iter().map(|name| (name, BLOCK_BYTES)).collect();
        let check = |name: &&String| archive.check_block(name).map(drop);
        reading.each("verifying", &weighed, check, |console, _, read| count(console, read))?;
    } else {
        let decode = |name: &str, index: Index, rows| archive.rows(name, &index, rows).map(drop);
        reading.each_index("verifying", &files, true, decode, |console, _, read| {
            count(console, read)
        })?;
    }
    if damaged > 0 {
        return Err(Error::Refused(format!("files that are damaged or missing: {damaged}")));
    }
    reading.console.note(&format!("all {} files are whole", files.len()));
    Ok(())
}
