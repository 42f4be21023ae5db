//! The lessor: all leases, their keys, and on the leader their expiry.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::fmt;
use std::ops::ControlFlow;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use api::leasepb;
use backend::{Bucket, View, Writer};
use bytes::Bytes;
use parking_lot::RwLock;
use prost::Message;

use crate::keys::Keys;
use crate::{Config, EXPIRED_RETRY_INTERVAL, Error, LeaseId, REVOKES_PER_SECOND, TTL_SECONDS_MAX};

/// The expiry of all leases while this lessor is not primary.
const FOREVER: u64 = u64::MAX;
const SECOND: u64 = 1_000_000_000;

/// Manages all leases; see the crate's documentation. Shared by the applier and serving threads.
#[derive(Debug)]
pub struct Lessor {
    config: Config,
    state: RwLock<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The term for which this lessor is primary, if it is.
    primary: Option<u64>,
    /// Until this time, the previous leader may not have noticed its successor, and renew leases.
    overlap_end: u64,
    leases: BTreeMap<LeaseId, Lease>,
    /// One entry per lease: the time at which its expiry is checked. Only on the primary.
    expiries: BTreeSet<(u64, LeaseId)>,
    /// The times at which the remaining time of leases is due for a checkpoint. Only on the
    /// primary. The entry of a revoked lease stays until its time, at most one checkpoint interval.
    checkpoints: BinaryHeap<Reverse<(u64, LeaseId)>>,
    /// The last term in which this lessor was primary, with the expiries at its end.
    ended: Option<(u64, Vec<(LeaseId, u64)>)>,
}

#[derive(Debug)]
struct Lease {
    /// The granted TTL in seconds.
    ttl: i64,
    /// Seconds left at the last checkpoint; 0 if there was none since the last renewal.
    remaining_ttl: i64,
    /// A checkpoint was returned as due, and is not applied yet.
    awaits_checkpoint: bool,
    /// In nanoseconds, or [`FOREVER`].
    expiry: AtomicU64,
    /// The last grant or renewal that this member has seen was no later than this.
    refreshed: AtomicU64,
    /// The time of this lease's entry in `expiries`, or [`FOREVER`] if it has none. A renewal does
    /// not move the entry, so it may be earlier than `expiry`, but never later.
    scheduled: u64,
    keys: Keys,
    waiting: Waiters,
}

/// A key that changes its lease. A lease that does not exist counts as none: only a damaged database
/// has a key with such a lease, and etcd keeps that key without one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyMove {
    pub key: Bytes,
    pub from: LeaseId,
    pub to: LeaseId,
}

/// The keys of a lease, in ascending order.
pub type LeaseKeys<'a, 'k> = &'a mut dyn DoubleEndedIterator<Item = &'k [u8]>;

/// The result of [`Lessor::renew`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Renewal {
    /// The lease expires after this many seconds.
    Renewed(i64),
    /// The lease has expired and is being revoked. It is not known yet whether the revoke will
    /// succeed, so the response must wait: see [`Lessor::wait`].
    Expired,
    /// The lease has a checkpoint, which would shorten it under a new leader. Propose a checkpoint
    /// with zero remaining seconds, wait until it is applied, then renew again.
    ClearCheckpoint,
}

/// The result of waiting for the revoke of an expired lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WaitEnd {
    /// The lease was revoked: respond with [`Error::NotFound`].
    Revoked,
    /// This lessor is no longer primary: respond with [`Error::NotPrimary`], so that the caller
    /// asks the new leader.
    Demoted,
}

/// Called once when a wait is over. It runs on the applier's thread, so it must not block.
pub type Wait = Box<dyn FnOnce(WaitEnd) + Send + Sync>;

#[derive(Default)]
struct Waiters(Vec<Wait>);

impl fmt::Debug for Waiters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} waiting", self.0.len())
    }
}

impl Waiters {
    fn wake(&mut self, end: WaitEnd) {
        for wait in self.0.drain(..) {
            wait(end);
        }
    }
}

