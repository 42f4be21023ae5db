//! Tests of the lessor with a database in memory: etcd's rules, and a comparison with a naive
//! model.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use backend::{Backend, Committer, Options, Writer};
use lease::{
    Config, EXPIRED_PER_CHECK, EXPIRED_RETRY_INTERVAL, Error, KeyMove, LeaseId, Lessor,
    REVOKES_PER_SECOND, Renewal, TTL_SECONDS_MAX, WaitEnd, ttl_seconds_min,
};
use platform::{Rng, SeededRng};
use testplatform::MemDisk;

const CONFIG: Config = Config { ttl_seconds_min: 2, checkpoint_interval: None };

struct Fixture {
    lessor: Lessor,
    writer: Writer,
    backend: Backend,
    _committer: Committer,
}

fn fixture(config: Config) -> Fixture {
    let options = Options { growth_bytes: 1 << 16, map_bytes: 1 << 20, ..Options::default() };
    let (backend, writer, committer) =
        Backend::open(Arc::new(MemDisk::new()), Path::new("db"), options).expect("a new database");
    let lessor = Lessor::load(&backend.view(), config).expect("no leases");
    Fixture { lessor, writer, backend, _committer: committer }
}

impl Fixture {
    fn grant(&mut self, id: i64, ttl: i64, now: Duration) -> Result<i64, Error> {
        self.lessor.grant(LeaseId(id), ttl, now, &mut self.writer)
    }

    fn revoke(&mut self, id: i64) -> Result<(), Error> {
        self.lessor.revoke(LeaseId(id))?.finish(&mut self.writer);
        Ok(())
    }

    fn attach(&self, to: LeaseId, key: &[u8]) {
        self.move_key(key, LeaseId::NONE, to);
    }

    fn detach(&self, from: LeaseId, key: &[u8]) {
        self.move_key(key, from, LeaseId::NONE);
    }

    fn move_key(&self, key: &[u8], from: LeaseId, to: LeaseId) {
        let key = bytes::Bytes::copy_from_slice(key);
        self.lessor.move_keys([KeyMove { key, from, to }]);
    }

    fn leases(&self) -> Vec<LeaseId> {
        let permitted = self.lessor.leases(|_| Ok::<(), Error>(()));
        permitted.expect("all are permitted")
    }

    fn reload(&mut self) {
        self.writer.end_local();
        self.lessor.reload(&self.backend.view(), []).expect("valid records");
    }

    fn remaining(&self, id: i64, now: Duration) -> Option<i64> {
        self.lessor.time_to_live(LeaseId(id), false, now).expect("there").remaining_seconds
    }
}

fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

#[test]
fn grants_are_validated_and_short_ttls_raised() {
    let mut f = fixture(CONFIG);
    assert_eq!(f.grant(0, 10, seconds(0)), Err(Error::NotFound));
    assert_eq!(f.grant(1, TTL_SECONDS_MAX + 1, seconds(0)), Err(Error::TtlTooLarge));
    assert_eq!(f.grant(1, TTL_SECONDS_MAX, seconds(0)), Ok(TTL_SECONDS_MAX));
    assert_eq!(f.grant(1, 10, seconds(0)), Err(Error::Exists));
    assert_eq!(f.grant(-2, -5, seconds(0)), Ok(2));
    assert_eq!(f.leases(), [LeaseId(-2), LeaseId(1)]);
    assert_eq!(LeaseId(-2).to_string(), "fffffffffffffffe");

    assert_eq!(ttl_seconds_min(millis(100), 10), 2);
    assert_eq!(ttl_seconds_min(millis(100), 50), 8);
    assert_eq!(ttl_seconds_min(millis(1), 11), 1);
}

#[test]
fn leases_are_loaded_from_the_database_without_their_keys() {
    let mut f = fixture(CONFIG);
    f.grant(1, 10, seconds(0)).expect("new");
    f.grant(2, 20, seconds(0)).expect("new");
    f.attach(LeaseId(1), b"a");
    f.lessor.checkpoint(LeaseId(2), 7, true, seconds(0), &mut f.writer);
    f.lessor.checkpoint(LeaseId(3), 7, true, seconds(0), &mut f.writer);
    f.grant(4, 5, seconds(0)).expect("new");
    f.revoke(4).expect("there");
    f.reload();
    assert_eq!(f.leases(), [LeaseId(1), LeaseId(2)]);
    assert_eq!(f.lessor.with_keys(LeaseId(1), |keys| keys.count()), 0);
    // The next leader extends the second lease by the time left at its checkpoint.
    f.lessor.promote(2, seconds(1), seconds(100));
    assert_eq!(f.remaining(1, seconds(100)), Some(11));
    assert_eq!(f.remaining(2, seconds(100)), Some(8));

    f.writer.put(backend::Bucket::Lease, b"x", vec![0xff].into());
    f.writer.end_local();
    assert!(matches!(f.lessor.reload(&f.backend.view(), []), Err(Error::Damaged { .. })));
    assert_eq!(f.lessor.count(), 2);
}

