//! The distributed mutex behind `Lock` and `Campaign` (etcd `client/v3/concurrency`).
//!
//! Each contender creates the key `<name>/<lease in hex>`, attached to its lease. The key with the
//! lowest create revision under `<name>/` holds the lock. The store has no other state, so contenders
//! on etcd members and mutexes in Go clients take part in the same queue.
//!
//! ```text
//! enqueue ── the only key ───────────────────────────────────▶ answer
//!    └─────▶ wait until it is the oldest ──▶ confirm ────────▶ answer
//!               └─ abandoned, or failed ───────┴─▶ withdraw: delete the key
//! ```
//!
//! **Waiting** needs no read index. This member applies a prefix of the committed history, and a key
//! that is the oldest stays so until it is deleted. But a member that is catching up may not have
//! applied that deletion yet, so **confirming** reads the key after a read index.
//!
//! **Withdrawing** must not delete a key that a repeated call has taken over. A Quorate member writes
//! such a key again, which makes the deletion fail. etcd leaves no trace, so next to etcd the deletion
//! spares the key that holds the lock, and is given up before the call returns its error.
//!
//! - [`requests`]: the keys and the transactions.
//! - [`watcher`], [`waiting`]: keep one queue for each lock up to date.
//! - [`mod@retry`]: repeats a step across a change of the raft leader.
//! - [`crate::shared::locks`]: the queues, and the claims that decide who may delete a key.

pub(super) mod requests;
pub(super) mod retry;
mod waiting;
pub(super) mod watcher;

use std::sync::Arc;
use std::time::{Duration, Instant};

use api::Code;
use api::etcdserverpb as pb;
use api::mvccpb::KeyValue;
use apply::PermissionCheck;
use auth::Identity;
use bytes::Bytes;
use marks::mark;
use server::member::access::Credentials;
use tokio::sync::oneshot;

use self::requests::{Contender, Enqueued};
use self::retry::retry;
use super::{kv, lease};
use crate::call::admission;
use crate::call::context::Context;
use crate::call::handled::at_revision;
use crate::call::relay;
use crate::call::rules::{Basis, Needs};
use crate::call::withdrawal;
use crate::limits::memory::LockMemory;
use crate::shared::locks::claims::{Claim, Share};
use crate::shared::locks::queue::Turn;
use crate::status::Status;

/// The TTL of the lease that is granted for a request without one, as in etcd.
const DEFAULT_TTL_SECONDS: i64 = 60;

/// A call fails if it could not create its key within this many request timeouts, so that its client
/// can try another member. The first one passes if the raft leader fails with the proposal.
pub const ENQUEUE_TIMEOUTS: u32 = 2;

/// How long an error is delayed for the deletion of the key. It is shorter than the time for which a
/// stopping member waits for its calls.
const WITHDRAW_WAIT: Duration = Duration::from_secs(3);

/// A lock that is held.
pub(super) struct Acquired {
    pub header: Option<pb::ResponseHeader>,
    pub key: Bytes,
    /// The create revision of the key.
    pub created: i64,
    pub lease: i64,
}

type Answer = oneshot::Sender<Result<Acquired, Status>>;

/// One call of `Lock` or `Campaign`. It has a task of its own, because it must delete its key after the
/// handler was dropped.
struct Acquisition {
    context: Arc<Context>,
    credentials: Credentials,
    /// The steps after the wait use this name, since the token may have expired by then.
    user: String,
    contender: Contender,
    share: Share,
    /// Whether a voter may have run etcd when the call began.
    began_next_to_etcd: bool,
    /// Whether the client has named the lease, so that the same request finds its key at a peer.
    may_move: bool,
    _memory: LockMemory,
}

