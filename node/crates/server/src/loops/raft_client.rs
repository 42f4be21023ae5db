//! A raft client: the connection of one serving runtime to the raft loop.
//!
//! Waking a thread for each request takes longer than serving it (measured: 6 to 8 µs more). The
//! client therefore collects the requests of one turn of its runtime and passes them to the raft
//! loop together. The results of one batch return as one list with one wake-up; the client's task
//! then wakes the waiting handlers from inside their own runtime.
//!
//! ```text
//! handler ─ propose ─▶ proposals ┐ one push per turn               ┌─▶ raft loop
//! handler ─ read ────▶ readers ──┴───────── client's task ─────────┘
//! handler ◀─ oneshot ── client's task ◀── results: one list, one wake-up ── applier, raft loop
//! ```
//!
//! A request ID consists of 16 bits of the member's ID, 8 bits for the raft client, and 40 bits
//! that count from a random start. The ID alone is enough to find the waiting handler. The IDs of
//! another member, or of an earlier process of this member, match no handler.

use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasherDefault, Hasher};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use api::etcdserverpb::InternalRaftRequest;
use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message as _;
use raftnode::{Payload, Proposal};
use raftpb::MemberId;
use tokio::sync::{Notify, oneshot};

use crate::loops::raft_inbox::RaftInbox;

/// The response of the applied request, or the reason why there is none.
pub(crate) type Reply = Result<apply::Response, api::Error>;

/// The least time between two checks for timeouts. A client that waits for seconds does not notice a
/// tenth.
const SWEEP_PAUSE_MIN: Duration = Duration::from_millis(100);

/// Waiting requests of one raft client; more are rejected with `too many requests`. The limit of
/// 5000 unapplied entries is usually reached long before.
pub const WAITERS_MAX: usize = 100_000;

/// The list of deadlines keeps memory for this many, 24 bytes each, after a burst of requests.
const DEADLINES_KEPT: usize = 4096;

/// Request IDs are dense in their low bits, so one multiplication is enough; SipHash is slower.
#[derive(Default)]
struct IdHasher(u64);

impl Hasher for IdHasher {
    fn finish(&self) -> u64 {
        self.0
    }
    fn write(&mut self, _: &[u8]) {
        unreachable!("IDs are hashed as u64")
    }
    fn write_u64(&mut self, id: u64) {
        self.0 = id.wrapping_mul(0x9E37_79B9_7F4A_7C15).rotate_left(20);
    }
}

type IdMap<V> = HashMap<u64, V, BuildHasherDefault<IdHasher>>;

#[derive(Default)]
struct Waiting {
    replies: IdMap<oneshot::Sender<Reply>>,
    /// The oldest first. The request may already have its reply.
    deadlines: VecDeque<(Instant, u64)>,
    /// The member stops, and every new request fails.
    closed: bool,
}

type Reader = oneshot::Sender<Result<(), api::Error>>;

/// What the readers of a round wait for. It is the lowest bit of the round's number.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Until {
    /// This member has applied the index that the leader has confirmed.
    Applied = 0,
    /// A quorum has confirmed the leader.
    Confirmed = 1,
}

impl Until {
    pub(super) fn of_round(round: u64) -> Until {
        if round & 1 == Until::Applied as u64 { Until::Applied } else { Until::Confirmed }
    }
}

#[derive(Default)]
struct Outbox {
    proposals: Vec<Proposal>,
    /// The readers of the next rounds, by [`Until`].
    readers: [Vec<Reader>; 2],
    /// The same as in [`Waiting`].
    closed: bool,
}

struct ReadRound {
    tag: u64,
    deadline: Instant,
    readers: Vec<Reader>,
}

#[derive(Default)]
pub(super) struct Results {
    pub(super) replies: Vec<(u64, Reply)>,
    pub(super) reads: Vec<(u64, Result<(), api::Error>)>,
}

/// The raft clients of a member: one for each serving runtime, and one for the member itself.
pub struct RaftClients {
    member: MemberId,
    all: Vec<Arc<RaftClient>>,
}