/// The permission to renew or list a lease follows from its keys.
#[test]
fn a_lease_is_not_visible_while_its_keys_are_deleted() {
    let mut f = fixture(CONFIG);
    f.lessor.promote(1, seconds(0), seconds(0));
    f.grant(1, 10, seconds(0)).expect("new");
    f.attach(LeaseId(1), b"a");
    let mut revoked = f.lessor.revoke(LeaseId(1)).expect("there");
    assert_eq!(revoked.take_keys().count(), 1);
    assert_eq!(f.leases(), []);
    assert_eq!(f.lessor.renew(LeaseId(1), seconds(1)), Err(Error::NotFound));
}

#[test]
fn the_keys_of_a_lease_are_sorted() {
    let mut f = fixture(CONFIG);
    f.grant(1, 10, seconds(0)).expect("new");
    let id = LeaseId(1);
    let keys = |f: &Fixture| {
        f.lessor.with_keys(id, |keys| keys.map(bytes::Bytes::copy_from_slice).collect::<Vec<_>>())
    };
    for key in ["b", "b", "a", "c"] {
        f.attach(id, key.as_bytes());
    }
    assert_eq!(keys(&f), ["a", "b", "c"]);
    for key in ["b", "x", "a"] {
        f.detach(id, key.as_bytes());
    }
    assert_eq!(keys(&f), ["c"]);
    assert_eq!(f.lessor.time_to_live(id, true, seconds(0)).expect("there").keys, ["c"]);
    f.detach(id, b"c");
    f.detach(LeaseId(9), b"c");
    assert!(keys(&f).is_empty());
    f.attach(LeaseId(9), b"c");
    assert!(!f.lessor.contains(LeaseId(9)));
    assert_eq!(f.revoke(9), Err(Error::NotFound));
}

#[test]
fn leases_expire_only_on_the_primary() {
    let mut f = fixture(CONFIG);
    f.grant(1, 5, seconds(0)).expect("new");
    assert_eq!(f.lessor.renew(LeaseId(1), seconds(0)), Err(Error::NotPrimary));
    assert_eq!(f.remaining(1, seconds(1000)), None);
    assert!(f.lessor.expired(seconds(1000), EXPIRED_PER_CHECK).is_empty());

    f.lessor.promote(2, seconds(1), seconds(1000));
    assert!(f.lessor.primary_term().is_some());
    assert_eq!(f.remaining(1, millis(1_000_500)), Some(5));
    f.grant(2, 3, seconds(1001)).expect("new");
    assert_eq!(f.leases(), [LeaseId(2), LeaseId(1)]);
    assert_eq!(f.lessor.renew(LeaseId(9), seconds(1001)), Err(Error::NotFound));
    assert!(f.lessor.expired(millis(1_003_999), 9).is_empty());
    assert_eq!(f.lessor.expired(seconds(1004), 9), [LeaseId(2)]);
    assert_eq!(f.remaining(2, millis(1_004_900)), Some(0));
    assert_eq!(f.remaining(2, seconds(1006)), Some(-2));

    f.lessor.demote(2);
    assert_eq!(f.lessor.renew(LeaseId(1), seconds(1004)), Err(Error::NotPrimary));
    assert!(f.lessor.expired(seconds(9999), 9).is_empty());
}

/// Parts of a member may learn of a lost leadership late, when the member already leads a later
/// term.
#[test]
fn a_late_demotion_for_an_earlier_term_has_no_effect() {
    let mut f = fixture(CONFIG);
    f.lessor.promote(5, seconds(1), seconds(0));
    f.grant(1, 5, seconds(0)).expect("new");
    f.lessor.demote(4);
    assert_eq!(f.lessor.primary_term(), Some(5));
    assert!(!f.lessor.has_expired(LeaseId(1), millis(4999)));
    assert!(f.lessor.has_expired(LeaseId(1), seconds(5)));

    // A promotion without a demotion before it: callers that wait for a revoke are released.
    let (sender, receiver) = std::sync::mpsc::channel();
    let wait = Box::new(move |end| sender.send(end).expect("the receiver exists"));
    f.lessor.wait(LeaseId(1), wait).expect("there");
    f.lessor.promote(7, seconds(1), seconds(5));
    assert_eq!(receiver.try_recv(), Ok(WaitEnd::Demoted));
    assert!(!f.lessor.has_expired(LeaseId(1), millis(10_999)));

    f.lessor.demote(7);
    assert_eq!(f.lessor.primary_term(), None);
    assert!(!f.lessor.has_expired(LeaseId(1), seconds(9999)));
}