/// Returns when `lease` holds the lock `name`. Only `Campaign` has a `value`.
pub(super) async fn acquire(
    context: Arc<Context>,
    credentials: Credentials,
    name: &[u8],
    lease: i64,
    value: Option<Bytes>,
) -> Result<Acquired, Status> {
    let bytes = name.len() + value.as_ref().map_or(0, Bytes::len);
    let memory =
        LockMemory::for_call(&context.shared.memory.locks, bytes, || is_held(&context, name))?;
    let may_move = lease != 0;
    let lease = lease_or_new(&context, &credentials, lease).await?;
    let member = &context.member;
    let raft_client = &context.raft_client;
    let user = member.identify(raft_client, &credentials).await?.user;
    let contender = Contender::new(name, lease, value);
    let acquisition = Acquisition {
        share: Share::of(&context.shared.locks.claims, contender.key.clone()),
        began_next_to_etcd: !member.peers.all_voters_run_quorate(),
        may_move,
        context,
        credentials,
        user,
        contender,
        _memory: memory,
    };
    let (answer, answered) = oneshot::channel();
    tokio::spawn(acquisition.run(answer));
    let stopped = |_| Err(api::Error::Stopped.into());
    answered.await.unwrap_or_else(stopped)
}

/// Returns `lease`, or grants a new one if it is 0.
pub(super) async fn lease_or_new(
    context: &Arc<Context>,
    credentials: &Credentials,
    lease: i64,
) -> Result<i64, Status> {
    if lease != 0 {
        return Ok(lease);
    }
    // Boxed, here and below, so that a call is small while it waits.
    Box::pin(async {
        admission::permit_user_or_root(context, credentials, Needs::User(Basis::CaughtUp)).await?;
        let request = pb::LeaseGrantRequest { ttl: DEFAULT_TTL_SECONDS, id: 0 };
        let granted = lease::grant(context.clone(), credentials.clone(), request).await?;
        Ok(granted.id)
    })
    .await
}

/// Gives etcd's errors the code `Unknown`: its Lock and Election services receive them through a Go
/// client, which drops their codes. A stopping member keeps `Unavailable`, which clients of etcd get
/// when the connection is closed.
pub(super) fn without_code(mut status: Status) -> Status {
    if status.message.starts_with("etcdserver: ") && status.message != api::Error::Stopped.text() {
        status.code = Code::Unknown;
    }
    status
}

fn is_held(context: &Context, name: &[u8]) -> bool {
    let mvcc = &context.member.state.get().mvcc;
    let counted = mvcc::range_request(mvcc.as_ref(), &requests::Prefix::of(name).count());
    counted.is_ok_and(|counted| counted.count > 0)
}

impl Acquisition {
    async fn run(self, mut answer: Answer) {
        let contended = tokio::select! {
            contended = self.contend(&mut answer) => contended,
            // Its key would get the lock without this member noticing, and keep all others waiting.
            () = relay::begins(&self.context), if self.may_move => Err(api::Error::Withdrawn.into()),
        };
        match contended {
            Ok(acquired) => {
                let created = acquired.created;
                let send = || answer.send(Ok(acquired)).is_ok();
                self.share.grant(created, send);
                self.withdraw(Instant::now() + WITHDRAW_WAIT).await;
            }
            Err(status) if self.may_move && withdrawal::is_interruption(&status) => {
                mark!("waiting lock moves to a peer");
                // The call begins again and takes the key over, so it keeps its place in the queue.
                if answer.send(Err(status)).is_ok() {
                    self.share.leave();
                } else {
                    self.withdraw(Instant::now() + WITHDRAW_WAIT).await;
                }
            }
            Err(status) => {
                let deadline = Instant::now() + WITHDRAW_WAIT;
                let mut withdraw = std::pin::pin!(self.withdraw(deadline));
                let is_late =
                    tokio::time::timeout_at(deadline.into(), &mut withdraw).await.is_err();
                let _ = answer.send(Err(status));
                if is_late {
                    withdraw.await;
                }
            }
        }
    }

    async fn contend(&self, answer: &mut Answer) -> Result<Acquired, Status> {
        let contender = &self.contender;
        // Not cancelled with the call: its result is needed to delete the key.
        let (mut acquired, is_alone) = Box::pin(self.enqueue(answer)).await?;
        if is_alone {
            return Ok(acquired);
        }
        let created = acquired.created;
        let turn = async {
            match waiting::wait(&self.context, contender, created).await? {
                Turn::First => Box::pin(retry(&self.context, None, || self.confirm(created))).await,
                Turn::Gone => Err(self.expired()),
            }
        };
        let mut stopping = self.context.member.lifecycle.stopping();
        let revision = tokio::select! {
            revision = turn => revision?,
            () = answer.closed() => return Err(api::Error::ContextCanceled.into()),
            _ = stopping.wait_for(Option::is_some) => return Err(api::Error::Stopped.into()),
        };
        // etcd answers `Campaign` with the header from before the wait.
        if contender.value.is_none() {
            acquired.header = Some(self.context.header(revision));
        }
        Ok(acquired)
    }