/// A lease that the lessor no longer has. Its keys and its record must be deleted in the same log
/// entry: if only one of the two changes survived a crash, there would be keys that never expire,
/// or a lease without its keys.
#[derive(Debug)]
#[must_use = "the keys and the record are not deleted yet"]
pub struct Revoked {
    id: LeaseId,
    lease: Lease,
}

impl Revoked {
    /// Returns the keys in ascending order. The caller deletes them in this order: it determines
    /// their revisions, which must be the same on all members.
    pub fn take_keys(&mut self) -> impl Iterator<Item = Box<[u8]>> + use<> {
        self.lease.keys.take()
    }

    /// Deletes the record, and wakes the callers that wait for the revoke.
    pub fn finish(mut self, writer: &mut Writer) {
        writer.delete(Bucket::Lease, &record_key(self.id));
        self.lease.waiting.wake(WaitEnd::Revoked);
    }
}

/// The state of a lease, for `LeaseTimeToLive`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TimeToLive {
    /// Whole seconds left; negative if the lease has expired but is not revoked yet. `None` if this
    /// lessor is not primary.
    pub remaining_seconds: Option<i64>,
    pub granted_seconds: i64,
    /// The attached keys in ascending order, if requested.
    pub keys: Vec<Bytes>,
}

impl Lessor {
    /// Loads the leases from the database. Their keys are not stored with them: the caller attaches
    /// those that the `key` bucket has. The lessor starts as not primary.
    ///
    /// # Errors
    /// A damaged record, or a read error.
    pub fn load(view: &View, config: Config) -> Result<Lessor, Error> {
        let leases = load_leases(view, &config)?;
        Ok(Lessor { config, state: RwLock::new(State { leases, ..State::default() }) })
    }

    /// Replaces all leases by those of another database, with these keys, after this member has
    /// received a snapshot. No reader finds a lease without its keys, which would pass every
    /// permission check. Callers that wait for a revoke get [`WaitEnd::Demoted`].
    ///
    /// # Errors
    /// Those of [`load`](Lessor::load); nothing has changed then.
    pub fn reload(
        &self,
        view: &View,
        keys: impl IntoIterator<Item = KeyMove>,
    ) -> Result<(), Error> {
        let mut leases = load_leases(view, &self.config)?;
        move_keys(&mut leases, keys);
        // They may have been granted a moment ago.
        leases.values_mut().for_each(|lease| *lease.refreshed.get_mut() = FOREVER);
        let mut old = {
            let mut state = self.state.write();
            std::mem::replace(&mut *state, State { leases, ..State::default() })
        };
        old.leases.values_mut().for_each(|lease| lease.waiting.wake(WaitEnd::Demoted));
        Ok(())
    }

    // ---- replicated operations, called by the applier ----

    /// Grants a lease and returns its TTL, which is raised to the minimum if it is shorter.
    ///
    /// # Errors
    /// [`Error::NotFound`] for ID zero, [`Error::TtlTooLarge`], [`Error::Exists`].
    pub fn grant(
        &self,
        id: LeaseId,
        ttl_seconds: i64,
        now: Duration,
        writer: &mut Writer,
    ) -> Result<i64, Error> {
        if id.is_none() {
            return Err(Error::NotFound);
        }
        if ttl_seconds > TTL_SECONDS_MAX {
            return Err(Error::TtlTooLarge);
        }
        let mut guard = self.state.write();
        let state = &mut *guard;
        if state.leases.contains_key(&id) {
            return Err(Error::Exists);
        }
        let mut lease = Lease::new(ttl_seconds.max(self.config.ttl_seconds_min), 0);
        lease.persist(id, writer);
        let ttl = lease.ttl;
        let now = nanos(now);
        *lease.refreshed.get_mut() = now;
        if state.primary.is_some() {
            lease.refresh(id, now, 0, &mut state.expiries);
            self.schedule_checkpoint(id, &lease, now, &mut state.checkpoints);
        }
        state.leases.insert(id, lease);
        Ok(ttl)
    }

