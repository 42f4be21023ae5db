//! The comparison against a model of stores that have etcd's habits.

use std::pin::pin;
use std::task::{Context, Poll, Waker};

use super::*;

const IDS: [MemberId; 3] = [MemberId(1), MemberId(2), MemberId(3)];

#[derive(Clone, Copy)]
enum Entry {
    Put(u32),
    DeleteAll,
    Compact(i64),
    AddRole,
}

#[derive(Clone, Default)]
struct Store {
    applied: usize,
    /// For each revision from 2 on, the value of a put or `None` for a deletion of all keys.
    records: Vec<Option<u32>>,
    compacted: Option<i64>,
    /// The revision of each compaction since the start, and the hash before it.
    stored: Vec<(i64, Hash)>,
    /// The index of an entry that this member does not apply like the others.
    drops: Option<usize>,
    /// Changes each hash.
    salt: u32,
    version: Option<&'static str>,
    auth_revision: u64,
    is_auth_off: bool,
    /// The error of `AuthStatus`.
    auth_error: Option<&'static str>,
    /// The error of `HashKV`.
    hash_error: Option<&'static str>,
    is_stuck: bool,
    is_down: bool,
    reads_ahead: usize,
    /// The milliseconds of the first and the second read of the database.
    read_ms: [u64; 2],
    stalls_renewals: bool,
    shortest_ttl: Option<Duration>,
    hashes: usize,
}

impl Store {
    fn revision(&self) -> i64 {
        self.records.len() as i64 + 1
    }

    fn keys(&self, revision: i64) -> Vec<u32> {
        let records = self.records[..revision as usize - 1].iter().rev();
        records.map_while(|record| *record).collect()
    }

    fn hash(&self, revision: i64) -> Hash {
        let compact_revision = self.compacted.unwrap_or(-1);
        let start = compact_revision.max(1) as u32;
        let keys = self.keys(revision);
        let mut hash = keys.iter().fold(start, |hash, key| hash.wrapping_mul(31) ^ key) ^ self.salt;
        if keys.is_empty() && start > 1 {
            // Stands for the progress of the compaction.
            hash ^= self.stored.len() as u32;
        }
        Hash { compact_revision, hash, ..Hash::default() }
    }

    fn check(&self, revision: i64) -> Result<(), Refusal> {
        let is_kept = (self.compacted.unwrap_or(0)..=self.revision()).contains(&revision);
        if is_kept { Ok(()) } else { Err(Refusal::Revision) }
    }

    fn apply(&mut self, log: &[Entry]) {
        let Some(entry) = log.get(self.applied).filter(|_| !self.is_stuck) else { return };
        self.applied += 1;
        match *entry {
            _ if self.drops == Some(self.applied) => {}
            Entry::Put(value) => self.records.push(Some(value)),
            Entry::DeleteAll => self.records.push(None),
            Entry::Compact(0) => {
                let hash = Hash { compact_revision: -1, hash: EMPTY_HASH, ..Hash::default() };
                self.stored.push((0, hash));
                self.compacted = Some(0);
            }
            Entry::Compact(revision) if self.check(revision).is_ok() => {
                self.stored.push((revision, self.hash(revision)));
                self.compacted = Some(revision);
            }
            Entry::Compact(_) => {}
            Entry::AddRole => self.auth_revision += 1,
        }
    }
}

#[derive(Default)]
struct Model {
    log: Vec<Entry>,
    stores: [Store; 3],
    /// If not zero, the state of a generator that adds entries between the requests.
    traffic: u64,
    /// The member that answers in place of the third.
    balanced_to: Option<usize>,
    pauses: usize,
}

impl Model {
    fn with(log: &[Entry], prepare: impl FnOnce(&mut [Store; 3])) -> Model {
        let mut model = Model { log: log.to_vec(), ..Model::default() };
        prepare(&mut model.stores);
        for store in &mut model.stores {
            log.iter().for_each(|_| store.apply(log));
        }
        model
    }

