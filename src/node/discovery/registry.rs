//! The members by an etcd that is there already: keys below one prefix for each new cluster, which
//! a token names. One says how many members there will be; each writes its name and URLs under its
//! id, and waits until there are enough (etcd v3.6.17
//! `server/etcdserver/api/v3discovery/discovery.go`).

use super::token::{DOUBLINGS_MAX, Error};
use rusd_base::ids::MemberId;
use rusd_client::Stored;
use rusd_config::settings::parse_cluster;
use std::time::Duration;

const DIR: &str = "/_etcd/registry";

/// The etcd where they meet.
pub(super) trait Registry {
    /// The key alone, or all that begin with it, and the store's revision.
    fn get(&mut self, key: &str, is_prefix: bool) -> Result<(Vec<Stored>, i64), String>;
    fn put(&mut self, key: &str, value: &str) -> Result<(), String>;
    /// Waits until a key that begins so has changed after a revision, or for long.
    fn await_change(&mut self, prefix: &str, revision: i64) -> Result<(), String>;
    fn pause(&mut self, time: Duration);
}

/// Registers this member, whose `--initial-cluster` would be `text`, and waits for the others: the
/// whole cluster in the same form.
pub(super) fn join(
    token: &str,
    own: MemberId,
    text: &str,
    registry: &mut dyn Registry,
) -> Result<String, Error> {
    let dir = clean(&format!("{DIR}/{token}"));
    let members = format!("{dir}/members");
    let own = format!("{members}/{own}");
    let mut meeting = Meeting { dir, members, own, registry, tries: 0 };
    // A full cluster is left alone.
    meeting.look()?;
    meeting.register(text);
    let mut told = 0;
    loop {
        let Seen { rows, size, revision } = meeting.look()?;
        for row in &rows[told.min(rows.len())..] {
            tracing::info!(
                memberKey = row.key,
                memberInfo = row.value,
                "found peer from discovery service"
            );
        }
        told = rows.len();
        if rows.len() < size {
            tracing::info!(
                clusterSize = size,
                "found-peers" = rows.len(),
                "waiting for peers from discovery service"
            );
            if let Err(why) = meeting.registry.await_change(&meeting.members, revision) {
                meeting.back_off("waiting for other nodes", &why);
            }
            continue;
        }
        tracing::info!(
            clusterSize = size,
            "found-peers" = rows.len(),
            "found all needed peers from discovery service"
        );
        let texts: Vec<&str> = rows[..size].iter().map(|row| row.value.trim()).collect();
        let text = texts.join(",");
        return parse_cluster(&text).map(|_| text).map_err(|_| Error::InvalidPeerUrl);
    }
}

/// As Go's `path.Join` makes a key of a token.
fn clean(path: &str) -> String {
    let mut parts: Vec<&str> = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()),
            part => parts.push(part),
        }
    }
    format!("/{}", parts.join("/"))
}

struct Meeting<'a> {
    dir: String,
    /// The prefix of the members' keys.
    members: String,
    /// This member's key.
    own: String,
    registry: &'a mut dyn Registry,
    /// Failures since the registry answered last.
    tries: u32,
}

/// Who has registered, the first ones first, and how many are wanted.
struct Seen {
    rows: Vec<Stored>,
    size: usize,
    revision: i64,
}

impl Meeting<'_> {
    fn look(&mut self) -> Result<Seen, Error> {
        let size_key = format!("{}/_config/size", self.dir);
        let step = "cluster status check";
        let (size, _) = self.ask(step, |registry, _| registry.get(&size_key, false));
        let size = size.first().ok_or(Error::SizeNotFound)?;
        let size: usize = size.value.parse().map_err(|_| Error::BadSizeKey)?;
        if size == 0 {
            return Err(Error::BadSizeKey);
        }
        let (mut rows, revision) = self.ask(step, |registry, members| registry.get(members, true));
        rows.retain(|row| {
            let is_member = row.value.contains('=');
            if !is_member {
                let (key, value) = (&row.key, &row.value);
                let text = "invalid peer info returned from discovery service";
                tracing::warn!(memberKey = key, memberInfo = value, "{text}");
            }
            is_member
        });
        // Of more members than are wanted the first ones count.
        rows.sort_by_key(|row| row.created);
        if rows.len() >= size && !rows[..size].iter().any(|row| row.key == self.own) {
            return Err(Error::FullCluster);
        }
        Ok(Seen { rows, size, revision })
    }

    fn register(&mut self, text: &str) {
        let own = self.own.clone();
        self.ask("register member itself", |registry, _| registry.put(&own, text));
        tracing::info!(memberKey = own, memberInfo = text, "register member itself successfully");
    }

    /// Asks until there is an answer.
    fn ask<T>(
        &mut self,
        step: &'static str,
        question: impl Fn(&mut dyn Registry, &str) -> Result<T, String>,
    ) -> T {
        loop {
            match question(self.registry, &self.members) {
                Ok(answer) => {
                    self.tries = 0;
                    return answer;
                }
                Err(why) => self.back_off(step, &why),
            }
        }
    }

    fn back_off(&mut self, step: &'static str, why: &str) {
        self.tries = (self.tries + 1).min(DOUBLINGS_MAX);
        let backoff = Duration::from_secs(1 << self.tries);
        tracing::warn!(
            reason = step,
            error = why,
            backoff = ?backoff,
            "retry connecting to discovery service"
        );
        self.registry.pause(backoff);
    }
}