    /// Calls `read` with the keys of a lease in ascending order, without copying them. A lease that
    /// does not exist has none. `read` must not call the lessor.
    pub fn with_keys<T>(&self, id: LeaseId, read: impl FnOnce(LeaseKeys<'_, '_>) -> T) -> T {
        let state = self.state.read();
        let lease = state.leases.get(&id);
        read(&mut lease.into_iter().flat_map(|lease| lease.keys.iter()))
    }

    /// Removes a lease together with its keys: without them it would pass every permission check.
    ///
    /// # Errors
    /// [`Error::NotFound`].
    pub fn revoke(&self, id: LeaseId) -> Result<Revoked, Error> {
        let mut state = self.state.write();
        let lease = state.leases.remove(&id).ok_or(Error::NotFound)?;
        state.expiries.remove(&(lease.scheduled, id));
        Ok(Revoked { id, lease })
    }

    /// Attaches and detaches the keys of one transaction. Readers see all of these changes or none.
    pub fn move_keys(&self, moves: impl IntoIterator<Item = KeyMove>) {
        let mut moves = moves.into_iter().peekable();
        // Most writes have no lease, and take no lock.
        if moves.peek().is_some() {
            move_keys(&mut self.state.write().leases, moves);
        }
    }

    /// Records how many seconds a lease had left, for the next leader. With `persist`, this is also
    /// written to the database (from cluster version 3.6 on, or if the feature gate is enabled). An
    /// unknown lease is ignored.
    pub fn checkpoint(
        &self,
        id: LeaseId,
        remaining_seconds: i64,
        persist: bool,
        now: Duration,
        writer: &mut Writer,
    ) {
        let mut guard = self.state.write();
        let state = &mut *guard;
        let Some(lease) = state.leases.get_mut(&id) else {
            return;
        };
        lease.remaining_ttl = remaining_seconds;
        lease.awaits_checkpoint = false;
        if persist {
            lease.persist(id, writer);
        }
        if state.primary.is_some() {
            self.schedule_checkpoint(id, lease, nanos(now), &mut state.checkpoints);
        }
    }

    /// Whether the lease exists, expired or not.
    #[must_use]
    pub fn contains(&self, id: LeaseId) -> bool {
        self.state.read().leases.contains_key(&id)
    }

    /// The number of leases.
    #[must_use]
    pub fn count(&self) -> usize {
        self.state.read().leases.len()
    }

    // ---- local operations, called by serving threads ----

    /// Renews a lease for its full TTL.
    ///
    /// # Errors
    /// [`Error::NotPrimary`], [`Error::NotFound`].
    pub fn renew(&self, id: LeaseId, now: Duration) -> Result<Renewal, Error> {
        let now = nanos(now);
        let ttl = {
            let state = self.state.read();
            if state.primary.is_none() {
                return Err(Error::NotPrimary);
            }
            let lease = state.leases.get(&id).ok_or(Error::NotFound)?;
            if lease.has_expired(now) {
                return Ok(Renewal::Expired);
            }
            let has_checkpoint = lease.remaining_ttl > 0 || lease.awaits_checkpoint;
            if self.config.checkpoint_interval.is_some() && has_checkpoint {
                return Ok(Renewal::ClearCheckpoint);
            }
            lease.refreshed.fetch_max(now, Ordering::Relaxed);
            let expiry = lease.renewed_expiry(now, state.overlap_end);
            if expiry >= lease.scheduled {
                lease.expiry.store(expiry, Ordering::Relaxed);
                return Ok(Renewal::Renewed(lease.ttl));
            }
            lease.ttl
        };
        // The new expiry is before the scheduled check, because the lease was extended at the
        // election.
        let mut guard = self.state.write();
        let state = &mut *guard;
        if state.primary.is_none() {
            return Err(Error::NotPrimary);
        }
        let lease = state.leases.get_mut(&id).ok_or(Error::NotFound)?;
        lease.set_expiry(id, lease.renewed_expiry(now, state.overlap_end), &mut state.expiries);
        Ok(Renewal::Renewed(ttl))
    }

