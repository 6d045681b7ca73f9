//! Answers to ranges that a serializable read may get again, until a write through this proxy
//! touches their keys (etcd v3.5.17 `server/proxy/grpcproxy/cache`).

use bytes::Bytes;
use parking_lot::Mutex;
use rusd_obs::metrics::metrics;
use std::collections::{BTreeMap, HashMap, VecDeque};

/// Answers that are kept (etcd: DefaultMaxEntries).
const ENTRIES_MAX: usize = 2048;
/// Bytes of answers that are kept: a proxy stands on machines with little memory.
const BYTES_MAX: usize = 64 * 1024 * 1024;
/// Bytes of the largest answer that is kept, so that one list does not drive out all else.
pub(super) const ANSWER_BYTES_MAX: usize = 1024 * 1024;
/// Writes that are remembered for reads which were on their way meanwhile. A read that takes longer
/// than so many writes is not kept.
const WRITES_MAX: usize = 1024;
/// Where a range ends that has no end.
const NO_END: &[u8] = b"\0";

/// Key and end of a range; an empty end for one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Span(pub Bytes, pub Bytes);

impl Span {
    fn touches(&self, other: &Span) -> bool {
        self.reaches(&other.0) && other.reaches(&self.0)
    }

    /// Whether it ends behind `key`, or at it if it has one key only.
    fn reaches(&self, key: &Bytes) -> bool {
        match &self.1[..] {
            [] => self.0 >= *key,
            NO_END => true,
            end => *end > key[..],
        }
    }
}

struct Entry {
    answer: Bytes,
    /// `None` for a read at a revision, which no write changes.
    span: Option<Span>,
    used: u64,
}

#[derive(Default)]
struct Entries {
    by_question: HashMap<Bytes, Entry>,
    /// Questions by their last use.
    by_use: BTreeMap<u64, Bytes>,
    /// Questions about one key, by the key.
    by_key: HashMap<Bytes, Vec<Bytes>>,
    /// Questions about more.
    wide: Vec<Bytes>,
    bytes: usize,
    uses: u64,
    /// The last writes, and how many were before them.
    writes: VecDeque<Span>,
    forgotten: u64,
    compacted: i64,
}

/// What is known of a question.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum CacheLookup {
    Answer(Bytes),
    Compacted,
    /// Ask a member, and give this back with its answer.
    Nothing(AskedAt),
}

/// When a question was asked, as a count of writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct AskedAt(u64);

#[derive(Default)]
pub(super) struct Cache(Mutex<Entries>);

impl Entries {
    fn now(&self) -> u64 {
        self.forgotten + self.writes.len() as u64
    }

    fn remove(&mut self, question: &Bytes) {
        let Some(entry) = self.by_question.remove(question) else { return };
        self.bytes -= entry.answer.len();
        self.by_use.remove(&entry.used);
        match entry.span {
            Some(Span(key, end)) if end.is_empty() => {
                if let Some(of_key) = self.by_key.get_mut(&key) {
                    of_key.retain(|one| one != question);
                    if of_key.is_empty() {
                        self.by_key.remove(&key);
                    }
                }
            }
            Some(_) => self.wide.retain(|one| one != question),
            None => {}
        }
    }

    fn touched(&self, write: &Span) -> Vec<Bytes> {
        let touched = |question: &&Bytes| {
            let entry = self.by_question.get(*question);
            entry.and_then(|entry| entry.span.as_ref()).is_some_and(|span| span.touches(write))
        };
        let mut found: Vec<Bytes> = self.wide.iter().filter(touched).cloned().collect();
        if write.1.is_empty() {
            found.extend(self.by_key.get(&write.0).into_iter().flatten().cloned());
        } else {
            found.extend(self.by_key.values().flatten().filter(touched).cloned());
        }
        found
    }
}

fn count(entries: &Entries) {
    let count = i64::try_from(entries.by_question.len()).unwrap_or(i64::MAX);
    metrics().grpc_proxy_cache_keys.set(count);
}

impl Cache {
    /// Looks for the answer to a question about `revision`, 0 for the newest.
    pub fn find(&self, question: &Bytes, revision: i64) -> CacheLookup {
        let mut entries = self.0.lock();
        if revision > 0 && revision < entries.compacted {
            entries.remove(question);
            return CacheLookup::Compacted;
        }
        entries.uses += 1;
        let now = entries.uses;
        let Some(entry) = entries.by_question.get_mut(question) else {
            return CacheLookup::Nothing(AskedAt(entries.now()));
        };
        let before = std::mem::replace(&mut entry.used, now);
        let answer = entry.answer.clone();
        if let Some(question) = entries.by_use.remove(&before) {
            entries.by_use.insert(now, question);
        }
        CacheLookup::Answer(answer)
    }

    /// The moment of a question that is not looked for.
    pub fn now(&self) -> AskedAt {
        AskedAt(self.0.lock().now())
    }