#[test]
fn an_expired_lease_is_returned_again_if_its_revoke_was_lost() {
    let mut f = fixture(CONFIG);
    f.lessor.promote(2, seconds(1), seconds(0));
    f.grant(1, 5, seconds(0)).expect("new");
    f.grant(2, 5, seconds(0)).expect("new");
    assert_eq!(f.lessor.expired(seconds(5), 1), [LeaseId(1)]);
    assert_eq!(f.lessor.expired(seconds(5), 9), [LeaseId(2)]);
    f.revoke(2).expect("there");
    let retry = seconds(5) + EXPIRED_RETRY_INTERVAL;
    assert!(f.lessor.expired(retry - millis(1), 9).is_empty());
    assert_eq!(f.lessor.expired(retry, 9), [LeaseId(1)]);
}

#[test]
fn the_renewal_of_an_expired_lease_waits_for_its_revoke() {
    let mut f = fixture(CONFIG);
    f.lessor.promote(2, seconds(1), seconds(0));
    f.grant(1, 5, seconds(0)).expect("new");
    f.grant(2, 5, seconds(0)).expect("new");
    assert_eq!(f.lessor.renew(LeaseId(1), millis(4999)), Ok(Renewal::Renewed(5)));
    assert_eq!(f.lessor.renew(LeaseId(1), millis(9998)), Ok(Renewal::Renewed(5)));
    assert_eq!(f.lessor.renew(LeaseId(1), millis(14_998)), Ok(Renewal::Expired));
    let revoked = Arc::new(AtomicUsize::new(0));
    let demoted = Arc::new(AtomicUsize::new(0));
    for id in [1, 1, 2] {
        let revoked = Arc::clone(&revoked);
        let demoted = Arc::clone(&demoted);
        let count = move |end| match end {
            WaitEnd::Revoked => revoked.fetch_add(1, Ordering::Relaxed),
            WaitEnd::Demoted => demoted.fetch_add(1, Ordering::Relaxed),
        };
        let wait = Box::new(move |end| {
            count(end);
        });
        f.lessor.wait(LeaseId(id), wait).expect("there");
    }
    let counts = || (revoked.load(Ordering::Relaxed), demoted.load(Ordering::Relaxed));
    f.revoke(1).expect("there");
    assert_eq!(counts(), (2, 0));
    assert_eq!(f.lessor.wait(LeaseId(1), Box::new(|_| {})), Err(Error::NotFound));
    f.lessor.demote(2);
    assert_eq!(counts(), (2, 1));
    assert_eq!(f.lessor.wait(LeaseId(2), Box::new(|_| {})), Err(Error::NotPrimary));
}

#[test]
fn long_leases_are_checkpointed() {
    let interval = seconds(300);
    let mut f = fixture(Config { checkpoint_interval: Some(interval), ..CONFIG });
    f.lessor.promote(2, seconds(1), seconds(0));
    f.grant(1, 1000, seconds(0)).expect("new");
    f.grant(2, 1000, seconds(1)).expect("new");
    f.grant(3, 300, seconds(0)).expect("new");
    assert!(f.lessor.due_checkpoints(interval - millis(1), 9).is_empty());
    let now = interval + millis(200);
    assert_eq!(f.lessor.due_checkpoints(now, 9), [(LeaseId(1), 700)]);
    // It is due again only after the checkpoint was applied.
    assert!(f.lessor.due_checkpoints(now, 9).is_empty());
    // It would take the renewal back.
    assert_eq!(f.lessor.renew(LeaseId(1), now), Ok(Renewal::ClearCheckpoint));
    f.lessor.checkpoint(LeaseId(1), 700, true, now, &mut f.writer);
    assert_eq!(f.lessor.due_checkpoints(now + interval, 1), [(LeaseId(2), 401)]);
    assert_eq!(f.lessor.due_checkpoints(now + interval, 9), [(LeaseId(1), 400)]);
    // Before a renewal, the checkpoint must be cleared.
    assert_eq!(f.lessor.renew(LeaseId(1), now), Ok(Renewal::ClearCheckpoint));
    f.lessor.checkpoint(LeaseId(1), 0, true, now, &mut f.writer);
    assert_eq!(f.lessor.renew(LeaseId(1), now), Ok(Renewal::Renewed(1000)));
    // If checkpoints are disabled, those of other members do not shorten a renewal.
    let mut off = fixture(CONFIG);
    off.lessor.promote(2, seconds(0), seconds(0));
    off.grant(1, 1000, seconds(0)).expect("new");
    off.lessor.checkpoint(LeaseId(1), 10, true, seconds(0), &mut off.writer);
    assert_eq!(off.lessor.renew(LeaseId(1), seconds(0)), Ok(Renewal::Renewed(1000)));
    assert_eq!(off.remaining(1, seconds(0)), Some(1000));
    assert!(off.lessor.due_checkpoints(seconds(9999), 9).is_empty());
}