    /// Calls `wait` when an expired lease is revoked or this lessor is demoted.
    ///
    /// # Errors
    /// [`Error::NotPrimary`] and [`Error::NotFound`]; `wait` is not called then.
    pub fn wait(&self, id: LeaseId, wait: Wait) -> Result<(), Error> {
        let mut state = self.state.write();
        if state.primary.is_none() {
            return Err(Error::NotPrimary);
        }
        let lease = state.leases.get_mut(&id).ok_or(Error::NotFound)?;
        lease.waiting.0.push(wait);
        Ok(())
    }

    /// Returns the remaining and granted time of a lease, and its keys if requested.
    ///
    /// # Errors
    /// [`Error::NotFound`].
    pub fn time_to_live(
        &self,
        id: LeaseId,
        with_keys: bool,
        now: Duration,
    ) -> Result<TimeToLive, Error> {
        let state = self.state.read();
        let lease = state.leases.get(&id).ok_or(Error::NotFound)?;
        let expiry = lease.expiry.load(Ordering::Relaxed);
        let remaining = i128::from(expiry) - i128::from(nanos(now));
        Ok(TimeToLive {
            remaining_seconds: (expiry != FOREVER)
                .then(|| i64::try_from(remaining / i128::from(SECOND)).unwrap_or(i64::MAX)),
            granted_seconds: lease.ttl,
            keys: if with_keys {
                lease.keys.iter().map(Bytes::copy_from_slice).collect()
            } else {
                Vec::new()
            },
        })
    }

    /// Returns all leases: on the primary ordered by expiry, otherwise by ID. `permit` gets the keys
    /// of each, as they are at the time of the list, and must not call the lessor.
    ///
    /// # Errors
    /// The first one of `permit`.
    pub fn leases<E>(
        &self,
        mut permit: impl FnMut(LeaseKeys<'_, '_>) -> Result<(), E>,
    ) -> Result<Vec<LeaseId>, E> {
        let state = self.state.read();
        let mut expiries = Vec::with_capacity(state.leases.len());
        for (id, lease) in &state.leases {
            permit(&mut lease.keys.iter())?;
            expiries.push((lease.expiry.load(Ordering::Relaxed), *id));
        }
        drop(state);
        expiries.sort_unstable();
        Ok(expiries.into_iter().map(|(_, id)| id).collect())
    }

    // ---- leadership and expiry ----

    /// The term for which this lessor is primary. Read it before [`expired`](Lessor::expired) and
    /// [`due_checkpoints`](Lessor::due_checkpoints): their results may be proposed in this term
    /// only. In a later term, another leader may have renewed the leases.
    #[must_use]
    pub fn primary_term(&self) -> Option<u64> {
        self.state.read().primary
    }

    /// Whether a lease has expired but is not revoked yet. Always false if this lessor is not
    /// primary.
    #[must_use]
    pub fn has_expired(&self, id: LeaseId, now: Duration) -> bool {
        let state = self.state.read();
        let lease = state.leases.get(&id);
        lease.is_some_and(|lease| lease.has_expired(nanos(now)))
    }