impl RaftClients {
    /// `all` is in the order of their indexes.
    pub fn new(member: MemberId, all: Vec<Arc<RaftClient>>) -> RaftClients {
        RaftClients { member, all }
    }

    /// The raft clients in the order of their indexes.
    pub fn all(&self) -> &[Arc<RaftClient>] {
        &self.all
    }

    /// The raft clients of the serving runtimes.
    pub(crate) fn serving(&self) -> &[Arc<RaftClient>] {
        self.all.split_last().map_or(&[], |(_own, serving)| serving)
    }

    pub(super) fn get(&self, index: u8) -> Option<&RaftClient> {
        self.all.get(usize::from(index)).map(Arc::as_ref)
    }

    /// The index of the raft client of this request ID, if the ID is from this member.
    pub(super) fn index_of(&self, id: u64) -> Option<u8> {
        (id >> 48 == self.member.0 & 0xffff).then_some((id >> 40) as u8)
    }

    fn of(&self, id: u64) -> Option<&RaftClient> {
        self.get(self.index_of(id)?)
    }

    /// Whether a handler still waits for the reply to this request.
    pub(super) fn is_waiting(&self, id: u64) -> bool {
        self.of(id).is_some_and(|client| client.is_waiting(id))
    }

    /// Sends the reply to the handler that waits for it.
    pub fn reply(&self, id: u64, reply: Reply) {
        if let Some(client) = self.of(id) {
            client.push_replies(&mut vec![(id, reply)]);
        }
    }

    /// Sends this error to every waiting handler, and to each later one.
    pub fn fail_all(&self, error: &api::Error) {
        for client in &self.all {
            client.fail_all(error);
        }
    }
}

/// The raft client of one runtime, shared by its handlers.
pub struct RaftClient {
    index: u8,
    id_prefix: u64,
    next_id: AtomicU64,
    next_read: AtomicU64,
    request_timeout: Duration,
    inbox: Arc<RaftInbox>,
    out: Mutex<Outbox>,
    waiting: Mutex<Waiting>,
    rounds: Mutex<VecDeque<ReadRound>>,
    pub(super) results: Mutex<Results>,
    notify: Notify,
    /// Proposals that timed out or were cancelled before their reply.
    unanswered: AtomicU64,
    /// Returns the error for a request that began at this time and has timed out now.
    timeout_reason: Box<dyn Fn(Instant) -> api::Error + Send + Sync>,
}

impl RaftClient {
    /// `random` is the start of the request IDs.
    pub fn new(
        index: u8,
        member: MemberId,
        random: u64,
        request_timeout: Duration,
        inbox: Arc<RaftInbox>,
        timeout_reason: Box<dyn Fn(Instant) -> api::Error + Send + Sync>,
    ) -> Self {
        Self {
            index,
            id_prefix: (member.0 & 0xffff) << 48 | u64::from(index) << 40,
            next_id: AtomicU64::new(random),
            next_read: AtomicU64::new(0),
            request_timeout,
            inbox,
            out: Mutex::default(),
            waiting: Mutex::default(),
            rounds: Mutex::default(),
            results: Mutex::default(),
            notify: Notify::new(),
            unanswered: AtomicU64::new(0),
            timeout_reason,
        }
    }

    /// Returns a request ID that no other member or process uses.
    pub fn next_id(&self) -> u64 {
        let sequence = self.next_id.fetch_add(1, Ordering::Relaxed) & 0xff_ffff_ffff;
        self.id_prefix | sequence
    }

    /// Sends a request through raft and waits until it is applied.
    ///
    /// Fails if the encoded request is larger than `request_bytes_max`: etcd, too, compares the
    /// marshalled raft request with `--max-request-bytes`.
    ///
    /// Encodes the request before the future is created. It has more than a kilobyte, and the task
    /// of each client request would otherwise contain several copies of it.
    pub fn propose(
        &self,
        request: InternalRaftRequest,
        request_bytes_max: usize,
    ) -> impl Future<Output = Reply> {
        let encoded = self.encode(request, request_bytes_max);
        async move {
            let (id, data) = encoded?;
            self.submit(id, Payload::Data(data)).await
        }
    }