    /// Creates the key, or takes over the existing one. Also returns whether the lock has no other key.
    async fn enqueue(&self, answer: &Answer) -> Result<(Acquired, bool), Status> {
        let timeout = self.context.member.config.raft.request_timeout();
        let deadline = Instant::now() + ENQUEUE_TIMEOUTS * timeout;
        let writes = &self.context.shared.locks.writes;
        let _permit = tokio::time::timeout_at(deadline.into(), writes.acquire())
            .await
            .map_err(|_| api::Error::Timeout)?;
        let attempt = || async move {
            loop {
                let response = self.write(answer, self.contender.enqueue()).await?;
                let Enqueued { existing, keys } = Enqueued::from(&response);
                let created = match existing {
                    None => {
                        let created = revision_of(&response);
                        self.claim(created, created, true);
                        created
                    }
                    Some(kv) if self.take_over(answer, kv).await? => kv.create_revision,
                    Some(_) => continue,
                };
                let acquired = Acquired {
                    header: response.header,
                    key: self.contender.key.clone(),
                    created,
                    lease: self.contender.lease,
                };
                return Ok((acquired, keys == 1));
            }
        };
        retry(&self.context, Some(deadline), attempt).await
    }

    /// Writes an existing key again if its value differs, or if another call might still delete it.
    /// Returns false if the key has changed meanwhile.
    async fn take_over(&self, answer: &Answer, kv: &KeyValue) -> Result<bool, Status> {
        let is_safe = self.share.is_safe(kv);
        let value = self.contender.value.as_ref();
        let new_value = value.filter(|value| **value != kv.value);
        if is_safe && new_value.is_none() {
            return Ok(true);
        }
        mark!("lock call takes over an existing key");
        let rewrite = self.contender.rewrite(kv.mod_revision, new_value);
        let response = self.write(answer, rewrite).await?;
        if !response.succeeded {
            return Ok(false);
        }
        let modified = revision_of(&response);
        if is_safe {
            self.share.rewritten(kv.mod_revision, modified);
        } else {
            // If the key is the oldest, another call may have returned it as the holder.
            let request = self.contender.prefix.created_before(kv.create_revision);
            let older = kv::read_range(&self.context, None, &request).await?;
            self.claim(kv.create_revision, modified, !older.kvs.is_empty());
        }
        Ok(true)
    }

    fn claim(&self, created: i64, modified: i64, is_removable: bool) {
        self.share.claim(Claim { created, modified, is_removable, user: self.user.clone() });
    }

    /// Checks that the key, which was the oldest, still exists, and that the user may still read the
    /// keys of the lock. Returns the revision at which that was so.
    async fn confirm(&self, created: i64) -> Result<i64, Status> {
        let context = &self.context;
        let contender = &self.contender;
        context.raft_client.linearizable_read().await?;
        let state = context.member.state.get();
        let identity = current_identity(context, &self.user);
        PermissionCheck::new(&state.auth, &state.lessor, &identity)
            .range(&contender.prefix.count())?;
        let key = contender.key.clone();
        let read = context.cold_reads.anywhere(move || state.mvcc.get(&key, 0)).await?;
        let (kv, revision) = read.map_err(|error| server::from_mvcc(&error))?;
        let kv = kv.filter(|kv| kv.create_revision == created);
        if self.share.is_safe(&kv.ok_or_else(|| self.expired())?) {
            return Ok(revision);
        }
        // A call on another member has taken the key over, and would delete it when it is abandoned.
        let response = write_as(context, &self.user, contender.reclaim(created)).await?;
        if response.succeeded { Ok(revision_of(&response)) } else { Err(self.expired()) }
    }