#[test]
fn a_new_leader_spreads_the_expiries_of_many_leases() {
    let mut f = fixture(CONFIG);
    let count = 5 * REVOKES_PER_SECOND;
    for id in 1..=count {
        f.grant(id as i64, 10, seconds(0)).expect("new");
    }
    f.lessor.promote(2, seconds(1), seconds(0));
    let mut per_second: BTreeMap<i64, usize> = BTreeMap::new();
    for id in 1..=count {
        let remaining = f.remaining(id as i64, seconds(0)).expect("a primary");
        assert!(remaining >= 11, "no lease may expire earlier than without spreading");
        *per_second.entry(remaining).or_default() += 1;
    }
    assert!(per_second.len() >= 5, "{per_second:?}");
    assert!(per_second.values().all(|ends| *ends <= REVOKES_PER_SECOND), "{per_second:?}");
    // A renewal removes the additional time, and the lease then expires on time.
    let last = f.leases().pop().expect("many");
    assert!(f.remaining(last.0, seconds(0)) > Some(15));
    assert_eq!(f.lessor.renew(last, millis(1001)), Ok(Renewal::Renewed(10)));
    assert!(!f.lessor.expired(seconds(11), count).contains(&last));
    assert_eq!(f.lessor.expired(millis(11_001), 9), [last]);
}

#[test]
fn a_renewal_keeps_the_time_that_the_previous_leader_may_still_promise() {
    let mut f = fixture(CONFIG);
    f.grant(1, 5, seconds(0)).expect("new");
    f.lessor.promote(2, seconds(1), seconds(0));
    f.grant(2, 5, seconds(0)).expect("new");
    for id in [1, 2] {
        assert_eq!(f.lessor.renew(LeaseId(id), millis(100)), Ok(Renewal::Renewed(5)));
    }
    assert_eq!(f.lessor.expired(millis(5100), 9), [LeaseId(2)], "it does not know this one");
    assert!(f.lessor.expired(millis(5999), 9).is_empty());
    assert_eq!(f.lessor.expired(seconds(6), 9), [LeaseId(1)]);
}

/// A lease in the naive model.
struct ModelLease {
    ttl: i64,
    end: Option<Duration>,
    reported: Option<Duration>,
    keys: BTreeSet<Vec<u8>>,
}