    fn random(&mut self, below: u64) -> u64 {
        self.traffic = self.traffic.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.traffic >> 33) % below
    }

    /// Lets time pass, and returns the member that answers.
    fn answer(&mut self, member: MemberId) -> (MemberId, &Store) {
        if self.traffic != 0 {
            let value = self.log.len() as u32;
            match self.random(40) {
                0..8 => self.log.push(Entry::Put(value)),
                8 => self.log.push(Entry::Compact(self.stores[0].revision())),
                9 => self.stores[1].stored.clear(),
                10..14 => self.log.push(Entry::AddRole),
                _ => {}
            }
            for index in 0..3 {
                if self.random(2) == 0 {
                    self.stores[index].apply(&self.log);
                }
            }
        }
        let own = member.0 as usize - 1;
        let index = self.balanced_to.filter(|_| own == 2).unwrap_or(own);
        (IDS[index], &self.stores[index])
    }

    fn compare(&mut self) -> Agreement {
        self.stores.iter_mut().for_each(|store| store.reads_ahead = 0);
        let comparison = pin!(compare(&IDS, self));
        match comparison.poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(comparison) => comparison.agreement,
            Poll::Pending => unreachable!("the model never waits"),
        }
    }
}

impl Members for Model {
    async fn status(&mut self, member: MemberId) -> Result<Position, String> {
        let revision = self.answer(member).1.revision();
        let (member, store) = self.answer(member);
        if store.is_down {
            return Err("down".to_owned());
        }
        Ok(Position {
            member,
            revision,
            committed: store.applied as u64,
            applied: store.applied as u64,
            version: store.version.unwrap_or("3.7.3").to_owned(),
        })
    }

    async fn read_ahead(&mut self, member: MemberId) -> Duration {
        let store = &mut self.stores[member.0 as usize - 1];
        store.reads_ahead += 1;
        Duration::from_millis(store.read_ms[store.reads_ahead - 1])
    }

    async fn may_stall_renewals(&mut self, member: MemberId) -> bool {
        self.stores[member.0 as usize - 1].stalls_renewals
    }

    async fn shortest_ttl(&mut self, member: MemberId) -> Result<Option<Duration>, String> {
        Ok(self.stores[member.0 as usize - 1].shortest_ttl)
    }

    async fn hash(&mut self, member: MemberId, revision: i64) -> Result<Hash, Refusal> {
        let asked = &mut self.stores[member.0 as usize - 1];
        assert_ne!(asked.reads_ahead, 0);
        asked.hashes += 1;
        let (member, store) = self.answer(member);
        if let Some(error) = store.hash_error {
            return Err(Refusal::of(error.to_owned()));
        }
        let current_revision = store.revision();
        let hash = match store.stored.iter().find(|(stored, _)| *stored == revision) {
            Some((_, hash)) => *hash,
            None if revision == 0 => store.hash(current_revision),
            None => store.check(revision).map(|()| store.hash(revision))?,
        };
        Ok(Hash { member, current_revision, ..hash })
    }

    async fn count(&mut self, member: MemberId, revision: i64) -> Result<Count, Refusal> {
        let (member, store) = self.answer(member);
        store.check(revision)?;
        Ok(Count { member, keys: store.keys(revision).len() as i64 })
    }

    async fn auth(&mut self, member: MemberId) -> Result<Auth, String> {
        let (member, _) = self.answer(member);
        let store = &mut self.stores[member.0 as usize - 1];
        // The read is linearizable.
        self.log.iter().for_each(|_| store.apply(&self.log));
        match store.auth_error {
            Some(error) => Err(error.to_owned()),
            None => {
                Ok(Auth { member, is_enabled: !store.is_auth_off, revision: store.auth_revision })
            }
        }
    }

    async fn pause(&mut self) -> bool {
        self.pauses += 1;
        self.stores.iter_mut().for_each(|store| store.apply(&self.log));
        self.pauses < 1000
    }
}

const PUTS: [Entry; 3] = [Entry::Put(7), Entry::Put(8), Entry::Put(9)];

fn then(entries: &[Entry]) -> Vec<Entry> {
    [&PUTS[..], entries].concat()
}

fn unknown(doubt: Doubt) -> Agreement {
    Agreement::Unknown(vec![(IDS[2], doubt)])
}

fn message(agreement: Agreement) -> String {
    match agreement {
        Agreement::Differ(difference) => difference.message(|member| format!("m{member}")),
        other => format!("{other:?}"),
    }
}