    /// Keeps an answer, unless a write has touched it since it was asked for.
    pub fn keep(&self, question: Bytes, answer: Bytes, span: Option<Span>, asked: AskedAt) {
        let mut entries = self.0.lock();
        if let Some(span) = &span {
            let Some(seen) = asked.0.checked_sub(entries.forgotten) else { return };
            let since = entries.writes.iter().skip(usize::try_from(seen).unwrap_or(usize::MAX));
            if since.into_iter().any(|write| write.touches(span)) {
                return;
            }
        }
        entries.remove(&question);
        entries.uses += 1;
        let used = entries.uses;
        entries.bytes += answer.len();
        match &span {
            Some(Span(key, end)) if end.is_empty() => {
                entries.by_key.entry(key.clone()).or_default().push(question.clone());
            }
            Some(_) => entries.wide.push(question.clone()),
            None => {}
        }
        entries.by_use.insert(used, question.clone());
        entries.by_question.insert(question, Entry { answer, span, used });
        while entries.by_question.len() > ENTRIES_MAX || entries.bytes > BYTES_MAX {
            let Some((_, oldest)) = entries.by_use.first_key_value() else { break };
            let oldest = oldest.clone();
            entries.remove(&oldest);
        }
        count(&entries);
    }

    /// Forgets what a write may change.
    pub fn write(&self, write: Span) {
        let mut entries = self.0.lock();
        for question in entries.touched(&write) {
            entries.remove(&question);
        }
        entries.writes.push_back(write);
        if entries.writes.len() > WRITES_MAX {
            entries.writes.pop_front();
            entries.forgotten += 1;
        }
        count(&entries);
    }

    /// Older revisions can be read no more.
    pub fn compact(&self, revision: i64) {
        let mut entries = self.0.lock();
        entries.compacted = entries.compacted.max(revision);
    }

    /// Forgets all: who may read what has changed.
    pub fn clear(&self) {
        let mut entries = self.0.lock();
        let (now, compacted) = (entries.now(), entries.compacted);
        // Reads on their way are not kept either.
        *entries = Entries { forgotten: now + 1, compacted, ..Entries::default() };
        count(&entries);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn span(key: &'static str, end: &'static str) -> Span {
        Span(key.into(), end.into())
    }

    fn keep(cache: &Cache, question: &'static str, span: Option<Span>) {
        cache.keep(question.into(), "answer".into(), span, cache.now());
    }

    fn has(cache: &Cache, question: &'static str) -> bool {
        cache.find(&question.into(), 0) == CacheLookup::Answer("answer".into())
    }

    #[test]
    fn writes_forget_what_they_touch() {
        let cache = Cache::default();
        let all = ["a", "b", "a to c", "c on", "b at 5"];
        let spans = [span("a", ""), span("b", ""), span("a", "c"), span("c", "\0")];
        let fill = || {
            let spans = spans.iter().cloned().map(Some).chain([None]);
            all.into_iter().zip(spans).for_each(|(question, span)| keep(&cache, question, span));
        };
        for (write, left) in [
            (span("a", ""), vec!["b", "c on", "b at 5"]),
            (span("c", ""), vec!["a", "b", "a to c", "b at 5"]),
            (span("b", "\0"), vec!["a", "b at 5"]),
            (span("a", "b"), vec!["b", "c on", "b at 5"]),
            (span("aa", "ab"), vec!["a", "b", "c on", "b at 5"]),
        ] {
            fill();
            cache.write(write.clone());
            let found: Vec<_> = all.into_iter().filter(|question| has(&cache, question)).collect();
            assert_eq!(found, left, "{write:?}");
        }
    }

    #[test]
    fn a_read_that_a_write_overtook_is_not_kept() {
        let cache = Cache::default();
        let asked = cache.now();
        cache.write(span("a", ""));
        cache.keep("a".into(), "old".into(), Some(span("a", "")), asked);
        cache.keep("b".into(), "answer".into(), Some(span("b", "")), asked);
        assert!(!has(&cache, "a") && has(&cache, "b"));
        (0..=WRITES_MAX).for_each(|_| cache.write(span("x", "")));
        cache.keep("c".into(), "old".into(), Some(span("c", "")), asked);
        assert!(!has(&cache, "c"), "nobody knows any more");
        let asked = cache.now();
        cache.clear();
        cache.keep("d".into(), "old".into(), Some(span("d", "")), asked);
        assert!(!has(&cache, "b") && !has(&cache, "d"));
    }

    #[test]
    fn bounded_and_the_unused_go_first() {
        let cache = Cache::default();
        let question = |number: usize| Bytes::from(number.to_string());
        for number in 0..ENTRIES_MAX {
            cache.keep(question(number), "answer".into(), None, cache.now());
        }
        assert!(has(&cache, "0"));
        cache.keep("more".into(), "answer".into(), None, cache.now());
        assert!(has(&cache, "0") && !has(&cache, "1") && has(&cache, "2"));
        let large = Bytes::from(vec![0; BYTES_MAX / 2 + 1]);
        cache.keep("large".into(), large.clone(), None, cache.now());
        cache.keep("larger".into(), large, None, cache.now());
        assert_eq!(cache.0.lock().by_question.len(), 1);
        assert_eq!(cache.0.lock().by_use.len(), 1);
    }

    #[test]
    fn compacted_revisions_are_gone() {
        let cache = Cache::default();
        keep(&cache, "at 3", None);
        cache.compact(5);
        assert_eq!(cache.find(&"at 3".into(), 3), CacheLookup::Compacted);
        assert!(matches!(cache.find(&"at 5".into(), 5), CacheLookup::Nothing(_)));
    }
}