    /// Ends the call, and deletes the key if no call has returned it or still waits with it.
    async fn withdraw(&self, deadline: Instant) {
        let Some(claim) = self.share.leave() else {
            return;
        };
        let attempt = || self.delete(&claim, deadline);
        match Box::pin(retry(&self.context, None, attempt)).await {
            Ok(response) => self.audit_withdrawal(&response),
            Err(status) => tracing::debug!(
                lease = format!("{:x}", self.contender.lease),
                error = status.message,
                "the key of an abandoned Lock or Campaign call stays until its lease ends"
            ),
        }
    }

    /// One attempt of [`Acquisition::withdraw`]. `deadline` applies only next to etcd.
    async fn delete(&self, claim: &Claim, deadline: Instant) -> Result<pb::TxnResponse, Status> {
        let context = &self.context;
        let _permit = context.shared.locks.writes.acquire().await;
        // The proposal of a member that is cut off could arrive at any later time.
        context.raft_client.confirm_leader().await?;
        if !self.began_next_to_etcd && context.member.peers.all_voters_run_quorate() {
            return write_as(context, &claim.user, self.contender.withdraw(claim.modified)).await;
        }
        let late = || Status::new(Code::Aborted, "an etcd member may have taken the key over");
        if Instant::now() >= deadline {
            return Err(late());
        }
        let delete = self.contender.withdraw_unless_oldest(claim.created, claim.modified);
        let deleted = write_as(context, &claim.user, delete);
        tokio::time::timeout_at(deadline.into(), deleted).await.map_err(|_| late())?
    }

    /// The line of the call, which has the caller and the same lease, can precede this deletion.
    fn audit_withdrawal(&self, response: &pb::TxnResponse) {
        let Some(log) = &self.context.member.audit else { return };
        let key = std::slice::from_ref(&self.contender.key);
        let subject = audit::subjects::deletion(key).of_lease(self.contender.lease);
        if log.config.policy.selects(&subject) {
            let deleted = Some(requests::is_withdrawn(response).into());
            let outcome = audit::Outcome { deleted, ..at_revision(&response.header) };
            log.add_own("LockAbandoned", &subject, outcome);
        }
    }

    /// Sends a transaction with the client's credentials, unless the call is abandoned.
    async fn write(&self, answer: &Answer, txn: pb::TxnRequest) -> Result<pb::TxnResponse, Status> {
        if answer.is_closed() {
            return Err(api::Error::ContextCanceled.into());
        }
        kv::txn(self.context.clone(), self.credentials.clone(), txn).await
    }

    /// The error for a key that was deleted during the wait. etcd has none for `Campaign`.
    fn expired(&self) -> Status {
        mark!("key of a waiting lock call is deleted");
        let text = match self.contender.value {
            None => "mutex: session is expired",
            Some(_) => "election: session is expired",
        };
        Status::new(Code::Unknown, text)
    }
}

/// Sends a transaction for a user whose token was verified earlier. The applier checks the permissions.
async fn write_as(
    context: &Context,
    user: &str,
    txn: pb::TxnRequest,
) -> Result<pb::TxnResponse, Status> {
    loop {
        let identity = current_identity(context, user);
        let request = pb::InternalRaftRequest {
            header: Some(pb::RequestHeader {
                username: identity.user,
                auth_revision: identity.revision,
                ..Default::default()
            }),
            txn: Some(txn.clone()),
            ..Default::default()
        };
        match context.member.propose(&context.raft_client, request).await {
            Ok(apply::Response::Txn(response)) => return Ok(response),
            Ok(other) => return Err(kv::unexpected("txn", &other)),
            // Users or roles have changed since the proposal.
            Err(api::Error::AuthOldRevision) => {}
            Err(error) => return Err(error.into()),
        }
    }
}

fn current_identity(context: &Context, user: &str) -> Identity {
    match user {
        "" => Identity::default(),
        user => {
            Identity { user: user.to_owned(), revision: context.member.state.get().auth.revision() }
        }
    }
}

fn revision_of(response: &pb::TxnResponse) -> i64 {
    response.header.as_ref().map_or(0, |header| header.revision)
}