    /// The same as [`RaftClient::propose`], but only this member may append the request, as the
    /// leader of `term`. Otherwise the reply is `not leader`, and nothing was appended.
    pub(crate) fn propose_here(
        &self,
        request: InternalRaftRequest,
        request_bytes_max: usize,
        term: u64,
    ) -> impl Future<Output = Reply> {
        let encoded = self.encode(request, request_bytes_max);
        async move {
            let (id, data) = encoded?;
            self.submit(id, Payload::DataHere { data, term }).await
        }
    }

    fn encode(
        &self,
        mut request: InternalRaftRequest,
        request_bytes_max: usize,
    ) -> Result<(u64, Bytes), api::Error> {
        let id = self.next_id();
        request.header.get_or_insert_default().id = id;
        let data = request.encode_to_vec();
        if data.len() > request_bytes_max {
            return Err(api::Error::RequestTooLarge);
        }
        Ok((id, Bytes::from(data)))
    }

    /// Sends a membership change through raft and waits until it is applied.
    pub(crate) async fn propose_conf_change(&self, mut change: raftpb::ConfChange) -> Reply {
        let id = self.next_id();
        change.id = id;
        self.submit(id, Payload::ConfChange(change)).await
    }

    /// The same as [`RaftClient::propose_conf_change`], but only this member may append the change,
    /// as the leader, and only if the reconfiguration check accepts `condition` in the same turn.
    /// If another member is the leader, the reply is `not leader`, and nothing was appended. The
    /// change must have an ID from [`RaftClient::next_id`].
    pub(crate) async fn propose_conf_change_here(
        &self,
        change: raftpb::ConfChange,
        condition: Option<u64>,
    ) -> Reply {
        let id = change.id;
        self.submit(id, Payload::ConfChangeHere { change, condition }).await
    }

    async fn submit(&self, id: u64, payload: Payload) -> Reply {
        let (sender, receiver) = oneshot::channel();
        let now = Instant::now();
        {
            let mut waiting = self.waiting.lock();
            if waiting.closed {
                return Err(api::Error::Stopped);
            }
            if waiting.replies.len() >= WAITERS_MAX {
                return Err(api::Error::TooManyRequests);
            }
            waiting.replies.insert(id, sender);
            waiting.deadlines.push_back((now + self.request_timeout, id));
        }
        self.out.lock().proposals.push(Proposal { tag: id, payload });
        self.notify.notify_one();
        let mut waiter = Waiter { raft_client: self, id: Some(id) };
        let reply = receiver.await;
        waiter.id = None;
        reply.unwrap_or(Err(api::Error::Stopped))
    }

    /// Waits until this member has applied everything that was committed when the call was made.
    pub async fn linearizable_read(&self) -> Result<(), api::Error> {
        self.read(Until::Applied).await
    }

    /// Waits until a quorum has confirmed the leader, however far the applier is behind.
    pub async fn confirm_leader(&self) -> Result<(), api::Error> {
        self.read(Until::Confirmed).await
    }

    async fn read(&self, until: Until) -> Result<(), api::Error> {
        let (sender, receiver) = oneshot::channel();
        {
            let mut out = self.out.lock();
            if out.closed {
                return Err(api::Error::Stopped);
            }
            out.readers[until as usize].push(sender);
        }
        self.notify.notify_one();
        receiver.await.unwrap_or(Err(api::Error::Stopped))
    }

    /// The number of proposals that wait for their reply.
    pub(crate) fn waiting_count(&self) -> usize {
        self.waiting.lock().replies.len()
    }

    /// The number of proposals that timed out or were cancelled by the client.
    pub(crate) fn unanswered_count(&self) -> u64 {
        self.unanswered.load(Ordering::Relaxed)
    }

    fn is_waiting(&self, id: u64) -> bool {
        self.waiting.lock().replies.contains_key(&id)
    }

