//! Property tests: what a gateway stores or sends is read back unchanged.

use std::time::Duration;

use proptest::collection::{btree_map, vec};
use proptest::option;
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::RngSeed;
use redlockd::engine::{Change, Notice, Notification};
use redlockd::nodes::Message;
use redlockd::protocol::WaiterId;
use redlockd::protocol::node::{
    Agreement, ClusterHash, HolderRecord, LockRecord, Marker, Record, SharedRecord,
};
use redlockd::protocol::{
    AttemptId, Ballot, HolderLabels, KeyPrefix, LeaseHash, LeaseId, Lifetime, LockKey, Metadata,
    OwnerLabel,
};

use crate::support::number_from;

/// A user's string, with many of the characters that separate fields.
const TEXT: &str = r#"([ |"\\%-]|[a-z0-9/]|[\u{a0}-\u{3ff}\u{1f600}-\u{1f64f}]){0,12}"#;

fn key() -> impl Strategy<Value = LockKey> {
    TEXT.prop_filter_map("not a key", |text| LockKey::new(&text).ok())
}

fn lease() -> impl Strategy<Value = LeaseHash> {
    any::<[u8; 22]>().prop_map(|bytes| LeaseId::from_random(bytes).hash())
}

fn ballot() -> impl Strategy<Value = Ballot> {
    prop_oneof![0..1000_u64, 0..1_u64 << 53].prop_map(Ballot::from_micros)
}

/// Zero is frequent, because it means that a time is not set.
fn millis() -> impl Strategy<Value = u64> {
    prop_oneof![Just(0), any::<u64>()]
}

prop_compose! {
    fn marker()(
        node in r"(no longer )?[A-Za-z0-9._:/-]{1,80}( \(leaving\))?( \(sealed by redlockd reconfigure\))?",
        run_id in "[0-9a-f]{40}([+-][0-9]{1,4})?",
        (ready_at_ms, max_ttl, window) in (millis(), millis(), millis()),
        (generation, durable, is_new) in any::<(u64, bool, bool)>(),
    ) -> Marker {
        let agreement = Agreement {
            generation,
            max_ttl: Duration::from_millis(max_ttl),
            window: Duration::from_millis(window),
            cluster: ClusterHash::of([node.as_str()], ""),
        };
        Marker { agreement, node, run_id, ready_at_ms, durable, is_new }
    }
}

prop_compose! {
    fn lock_record(max_members: usize)(
        (ballot, lease, attempt) in (ballot(), lease(), option::of(any::<u64>().prop_map(AttemptId))),
        (owner, metadata) in (TEXT, btree_map("[a-z._-]{1,8}", TEXT, 0..3)),
        (ends_ms, min_hold_until_ms, delay_ms) in (millis(), millis(), millis()),
        members in vec(key(), 0..=max_members),
    ) -> LockRecord {
        let labels = HolderLabels {
            owner: OwnerLabel::new(&owner).ok(),
            metadata: Metadata::new(metadata).unwrap_or_default(),
        };
        let lifetime = Lifetime { ends_ms, min_hold_until_ms, delay_ms };
        LockRecord { ballot, attempt, lease, labels, lifetime, members: members.into() }
    }
}

prop_compose! {
    fn shared_record()(
        (limit, closed_until_ms) in (any::<u16>(), millis()),
        holders in vec((millis(), any::<u16>(), lock_record(0)), 0..4),
    ) -> SharedRecord {
        let mut shared = SharedRecord { limit, closed_until_ms, ..SharedRecord::default() };
        for (expires_ms, slot, record) in holders {
            shared.put(HolderRecord { expires_ms, slot, record });
        }
        shared
    }
}

prop_compose! {
    fn notification_of_each_kind()(
        key in prop_oneof![key(), key().prop_map(|name| LockKey::of_semaphore(&name))],
        (lease, number, prefix) in (lease(), millis(), TEXT),
        (is_forced, up_to, by, reason) in (any::<bool>(), ballot(), TEXT, TEXT),
        change in select(vec![
            Change::Acquired, Change::Extended, Change::Released,
            Change::Expired, Change::Forced, Change::Awaited,
        ]),
    ) -> Vec<Notification> {
        vec![
            Notification::Free(key.clone()),
            Notification::Watching(key.clone()),
            Notification::WatchingPrefix(KeyPrefix::of_locks(&prefix)),
            Notification::WatchingPrefix(KeyPrefix::of_semaphores(&prefix)),
            Notification::Changed(key.clone(), change),
            Notification::Missed,
            Notification::GivenUp { key: key.clone(), lease, up_to_us: number },
            Notification::Waited { id: WaiterId { key: key.clone(), lease }, waited: Duration::from_millis(number) },
            Notification::Notice(key, Notice { is_forced, up_to, by, reason }),
        ]
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: RngSeed::Fixed(number_from("TEST_SEED").unwrap_or(1)),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn a_marker_is_read_back(marker in marker()) {
        prop_assert_eq!(marker.to_string().parse::<Marker>(), Ok(marker));
    }

    #[test]
    fn a_record_is_read_back(exclusive in lock_record(3), shared in shared_record()) {
        for record in [Record::Exclusive(exclusive), Record::Shared(shared)] {
            prop_assert_eq!(Record::parse(&record.to_string()), Some(record));
        }
    }

    #[test]
    fn a_message_is_read_back(sender: u64, notifications in notification_of_each_kind()) {
        for notification in notifications {
            let message = Message { sender, text: notification.to_string() };
            prop_assert_eq!(Notification::parse(&message.text), Some(notification));
            prop_assert_eq!(Message::parse(&message.to_string()), Some(message));
        }
    }
}
