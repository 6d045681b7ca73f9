//! The wrappers still do what they did.

use super::paths::inbox::{Ask, Inbox};
use super::paths::published::Published;
use futures_util::FutureExt as _;
use rusd_base::error::Error;
use rusd_base::ids::{ClusterId, MemberId};
use std::time::Duration;

#[test]
fn published_shows_what_it_is_given_and_proposes_to_its_inbox() {
    let (inbox, mut outlet) = Inbox::new();
    let (members, alarms) = Default::default();
    let shared =
        Published::new(MemberId(1), ClusterId(2), Duration::ZERO, 7, members, alarms, inbox);
    assert_eq!((shared.applied_index(), shared.commit_durable()), (7, 7));
    shared.publish_applied(8, 2);
    assert_eq!(shared.wait_applied(8).now_or_never(), Some(Ok(())));
    shared.version_fell(8);
    assert_eq!([7, 8, 9].map(|index| shared.cover_fall(index)), [false, true, false]);
    shared.publish_given_up(Some("damaged".to_owned()));
    assert_eq!(shared.require_store(), Err(Error::Unhealthy));
    assert!(shared.wait_removed().now_or_never().is_none());
    shared.publish_removed();
    assert!(shared.wait_removed().now_or_never().is_some());
    let next_id = shared.ids.next() + 1;
    shared.propose_quietly(Default::default());
    assert!(matches!(outlet.take(), Some(Ask::Propose(proposal)) if proposal.id == next_id));
}