    /// Whether the readers of this round still wait. Rounds time out in order.
    pub(super) fn waits_for_read(&self, tag: u64) -> bool {
        self.rounds.lock().front().is_some_and(|oldest| oldest.tag <= tag)
    }

    /// The client's task. It must run in the runtime of the handlers.
    pub async fn run(self: Arc<Self>) {
        let mut timer = pin!(tokio::time::sleep(Duration::ZERO));
        let mut is_timer_set = false;
        loop {
            tokio::select! {
                biased;
                () = self.notify.notified() => {}
                () = &mut timer, if is_timer_set => {
                    is_timer_set = false;
                    self.sweep(Instant::now());
                }
            }
            self.flush();
            self.deliver();
            // All requests have the same timeout, so a later one never needs an earlier timer. While
            // replies are prompt, the timer therefore wakes the runtime only once per timeout.
            if !is_timer_set && let Some(deadline) = self.first_deadline() {
                timer.as_mut().reset(deadline.max(Instant::now() + SWEEP_PAUSE_MIN).into());
                is_timer_set = true;
            }
        }
    }

    fn fail_all(&self, error: &api::Error) {
        let closed = Waiting { closed: true, ..Waiting::default() };
        let replies = std::mem::replace(&mut *self.waiting.lock(), closed);
        for (_, sender) in replies.replies {
            let _ = sender.send(Err(error.clone()));
        }
        self.out.lock().closed = true;
        self.fail_reads(error);
    }

    /// Sends this error to every handler that waits for a linearizable read.
    pub(crate) fn fail_reads(&self, error: &api::Error) {
        // The outbox before the rounds: `flush` moves readers from the first to the second.
        let readers = std::mem::take(&mut self.out.lock().readers);
        let rounds = std::mem::take(&mut *self.rounds.lock());
        let started = rounds.into_iter().map(|round| round.readers);
        for reader in readers.into_iter().chain(started).flatten() {
            let _ = reader.send(Err(error.clone()));
        }
    }

    /// Adds replies of the applier or the raft loop, with one wake-up.
    pub(super) fn push_replies(&self, replies: &mut Vec<(u64, Reply)>) {
        self.results.lock().replies.append(replies);
        self.notify.notify_one();
    }

    /// The state is new enough for the readers of this round, or the round has failed.
    pub(super) fn push_read(&self, tag: u64, result: Result<(), api::Error>) {
        self.results.lock().reads.push((tag, result));
        self.notify.notify_one();
    }

    fn flush(&self) {
        let mut out = self.out.lock();
        let proposals = std::mem::take(&mut out.proposals);
        let reads = [Until::Applied, Until::Confirmed].map(|until| {
            let readers = std::mem::take(&mut out.readers[until as usize]);
            if readers.is_empty() {
                return None;
            }
            let tag = self.next_read.fetch_add(2, Ordering::Relaxed) | until as u64;
            let deadline = Instant::now() + self.request_timeout;
            self.rounds.lock().push_back(ReadRound { tag, deadline, readers });
            Some((self.index, tag))
        });
        // Held until here, so that `fail_all` finds each reader in one of the two lists.
        drop(out);
        if reads.iter().any(Option::is_some) || !proposals.is_empty() {
            // This thread runs raft's turn and writes to the peers, unless another one is at it.
            workers::run_here(|| self.inbox.submit(proposals, reads.into_iter().flatten()));
        }
    }

    /// Whether requests wait, or were cancelled while they waited.
    pub(crate) fn has_deadlines(&self) -> bool {
        self.first_deadline().is_some()
    }

    fn first_deadline(&self) -> Option<Instant> {
        let of_proposals = self.waiting.lock().deadlines.front().map(|(deadline, _)| *deadline);
        let of_reads = self.rounds.lock().front().map(|round| round.deadline);
        of_proposals.into_iter().chain(of_reads).min()
    }