/// Compares random calls with a naive model that checks every lease each time.
#[test]
fn the_lessor_matches_a_naive_model() {
    for seed in testplatform::seeds(0..30) {
        let mut rng = SeededRng::new(seed);
        let mut f = fixture(CONFIG);
        let mut model: BTreeMap<i64, ModelLease> = BTreeMap::new();
        let mut now = seconds(0);
        let mut primary = false;
        for step in 0..600 {
            now += millis(rng.below(700));
            let id = rng.below(20) as i64 + 1;
            let context = format!("seed {seed} step {step} lease {id}");
            match rng.below(12) {
                0 | 1 => {
                    let ttl = rng.below(12) as i64;
                    let granted = f.grant(id, ttl, now);
                    if let std::collections::btree_map::Entry::Vacant(entry) = model.entry(id) {
                        let ttl = ttl.max(2);
                        assert_eq!(granted, Ok(ttl), "{context}");
                        let end = primary.then(|| now + seconds(ttl as u64));
                        entry.insert(ModelLease {
                            ttl,
                            end,
                            reported: None,
                            keys: BTreeSet::new(),
                        });
                    } else {
                        assert_eq!(granted, Err(Error::Exists), "{context}");
                    }
                }
                2 => {
                    let revoked = f.revoke(id);
                    assert_eq!(revoked.is_ok(), model.remove(&id).is_some(), "{context}");
                }
                3..=6 => {
                    let renewed = f.lessor.renew(LeaseId(id), now);
                    let expected = match model.get_mut(&id) {
                        _ if !primary => Err(Error::NotPrimary),
                        None => Err(Error::NotFound),
                        Some(lease) if lease.end <= Some(now) => Ok(Renewal::Expired),
                        Some(lease) => {
                            lease.end = lease.end.max(Some(now + seconds(lease.ttl as u64)));
                            Ok(Renewal::Renewed(lease.ttl))
                        }
                    };
                    assert_eq!(renewed, expected, "{context}");
                }
                7 | 8 => {
                    let key = [rng.below(6) as u8];
                    if rng.below(2) == 0 {
                        f.attach(LeaseId(id), &key);
                        model.get_mut(&id).map(|lease| lease.keys.insert(key.to_vec()));
                    } else {
                        f.detach(LeaseId(id), &key);
                        model.get_mut(&id).map(|lease| lease.keys.remove(&key[..]));
                    }
                }
                9 => {
                    if rng.below(6) == 0 {
                        primary = !primary;
                        if primary {
                            f.lessor.promote(2, seconds(1), now);
                        } else {
                            f.lessor.demote(2);
                        }
                        for lease in model.values_mut() {
                            lease.end = primary.then(|| now + seconds(1 + lease.ttl as u64));
                            lease.reported = None;
                        }
                    } else if !primary && rng.below(4) == 0 {
                        f.reload();
                        model.values_mut().for_each(|lease| lease.keys.clear());
                    }
                }
                _ => {
                    let expired: BTreeSet<LeaseId> =
                        f.lessor.expired(now, 99).into_iter().collect();
                    for (id, lease) in &mut model {
                        let ended = lease.end.is_some_and(|end| end <= now);
                        let due = ended
                            && lease
                                .reported
                                .is_none_or(|reported| reported + EXPIRED_RETRY_INTERVAL <= now);
                        assert_eq!(expired.contains(&LeaseId(*id)), due, "{context}: {id}");
                        if due {
                            lease.reported = Some(now);
                        }
                    }
                    assert!(expired.iter().all(|id| model.contains_key(&id.0)), "{context}");
                }
            }
            let ids: BTreeSet<LeaseId> = f.leases().into_iter().collect();
            assert!(ids.iter().map(|id| id.0).eq(model.keys().copied()), "{context}");
            if let Some(lease) = model.get(&id) {
                let known = f.lessor.time_to_live(LeaseId(id), true, now).expect("there");
                assert_eq!(known.granted_seconds, lease.ttl, "{context}");
                assert!(
                    known.keys.iter().map(|key| key.to_vec()).eq(lease.keys.iter().cloned()),
                    "{context}"
                );
                assert_eq!(known.remaining_seconds.is_some(), lease.end.is_some(), "{context}");
            }
        }
    }
}

#[test]
fn a_hand_over_carries_the_times_but_breaks_no_promise() {
    let mut old = fixture(CONFIG);
    let mut new = fixture(CONFIG);
    old.lessor.promote(1, Duration::ZERO, seconds(0));
    for id in 1..=5 {
        old.grant(id, if id == 5 { 21 } else { 30 }, seconds(0)).unwrap();
        new.grant(id, if id == 5 { 21 } else { 30 }, seconds(0)).unwrap();
    }
    old.lessor.renew(LeaseId(2), seconds(15)).unwrap();
    // The old leader has applied neither of these.
    new.revoke(3).unwrap();
    new.grant(3, 30, seconds(19)).unwrap();
    new.lessor.promote(2, seconds(1), seconds(20));
    new.lessor.renew(LeaseId(4), seconds(20)).unwrap();

    assert_eq!(old.lessor.take_times(1, seconds(20)), [], "it could still renew");
    old.lessor.demote(1);
    let times = old.lessor.take_times(1, seconds(20));
    new.lessor.shorten(3, &times, seconds(2), seconds(20));
    assert_eq!(new.remaining(1, seconds(20)), Some(31), "the times are of another term");
    new.lessor.shorten(2, &times, seconds(2), seconds(20));
    let left = [1, 2, 3, 4, 5].map(|id| new.remaining(id, seconds(20)).unwrap());
    assert_eq!(left, [10, 25, 29, 30, 2]);
    assert_eq!(new.lessor.expired(seconds(30), 10), [LeaseId(5), LeaseId(1)]);
}