#[test]
fn a_member_is_not_hashed_if_its_second_read_takes_a_third_of_a_lease() {
    let ttl = Duration::from_secs(6);
    for (read_ms, stalls_renewals, shortest_ttl, is_hashed) in [
        ([9000, 2001], true, Some(ttl), false),
        ([9000, 2000], true, Some(ttl), true),
        ([9000, 9000], false, Some(ttl), true),
        ([9000, 9000], true, None, true),
    ] {
        let mut model = Model::with(&PUTS, |stores| {
            stores[2] = Store { read_ms, stalls_renewals, shortest_ttl, ..Store::default() };
        });
        let stall = Duration::from_millis(read_ms[1]);
        let at_risk = unknown(Doubt::LeasesAtRisk { stall, ttl });
        let expected = if is_hashed { Agreement::Equal { revision: 4 } } else { at_risk };
        assert_eq!(model.compare(), expected);
        assert_eq!(model.stores[2].hashes > 0, is_hashed);
    }
}

#[test]
fn a_quiet_cluster_that_is_compacted_at_its_last_revision_is_equal_after_a_restart() {
    let mut model = Model::with(&then(&[Entry::Compact(4)]), |_| {});
    model.stores[2].stored.clear();
    assert_eq!(model.compare(), Agreement::Equal { revision: 4 });
    model.stores[2].records[0] = Some(1);
    assert!(message(model.compare()).starts_with("at revision 4, m1 has the hash"));
}

#[test]
fn hashes_that_were_stored_at_a_compaction_hide_no_later_damage() {
    let log = then(&[Entry::Compact(4)]);
    let mut model = Model::with(&log, |_| {});
    assert_eq!(model.compare(), Agreement::Equal { revision: 4 });
    assert_eq!(model.stores[2].hashes, 1);
    model.stores[2].records[0] = Some(1);
    assert!(message(model.compare()).starts_with("at revision 4, m1 has the hash"));

    // The hash of a member that has missed the compaction equals the stored ones.
    let mut model = Model::with(&log, |stores| stores[0].drops = Some(4));
    model.stores[2].records[0] = Some(1);
    assert!(message(model.compare()).starts_with("at revision 4, m2 has the hash"));

    // Writes begin again during the comparison.
    for seed in 1..=500 {
        let mut model = Model::with(&log, |_| {});
        model.stores[2].records[0] = Some(1);
        model.traffic = seed;
        assert!(!matches!(model.compare(), Agreement::Equal { .. }), "seed {seed}");
    }
}

#[test]
fn a_member_that_returns_no_hash_because_of_damage_is_not_equal() {
    let error = "page 7 is damaged";
    for log in [then(&[]), then(&[Entry::Compact(4)]), then(&[Entry::DeleteAll])] {
        let mut model = Model::with(&log, |stores| stores[2].hash_error = Some(error));
        assert_eq!(model.compare(), unknown(Doubt::Unanswered(error.to_owned())));
    }
}

#[test]
fn a_compacted_store_without_keys_is_equal_whatever_its_hash_is() {
    let log = then(&[Entry::Compact(3), Entry::DeleteAll]);
    let mut model = Model::with(&log, |_| {});
    model.stores[2].stored.clear();
    assert_eq!(model.compare(), Agreement::Equal { revision: 5 });
    model.stores[2].records[3] = Some(1);
    assert_eq!(message(model.compare()), "at revision 5, m1 has 0 keys and m3 has 4");
}

#[test]
fn a_compaction_at_zero_neither_hides_a_difference_nor_is_one() {
    let mut model = Model::with(&then(&[Entry::Compact(0)]), |stores| stores[2].drops = Some(4));
    assert_eq!(model.compare(), Agreement::Equal { revision: 4 });

    // The third member differs, and has missed a compaction; all return the constant for 0.
    let log = then(&[Entry::Compact(0), Entry::Compact(3)]);
    let mut model = Model::with(&log, |stores| stores[2].drops = Some(5));
    model.stores[2].records[0] = Some(1);
    assert_eq!(model.compare(), unknown(Doubt::Compactions));
}