    fn deliver(&self) {
        let results = std::mem::take(&mut *self.results.lock());
        if !results.replies.is_empty() {
            let mut waiting = self.waiting.lock();
            for (id, reply) in results.replies {
                if let Some(sender) = waiting.replies.remove(&id) {
                    let _ = sender.send(reply);
                }
            }
            // The next sweep may be seconds away, and the list would grow until then.
            let Waiting { replies, deadlines, .. } = &mut *waiting;
            while deadlines.pop_front_if(|(_, id)| !replies.contains_key(id)).is_some() {}
        }
        for (tag, result) in results.reads {
            let round = {
                let mut rounds = self.rounds.lock();
                let position = rounds.iter().position(|round| round.tag == tag);
                position.and_then(|position| rounds.remove(position))
            };
            for reader in round.into_iter().flat_map(|round| round.readers) {
                let _ = reader.send(result.clone());
            }
        }
    }

    fn sweep(&self, now: Instant) {
        let mut late = Vec::new();
        {
            let mut waiting = self.waiting.lock();
            while let Some(&(deadline, id)) = waiting.deadlines.front() {
                if waiting.replies.contains_key(&id) {
                    if deadline > now {
                        break;
                    }
                    late.extend(waiting.replies.remove(&id).map(|sender| (deadline, sender)));
                }
                waiting.deadlines.pop_front();
            }
            if waiting.deadlines.is_empty() {
                waiting.deadlines.shrink_to(DEADLINES_KEPT);
            }
        }
        self.unanswered.fetch_add(late.len() as u64, Ordering::Relaxed);
        for (deadline, sender) in late {
            let _ = sender.send(Err((self.timeout_reason)(deadline - self.request_timeout)));
        }
        let mut rounds = self.rounds.lock();
        while rounds.front().is_some_and(|round| round.deadline <= now) {
            let round = rounds.pop_front().expect("the condition of the loop");
            for reader in round.readers {
                let _ = reader.send(Err(api::Error::Timeout));
            }
        }
    }
}