    /// Makes this lessor primary. The caller ensures that this member leads `term` and has applied
    /// all entries of earlier terms. Every lease is extended by its TTL, or the time left at its
    /// last checkpoint, plus `extend` (the election timeout). If there are so many leases that they
    /// could expire faster than they can be revoked, those beyond three quarters of
    /// [`REVOKES_PER_SECOND`] in the same second are extended further.
    ///
    /// Visits all leases, but only once per election; no other call does that regularly.
    pub fn promote(&self, term: u64, extend: Duration, now: Duration) {
        let now = nanos(now);
        let extend = nanos(extend);
        // Callers that wait for a revoke in an earlier term: it may never come.
        self.demote(term);
        let mut guard = self.state.write();
        let state = &mut *guard;
        state.primary = Some(term);
        state.overlap_end = now.saturating_add(extend);
        for (id, lease) in &mut state.leases {
            lease.refresh(*id, now, extend, &mut state.expiries);
            self.schedule_checkpoint(*id, lease, now, &mut state.checkpoints);
        }
        if state.leases.len() >= REVOKES_PER_SECOND {
            self.spread(state, now, extend);
        }
    }

    /// Takes back the extension at the election for `term`: the previous leader has handed over, and
    /// renews nothing any more. `times` are the results of its [`take_times`](Lessor::take_times).
    ///
    /// Each lease keeps at least `left_min`, and its TTL since its grant or its last renewal here. The
    /// previous leader may have missed that a lease was revoked, and granted again with the same ID.
    pub fn shorten(
        &self,
        term: u64,
        times: &[(LeaseId, Duration)],
        left_min: Duration,
        now: Duration,
    ) {
        let mut guard = self.state.write();
        let state = &mut *guard;
        if state.primary != Some(term) {
            return;
        }
        for (id, left) in times {
            let Some(lease) = state.leases.get_mut(id) else { continue };
            let carried = nanos(now).saturating_add(nanos(left_min.max(*left)));
            let promised = expiry_after(*lease.refreshed.get_mut(), 0, lease.ttl);
            let expiry = carried.max(promised).min(*lease.expiry.get_mut());
            lease.set_expiry(*id, expiry, &mut state.expiries);
        }
    }

    /// Returns the time that each lease has left by its expiry at the end of `term`, once. Empty
    /// unless that was the last term in which this lessor was primary, and it has been demoted.
    pub fn take_times(&self, term: u64, now: Duration) -> Vec<(LeaseId, Duration)> {
        let ended = self.state.write().ended.take_if(|(ended, _)| *ended == term);
        let expiries = ended.into_iter().flat_map(|(_, expiries)| expiries);
        expiries
            .map(|(id, expiry)| (id, Duration::from_nanos(expiry).saturating_sub(now)))
            .collect()
    }

    /// Spreads expiries. `base` is the start of the current second. A lease beyond the allowed
    /// number in that second is delayed in proportion to the excess, minus the time by which it
    /// already expires after `base`.
    fn spread(&self, state: &mut State, now: u64, extend: u64) {
        const EXPIRIES_PER_SECOND: usize = 3 * REVOKES_PER_SECOND / 4;
        let mut order: Vec<(u64, LeaseId)> = state
            .leases
            .iter()
            .map(|(id, lease)| (lease.expiry.load(Ordering::Relaxed).saturating_sub(now), *id))
            .collect();
        order.sort_unstable();
        let Some(&(mut base, _)) = order.first() else {
            return;
        };
        let mut next = base + SECOND;
        let mut expiries = 0usize;
        for (remaining, id) in order {
            if remaining > next {
                base = remaining;
                next = base + SECOND;
                expiries = 1;
                continue;
            }
            expiries += 1;
            if expiries <= EXPIRIES_PER_SECOND {
                continue;
            }
            // Integer arithmetic for a delay of expiries / EXPIRIES_PER_SECOND seconds.
            let delay = SECOND as usize * expiries / EXPIRIES_PER_SECOND;
            let delay = (delay as u64).saturating_sub(remaining - base);
            next = base + delay;
            if let Some(lease) = state.leases.get_mut(&id) {
                lease.refresh(id, now, delay + extend, &mut state.expiries);
                self.schedule_checkpoint(id, lease, now, &mut state.checkpoints);
            }
        }
    }

