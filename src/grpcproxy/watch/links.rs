//! The streams to the members, one for each token, on which joints are asked for.

use super::client::{Span, WatcherKey};
use rpc::watch_request::RequestUnion;
use rusd_pb::etcdserverpb as rpc;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

/// Times that a member is asked in vain, while it says nothing else either, until another one gets
/// its joints: it may hang, or the way to it may.
const SILENCE_MAX: u32 = 3;

/// A watch of the members.
pub(super) struct Joint {
    pub span: Span,
    /// In whose name.
    pub token: Arc<str>,
    /// All before has been told to its watchers, and nothing from here on.
    pub next: i64,
    /// When its member said that it has it.
    pub made_at: Option<u64>,
    /// When its member was asked for the progress that it has told last.
    pub confirmed_at: u64,
    /// Its member has no older events to tell first.
    pub is_current: bool,
    pub watchers: Vec<WatcherKey>,
}

/// What is to be done about a stream.
#[derive(Debug, PartialEq)]
pub(super) enum Effect {
    /// Open one in this token's name. The count is that of those lost since one worked.
    Open {
        link: u64,
        token: Arc<str>,
        failures: u32,
    },
    Ask {
        link: u64,
        request: RequestUnion,
    },
    Close {
        link: u64,
    },
}

struct Link {
    number: u64,
    /// Asked for and not answered, in order.
    making: VecDeque<i64>,
    joints: usize,
    /// When it was first asked for its progress and has not answered since.
    asked_at: Option<u64>,
    /// Rounds of questions since it was heard.
    silence: u32,
    failures: u32,
}

#[derive(Default)]
pub(super) struct Links {
    links: HashMap<Arc<str>, Link>,
    tokens: HashMap<u64, Arc<str>>,
    last: u64,
    /// Counts what happens.
    now: u64,
    effects: Vec<Effect>,
}

impl Links {
    pub fn effects(&mut self) -> Vec<Effect> {
        std::mem::take(&mut self.effects)
    }

    /// A moment after all that this has told before.
    pub fn now(&mut self) -> u64 {
        self.now += 1;
        self.now
    }

    /// Whose link it is, if it is not an old one.
    pub fn token(&self, link: u64) -> Option<Arc<str>> {
        self.tokens.get(&link).cloned()
    }

    fn open(&mut self, token: &Arc<str>, failures: u32) {
        self.last += 1;
        let number = self.last;
        let link = Link {
            number,
            making: VecDeque::new(),
            joints: 0,
            asked_at: None,
            silence: 0,
            failures,
        };
        if let Some(old) = self.links.insert(token.clone(), link) {
            self.tokens.remove(&old.number);
            self.effects.push(Effect::Close { link: old.number });
        }
        self.tokens.insert(number, token.clone());
        self.effects.push(Effect::Open { link: number, token: token.clone(), failures });
    }

    /// Asks for a joint, while the store has reached `revision` at least.
    pub fn add(&mut self, id: i64, joint: &Joint, revision: i64) {
        if !self.links.contains_key(&joint.token) {
            self.open(&joint.token, 0);
        }
        let Some(link) = self.links.get_mut(&joint.token) else { return };
        link.making.push_back(id);
        link.joints += 1;
        let request = RequestUnion::CreateRequest(rpc::WatchCreateRequest {
            key: joint.span.0.clone(),
            range_end: joint.span.1.clone(),
            // A member tells nothing of its progress before the revision that a watch asks for
            // (since etcd 3.5.22): it is to be one that is there. What was told is passed over.
            start_revision: joint.next.min(revision.max(1)),
            progress_notify: true,
            prev_kv: true,
            watch_id: id,
            ..Default::default()
        });
        self.effects.push(Effect::Ask { link: link.number, request });
    }

    /// Ends a joint, and with the last one the link.
    pub fn remove(&mut self, id: i64, token: &Arc<str>, tells_member: bool) {
        let Some(link) = self.links.get_mut(token) else { return };
        link.joints -= 1;
        let number = link.number;
        if link.joints == 0 {
            self.links.remove(token);
            self.tokens.remove(&number);
            self.effects.push(Effect::Close { link: number });
        } else if tells_member {
            let request = RequestUnion::CancelRequest(rpc::WatchCancelRequest { watch_id: id });
            self.effects.push(Effect::Ask { link: number, request });
        }
    }

    /// A new link for joints whose old one is lost.
    pub fn renew(&mut self, token: &Arc<str>, joints: &[(i64, &Joint)], revision: i64) {
        let failures = self.links.get(token).map_or(0, |link| link.failures);
        self.open(token, failures.saturating_add(1));
        joints.iter().for_each(|(id, joint)| self.add(*id, joint, revision));
    }

    /// The joint that an answer about a new one is for: members answer in order.
    pub fn made(&mut self, token: &Arc<str>) -> Option<i64> {
        let link = self.links.get_mut(token)?;
        link.failures = 0;
        link.making.pop_front()
    }

    /// Asks a member how far it is. It does not answer while it has older events to tell.
    pub fn ask_progress(&mut self, token: &Arc<str>) {
        let now = self.now();
        let Some(link) = self.links.get_mut(token) else { return };
        // An answer may be that to the first question.
        link.asked_at.get_or_insert(now);
        let request = RequestUnion::ProgressRequest(rpc::WatchProgressRequest {});
        self.effects.push(Effect::Ask { link: link.number, request });
    }

    pub fn ask_all(&mut self) {
        let tokens: Vec<_> = self.links.keys().cloned().collect();
        tokens.iter().for_each(|token| self.ask_progress(token));
    }

    /// A member has said something.
    pub fn heard(&mut self, token: &Arc<str>) {
        if let Some(link) = self.links.get_mut(token) {
            link.silence = 0;
        }
    }

    /// Begins a round of questions: the links whose members have not answered the last ones.
    pub fn silent(&mut self) -> Vec<u64> {
        self.links.values_mut().for_each(|link| link.silence += 1);
        let silent = self.links.values().filter(|link| link.silence > SILENCE_MAX);
        silent.map(|link| link.number).collect()
    }

    /// A member has told its progress: when it was asked.
    pub fn confirmed(&mut self, token: &Arc<str>) -> Option<u64> {
        self.links.get_mut(token)?.asked_at.take()
    }
}