#[test]
fn a_dropped_last_write_is_a_difference_and_a_lag_is_not() {
    let mut model = Model::with(&PUTS, |stores| stores[2].drops = Some(3));
    let expected = "after the same entries of the log, m2 has revision 4 and m3 has 3";
    assert_eq!(message(model.compare()), expected);

    let mut model = Model::with(&PUTS, |stores| stores[2].is_stuck = true);
    assert_eq!(model.compare(), unknown(Doubt::Behind { applied: 0, wanted: 3 }));
    model.stores[2].is_stuck = false;
    model.pauses = 0;
    assert_eq!(model.compare(), Agreement::Equal { revision: 4 });
}

#[test]
fn a_member_that_cannot_be_asked_is_unknown_and_hides_no_difference() {
    let mut model = Model::with(&PUTS, |_| {});
    model.balanced_to = Some(0);
    assert_eq!(model.compare(), unknown(Doubt::OtherMember(IDS[0])));

    let mut model = Model::with(&PUTS, |stores| stores[2].is_down = true);
    assert_eq!(model.compare(), unknown(Doubt::Unanswered("down".to_owned())));
    model.stores[1].salt = 1;
    assert!(matches!(model.compare(), Agreement::Differ(_)));
}

#[test]
fn another_hash_of_an_unknown_release_is_no_proof() {
    let mut model = Model::with(&PUTS, |stores| stores[2].version = Some("3.5.15"));
    assert_eq!(model.compare(), Agreement::Equal { revision: 4 });
    model.stores[2].salt = 1;
    assert_eq!(model.compare(), unknown(Doubt::Algorithm("3.5.15".to_owned())));
}

#[test]
fn another_auth_revision_is_a_difference_unless_auth_is_off() {
    let mut model = Model::with(&then(&[Entry::AddRole]), |stores| stores[2].drops = Some(4));
    let expected = "m1 has auth revision 1 and m3 has auth revision 0";
    assert!(message(model.compare()).ends_with(expected));
    model.stores[0].is_auth_off = true;
    assert!(message(model.compare()).ends_with("m1 has auth disabled and m2 has auth revision 1"));
    model.stores.iter_mut().for_each(|store| store.is_auth_off = true);
    assert_eq!(model.compare(), Agreement::Equal { revision: 4 });
}

#[test]
fn auth_is_not_compared_at_a_learner_of_etcd_or_next_to_etcd_3_4() {
    let mut model = Model::with(&PUTS, |stores| stores[2].auth_error = Some("late"));
    assert_eq!(model.compare(), unknown(Doubt::Unanswered("late".to_owned())));
    model.stores[1].version = Some("3.4.37");
    assert_eq!(model.compare(), Agreement::Equal { revision: 4 });

    let learner = Some("etcdserver: rpc not supported for learner");
    let mut model = Model::with(&PUTS, |stores| stores[0].auth_error = learner);
    assert_eq!(model.compare(), Agreement::Equal { revision: 4 });
    model.stores[2].auth_revision = 1;
    assert!(message(model.compare()).contains("m2 has auth revision 0 and m3 has"));
}

#[test]
fn changes_of_roles_during_the_comparison_hide_no_other_auth_revision() {
    for seed in 1..=500 {
        let mut model = Model::with(&then(&[Entry::AddRole]), |stores| stores[2].drops = Some(4));
        model.traffic = seed;
        assert!(!matches!(model.compare(), Agreement::Equal { .. }), "seed {seed}");
    }
}

#[test]
fn writes_compactions_lags_and_restarts_never_cause_a_wrong_result() {
    let mut decided = 0;
    for seed in 1..=2000 {
        let mut model = Model::with(&PUTS, |_| {});
        model.traffic = seed;
        let agreement = model.compare();
        assert!(!matches!(agreement, Agreement::Differ(_)), "seed {seed}: {agreement:?}");
        decided += usize::from(matches!(agreement, Agreement::Equal { .. }));

        let mut model = Model::with(&PUTS, |stores| stores[2].drops = Some(3));
        model.traffic = seed;
        let agreement = model.compare();
        assert!(!matches!(agreement, Agreement::Equal { .. }), "seed {seed}");
        decided += usize::from(matches!(agreement, Agreement::Differ(_)));
    }
    assert!(decided > 3900, "only {decided} of 4000 comparisons were decided");
}
