//! How much members tell each other, for who asks the v2 API (etcd v3.5.17 `api/v2stats`). Nothing
//! is counted unless it is served.

use parking_lot::Mutex;
use prost::Message as _;
use rusd_base::clock::{Clock as _, SystemClock};
use rusd_base::ids::MemberId;
use rusd_pb::raftpb::{Message, MessageType};
use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

/// Messages that a rate is made of (etcd v3.5.17 `v2stats/queue.go`).
const NEWEST_MAX: usize = 200;
/// A rate is none when the newest message is older.
const RATE_FOR: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub struct Traffic(Mutex<Counts>);

#[derive(Debug, Default)]
struct Counts {
    sent: Flow,
    received: Flow,
    followed: BTreeMap<MemberId, Followed>,
}

/// Appends in one direction.
#[derive(Debug, Default)]
struct Flow {
    count: u64,
    newest: VecDeque<(Instant, usize)>,
}

/// How many appends there were, and how many a second, with how many bytes, there are.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Rate {
    pub count: u64,
    pub messages: f64,
    pub bytes: f64,
}

/// How long appends to a follower took to be written, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Followed {
    pub count: u64,
    pub current: f64,
    pub average: f64,
    average_square: f64,
    pub minimum: f64,
    pub maximum: f64,
}

impl Default for Followed {
    /// As etcd tells it before the first append.
    fn default() -> Followed {
        let minimum = 2_f64.powi(63);
        let (current, average, average_square, maximum) = (0.0, 0.0, 0.0, 0.0);
        Followed { count: 0, current, average, average_square, minimum, maximum }
    }
}

impl Followed {
    fn add(&mut self, messages: usize, took: Duration) {
        self.current = took.as_secs_f64() * 1000.0 / messages as f64;
        let (before, now) = (self.count as f64, (self.count + messages as u64) as f64);
        let mean = |old: f64, new: f64| (old * before + new * messages as f64) / now;
        self.average = mean(self.average, self.current);
        self.average_square = mean(self.average_square, self.current * self.current);
        self.minimum = self.minimum.min(self.current);
        self.maximum = self.maximum.max(self.current);
        self.count += messages as u64;
    }

    /// How far from the average they are.
    pub fn deviation(&self) -> f64 {
        (self.average_square - self.average * self.average).max(0.0).sqrt()
    }
}

impl Flow {
    fn add(&mut self, message: &Message, now: Instant) {
        if message.msg_type() != MessageType::MsgAppend {
            return;
        }
        self.count += 1;
        if self.newest.len() == NEWEST_MAX {
            self.newest.pop_front();
        }
        self.newest.push_back((now, message.encoded_len()));
    }

    fn rate(&self, now: Instant) -> Rate {
        let count = self.count;
        let ends = self.newest.front().zip(self.newest.back());
        let over = ends.map(|((first, _), (last, _))| (last.duration_since(*first), *last));
        match over {
            Some((over, last)) if !over.is_zero() && now.duration_since(last) <= RATE_FOR => {
                let seconds = over.as_secs_f64();
                let bytes: usize = self.newest.iter().map(|(_, bytes)| bytes).sum();
                let messages = self.newest.len() as f64 / seconds;
                Rate { count, messages, bytes: bytes as f64 / seconds }
            }
            _ => Rate { count, ..Rate::default() },
        }
    }
}

impl Traffic {
    pub(super) fn sent(&self, message: &Message) {
        self.0.lock().sent.add(message, SystemClock.now());
    }

    pub(super) fn received(&self, message: &Message) {
        self.0.lock().received.add(message, SystemClock.now());
    }

    /// So many appends to a follower took so long, together.
    pub(super) fn written(&self, to: MemberId, messages: usize, took: Duration) {
        self.0.lock().followed.entry(to).or_default().add(messages, took);
    }

    pub(super) fn forget(&self, id: MemberId) {
        self.0.lock().followed.remove(&id);
    }

    /// Appends that were sent, and those that were received.
    pub fn rates(&self) -> (Rate, Rate) {
        let (counts, now) = (self.0.lock(), SystemClock.now());
        (counts.sent.rate(now), counts.received.rate(now))
    }

    pub fn followed(&self, id: MemberId) -> Followed {
        self.0.lock().followed.get(&id).copied().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_are_of_the_newest_and_end() {
        let (mut flow, start) = (Flow::default(), SystemClock.now());
        let append =
            Message { msg_type: MessageType::MsgAppend as i32, to: 1, ..Default::default() };
        let at = |millis: u64| start + Duration::from_millis(millis);
        (0..=1000).for_each(|step| flow.add(&append, at(step * 10)));
        flow.add(&Message::default(), at(10_000));
        let rate = flow.rate(at(10_500));
        assert_eq!(rate.count, 1001);
        assert!((100.0..101.0).contains(&rate.messages), "{rate:?}");
        assert!(rate.bytes > rate.messages, "{rate:?}");
        assert_eq!(flow.rate(at(11_001)), Rate { count: 1001, ..Rate::default() });
    }

    #[test]
    fn latencies_have_an_average_and_a_deviation() {
        let mut followed = Followed::default();
        followed.add(1, Duration::from_millis(2));
        followed.add(1, Duration::from_millis(4));
        assert_eq!((followed.count, followed.current, followed.average), (2, 4.0, 3.0));
        assert_eq!((followed.minimum, followed.maximum), (2.0, 4.0));
        assert!((followed.deviation() - 1.0).abs() < 1e-9);
    }
}