    /// Makes this lessor no longer primary: leases do not expire here any more. Has no effect if it
    /// was promoted for a later term than `term`, the last one that this member is known not to
    /// lead.
    pub fn demote(&self, term: u64) {
        let mut waiting = Vec::new();
        {
            let mut state = self.state.write();
            if state.primary.is_none_or(|primary| primary > term) {
                return;
            }
            let expiries =
                state.leases.iter_mut().map(|(id, lease)| (*id, *lease.expiry.get_mut()));
            let expiries = expiries.collect();
            state.ended = state.primary.take().map(|term| (term, expiries));
            state.expiries = BTreeSet::new();
            state.checkpoints = BinaryHeap::new();
            for lease in state.leases.values_mut() {
                *lease.expiry.get_mut() = FOREVER;
                lease.scheduled = FOREVER;
                waiting.append(&mut lease.waiting.0);
            }
        }
        Waiters(waiting).wake(WaitEnd::Demoted);
    }

    /// Returns at most `limit` expired leases (see
    /// [`EXPIRED_PER_CHECK`](crate::EXPIRED_PER_CHECK)), in order of expiry. Each is returned once,
    /// and again after [`EXPIRED_RETRY_INTERVAL`] if it still exists. Empty if this lessor is not
    /// primary.
    pub fn expired(&self, now: Duration, limit: usize) -> Vec<LeaseId> {
        let now = nanos(now);
        let due = |state: &State| state.expiries.first().copied().filter(|(time, _)| *time <= now);
        // Usually nothing is due, and a read lock does not delay renewals.
        if due(&self.state.read()).is_none() {
            return Vec::new();
        }
        let mut guard = self.state.write();
        let state = &mut *guard;
        let mut expired = Vec::new();
        while expired.len() < limit
            && let Some((time, id)) = due(state)
        {
            state.expiries.remove(&(time, id));
            let Some(lease) = state.leases.get_mut(&id) else {
                continue;
            };
            let expiry = *lease.expiry.get_mut();
            lease.scheduled = if expiry > now {
                expiry
            } else {
                expired.push(id);
                now.saturating_add(nanos(EXPIRED_RETRY_INTERVAL))
            };
            state.expiries.insert((lease.scheduled, id));
        }
        expired
    }

    /// Returns at most `limit` leases whose remaining time should be checkpointed now, with the
    /// seconds left (see [`CHECKPOINTS_PER_ENTRY_MAX`](crate::CHECKPOINTS_PER_ENTRY_MAX)).
    pub fn due_checkpoints(&self, now: Duration, limit: usize) -> Vec<(LeaseId, i64)> {
        let now = nanos(now);
        let due =
            |state: &State| state.checkpoints.peek().is_some_and(|Reverse((time, _))| *time <= now);
        if self.config.checkpoint_interval.is_none() || !due(&self.state.read()) {
            return Vec::new();
        }
        let mut state = self.state.write();
        let mut checkpoints = Vec::new();
        while checkpoints.len() < limit && due(&state) {
            let Some(Reverse((_, id))) = state.checkpoints.pop() else {
                break;
            };
            let Some(lease) = state.leases.get_mut(&id) else {
                continue;
            };
            let remaining = lease.expiry.load(Ordering::Relaxed).saturating_sub(now);
            let seconds = i64::try_from(remaining.div_ceil(SECOND)).unwrap_or(i64::MAX);
            if remaining > 0 && seconds < lease.ttl {
                lease.awaits_checkpoint = true;
                checkpoints.push((id, seconds));
            }
        }
        checkpoints
    }

    fn schedule_checkpoint(
        &self,
        id: LeaseId,
        lease: &Lease,
        now: u64,
        checkpoints: &mut BinaryHeap<Reverse<(u64, LeaseId)>>,
    ) {
        let Some(interval) = self.config.checkpoint_interval else {
            return;
        };
        if i128::from(lease.seconds()) > i128::from(interval.as_secs()) {
            checkpoints.push(Reverse((now.saturating_add(nanos(interval)), id)));
        }
    }
}