/// A handler that waits for its reply. If it is dropped earlier, the client has cancelled the
/// request or has disconnected.
struct Waiter<'a> {
    raft_client: &'a RaftClient,
    /// `None` once there is a reply.
    id: Option<u64>,
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        if let Some(id) = self.id
            && self.raft_client.waiting.lock().replies.remove(&id).is_some()
        {
            self.raft_client.unanswered.fetch_add(1, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::etcdserverpb as pb;

    fn raft_client(timeout: Duration) -> Arc<RaftClient> {
        let reason = Box::new(|_| api::Error::Timeout);
        Arc::new(RaftClient::new(1, MemberId(0xabcd), 7, timeout, Arc::default(), reason))
    }

    fn put() -> InternalRaftRequest {
        InternalRaftRequest { put: Some(pb::PutRequest::default()), ..Default::default() }
    }

    fn in_runtime<F: Future>(work: F) -> F::Output {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.expect("a runtime").block_on(work)
    }

    #[test]
    fn a_stopped_member_fails_waiting_and_later_requests() {
        in_runtime(async {
            let raft_client = raft_client(Duration::from_secs(3600));
            let task = tokio::spawn(raft_client.clone().run());
            let writer = raft_client.clone();
            let reader = raft_client.clone();
            let put_waits = tokio::spawn(async move { writer.propose(put(), usize::MAX).await });
            let read_waits = tokio::spawn(async move { reader.linearizable_read().await });
            // Both have been passed to raft, which never replies.
            while raft_client.waiting_count() == 0 || raft_client.rounds.lock().is_empty() {
                tokio::task::yield_now().await;
            }
            raft_client.fail_all(&api::Error::Stopped);
            assert_eq!(put_waits.await.expect("no panic").err(), Some(api::Error::Stopped));
            assert_eq!(read_waits.await.expect("no panic"), Err(api::Error::Stopped));
            assert_eq!(
                raft_client.propose(put(), usize::MAX).await.err(),
                Some(api::Error::Stopped)
            );
            assert_eq!(raft_client.linearizable_read().await, Err(api::Error::Stopped));
            task.abort();
        });
    }

    #[test]
    fn the_result_of_a_later_round_does_not_answer_an_earlier_read() {
        in_runtime(async {
            let raft_client = raft_client(Duration::from_secs(3600));
            let mut readers = Vec::new();
            for until in [Until::Applied, Until::Confirmed] {
                let (sender, receiver) = oneshot::channel();
                raft_client.out.lock().readers[until as usize].push(sender);
                raft_client.flush();
                readers.push(receiver);
            }
            let confirmed = raft_client.rounds.lock()[1].tag;
            raft_client.push_read(confirmed, Ok(()));
            raft_client.deliver();
            let results: Vec<_> = readers.iter_mut().map(|reader| reader.try_recv().ok()).collect();
            assert_eq!(results, [None, Some(Ok(()))]);
        });
    }

    #[test]
    fn a_request_without_a_reply_times_out_and_a_late_reply_is_dropped() {
        in_runtime(async {
            let raft_client = raft_client(Duration::from_millis(1));
            let task = tokio::spawn(raft_client.clone().run());
            assert_eq!(
                raft_client.propose(put(), usize::MAX).await.err(),
                Some(api::Error::Timeout)
            );
            assert_eq!(raft_client.linearizable_read().await, Err(api::Error::Timeout));
            raft_client
                .push_replies(&mut vec![(raft_client.next_id() - 1, Ok(apply::Response::Empty))]);
            raft_client.push_read(0, Ok(()));
            raft_client.deliver();
            assert_eq!(raft_client.waiting_count(), 0);
            assert!(!raft_client.has_deadlines(), "an idle client still wakes its runtime");
            task.abort();
        });
    }

    #[test]
    fn a_request_times_out_although_the_timer_was_set_for_an_answered_one() {
        in_runtime(async {
            let timeout = 2 * SWEEP_PAUSE_MIN;
            let raft_client = raft_client(timeout);
            let task = tokio::spawn(raft_client.clone().run());
            let id = raft_client.next_id() + 1;
            let answer = async {
                while !raft_client.out.lock().proposals.is_empty() {
                    tokio::task::yield_now().await;
                }
                raft_client.push_replies(&mut vec![(id, Ok(apply::Response::Empty))]);
            };
            let (reply, ()) = tokio::join!(biased; raft_client.propose(put(), usize::MAX), answer);
            assert!(reply.is_ok());
            assert!(!raft_client.has_deadlines(), "an answered request keeps its deadline");

            tokio::time::sleep(timeout / 2).await;
            let began = Instant::now();
            let unanswered = raft_client.propose(put(), usize::MAX);
            let reply = tokio::time::timeout(Duration::from_secs(60), unanswered).await;
            assert_eq!(reply.expect("a sweep").err(), Some(api::Error::Timeout));
            assert!(began.elapsed() >= timeout);
            task.abort();
        });
    }

    #[test]
    fn proposals_that_time_out_or_are_cancelled_are_counted_as_failed() {
        in_runtime(async {
            let raft_client = raft_client(Duration::from_millis(1));
            let task = tokio::spawn(raft_client.clone().run());
            let _ = raft_client.propose(put(), usize::MAX).await;
            assert_eq!(raft_client.unanswered_count(), 1);
            task.abort();

            let patient = super::tests::raft_client(Duration::from_secs(3600));
            let cancelled = patient.propose(put(), usize::MAX);
            assert!(tokio::time::timeout(Duration::ZERO, cancelled).await.is_err());
            assert_eq!(patient.unanswered_count(), 1);
            assert_eq!(patient.waiting_count(), 0, "the cancelled request still waits");

            let task = tokio::spawn(patient.clone().run());
            let waits = patient.clone();
            let answered = tokio::spawn(async move { waits.propose(put(), usize::MAX).await });
            while patient.waiting_count() == 0 {
                tokio::task::yield_now().await;
            }
            let id = patient.next_id() - 1;
            patient.push_replies(&mut vec![(id, Ok(apply::Response::Empty))]);
            assert!(answered.await.expect("no panic").is_ok());
            assert_eq!(patient.unanswered_count(), 1, "a proposal with a reply did not fail");
            task.abort();
        });
    }
}