impl Lease {
    fn new(ttl: i64, remaining_ttl: i64) -> Lease {
        Lease {
            ttl,
            remaining_ttl,
            awaits_checkpoint: false,
            expiry: AtomicU64::new(FOREVER),
            refreshed: AtomicU64::new(0),
            scheduled: FOREVER,
            keys: Keys::None,
            waiting: Waiters::default(),
        }
    }

    /// The time that the lease gets from a new leader.
    fn seconds(&self) -> i64 {
        if self.remaining_ttl > 0 { self.remaining_ttl } else { self.ttl }
    }

    fn has_expired(&self, now: u64) -> bool {
        self.expiry.load(Ordering::Relaxed) <= now
    }

    /// The full TTL, even if a checkpoint of another leader has less. Of the extension at the election,
    /// the part stays that covers a later renewal by the previous leader.
    fn renewed_expiry(&self, now: u64, overlap_end: u64) -> u64 {
        let expiry = self.expiry.load(Ordering::Relaxed);
        let kept = expiry.min(expiry_after(overlap_end, 0, self.ttl));
        kept.max(expiry_after(now, 0, self.ttl))
    }

    /// Extends the lease from `now`.
    fn refresh(
        &mut self,
        id: LeaseId,
        now: u64,
        extend: u64,
        expiries: &mut BTreeSet<(u64, LeaseId)>,
    ) {
        self.set_expiry(id, expiry_after(now, extend, self.seconds()), expiries);
    }

    /// Sets the expiry, and moves the scheduled check forward if necessary.
    fn set_expiry(&mut self, id: LeaseId, expiry: u64, expiries: &mut BTreeSet<(u64, LeaseId)>) {
        *self.expiry.get_mut() = expiry;
        if expiry < self.scheduled {
            expiries.remove(&(self.scheduled, id));
            self.scheduled = expiry;
            expiries.insert((expiry, id));
        }
    }

    fn persist(&self, id: LeaseId, writer: &mut Writer) {
        let record = leasepb::Lease { id: id.0, ttl: self.ttl, remaining_ttl: self.remaining_ttl };
        writer.put(Bucket::Lease, &record_key(id), record.encode_to_vec().into());
    }
}

fn move_keys(leases: &mut BTreeMap<LeaseId, Lease>, moves: impl IntoIterator<Item = KeyMove>) {
    for KeyMove { key, from, to } in moves {
        if from != to
            && let Some(lease) = leases.get_mut(&from)
        {
            lease.keys.remove(&key);
        }
        if let Some(lease) = leases.get_mut(&to) {
            lease.keys.insert(&key);
        }
    }
}

fn load_leases(view: &View, config: &Config) -> Result<BTreeMap<LeaseId, Lease>, Error> {
    let mut leases = BTreeMap::new();
    let mut result = Ok(());
    view.scan(Bucket::Lease, &[], None, &mut |key, value| match leasepb::Lease::decode(value) {
        Ok(record) => {
            let ttl = record.ttl.max(config.ttl_seconds_min);
            leases.insert(LeaseId(record.id), Lease::new(ttl, record.remaining_ttl));
            ControlFlow::Continue(())
        }
        Err(error) => {
            result = Err(Error::Damaged { key: key.to_vec(), reason: error.to_string() });
            ControlFlow::Break(())
        }
    })
    .map_err(|error| Error::Backend(error.to_string()))?;
    result.map(|()| leases)
}

/// Computes an expiry. It is never [`FOREVER`], even for extreme values in a damaged record.
fn expiry_after(now: u64, extend: u64, seconds: i64) -> u64 {
    now.saturating_add(extend)
        .saturating_add(u64::try_from(seconds).unwrap_or(0).saturating_mul(SECOND))
        .min(FOREVER - 1)
}

fn record_key(id: LeaseId) -> [u8; 8] {
    id.0.to_be_bytes()
}

/// Nanoseconds in 64 bits: enough for 584 years.
fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(FOREVER - 1)
}
