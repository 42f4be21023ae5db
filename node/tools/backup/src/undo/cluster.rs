//! The running cluster. Every call may be repeated, so a member that fails is replaced by the next.

use std::cell::{Cell, RefCell};
use std::ops::{ControlFlow, RangeInclusive};
use std::time::{Duration, Instant};

use ::undo::{Answer, Compacted, History, KeyRange, Live, Page, Scope, Writer};
use anyhow::{Result, anyhow, bail, ensure};
use api::Code;
use api::etcdserverpb as pb;
use api::mvccpb::Event;
use client::{Connection, Error};
use connect::{
    Cause, Defaults, Failure, Link, Replay, ReplayError, Step, Target, Variables, summarize, within,
};
use prost::Message;
use readable::printable;
use replica::wait;

use super::Flags;
use super::interrupt::Interrupt;
use super::room::{Room, Sizes};
use crate::progress::Progress;

const RANGE: &str = "/etcdserverpb.KV/Range";

/// A page of a large range takes etcd seconds.
const DEFAULTS: Defaults = Defaults {
    command_timeout: Duration::from_secs(20),
    ..Defaults::with_timeout(Duration::from_secs(3))
};

/// A call is repeated for this long, which outlasts an election and the restart of a member.
const RETRY_TIME: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_millis(200);

pub(super) struct Cluster<'a> {
    target: Target,
    /// A key that the user may read, if the user may read the scope.
    own_key: KeyRange,
    id: Cell<Option<u64>>,
    link: RefCell<Option<Link>>,
    next_endpoint: Cell<usize>,
    interrupt: &'a Interrupt,
    progress: &'a Progress,
}

/// The cluster while a plan is written.
pub(super) struct Writing<'a> {
    cluster: &'a Cluster<'a>,
    keys: u64,
    room: Option<Room>,
}

/// The result of a call, unless no member gives one.
struct Reply<R> {
    result: Result<R, Error>,
    is_repeated: bool,
}

impl<'a> Cluster<'a> {
    /// Tries each endpoint once.
    pub(super) fn connect(
        flags: &Flags,
        scope: &Scope,
        interrupt: &'a Interrupt,
        progress: &'a Progress,
    ) -> Result<Self> {
        let id = flags.cluster_id.as_deref().map(|id| u64::from_str_radix(id.trim(), 16));
        let id =
            id.transpose().map_err(|_| cli::usage("--cluster-id must be 16 hexadecimal digits"))?;
        let cluster = Self {
            target: flags.connect.resolve(&Variables::of_process(), DEFAULTS)?,
            own_key: KeyRange::key(&scope.bounds().start),
            id: Cell::new(id),
            link: RefCell::new(None),
            next_endpoint: Cell::new(0),
            interrupt,
            progress,
        };
        let mut failures = Vec::new();
        for endpoint in &cluster.target.endpoints {
            let Err(error) = cluster.link() else { return Ok(cluster) };
            let failure = cluster.target.failure(endpoint, &error);
            if failure.cause.is_final() {
                return Err(cluster.explain(&error));
            }
            failures.push(failure);
        }
        bail!("no member with a quorum can be used: {}", summarize(&failures).join("; "))
    }

    /// As in the names of backups.
    pub(super) fn id(&self) -> String {
        format!("{:016x}", self.id.get().unwrap_or_default())
    }

    /// The oldest revision that can be read. No call returns it, so this is a binary search.
    pub(super) fn oldest_revision(&self) -> Result<i64> {
        let mut compacted = 0;
        let mut readable = self.revision()?;
        while readable - compacted > 1 {
            let middle = compacted + (readable - compacted) / 2;
            match self.try_call::<pb::RangeResponse>(RANGE, &self.probe(middle))?.result {
                Ok(_) => readable = middle,
                Err(error) if error.is(&api::Error::Compacted) => compacted = middle,
                Err(error) => return Err(self.explain(&error)),
            }
        }
        Ok(readable)
    }

    pub(super) fn has_lease(&self, id: i64) -> Result<bool> {
        let request = pb::LeaseTimeToLiveRequest { id, keys: false };
        let response: pb::LeaseTimeToLiveResponse =
            self.call("/etcdserverpb.Lease/LeaseTimeToLive", &request)?;
        Ok(response.ttl >= 0 && response.granted_ttl > 0)
    }

    pub(super) fn member_ids(&self) -> Result<Vec<u64>> {
        let response: pb::MemberListResponse =
            self.call("/etcdserverpb.Cluster/MemberList", &pb::MemberListRequest::default())?;
        Ok(response.members.iter().map(|member| member.id).collect())
    }

    /// `None` if the user lacks the permission for the status.
    pub(super) fn sizes(&self) -> Result<Option<Sizes>> {
        Ok(self.status()?.and_then(|status| {
            let used = u64::try_from(status.db_size_in_use).ok()?;
            Some(Sizes { used, file: u64::try_from(status.db_size).ok()? })
        }))
    }

    /// etcd 3.5 has it only among its metrics.
    pub(super) fn quota_bytes(&self) -> Result<Option<u64>> {
        let reported = self.status()?.and_then(|status| u64::try_from(status.db_size_quota).ok());
        Ok(reported.filter(|quota| *quota > 0).or_else(|| self.quota_in_metrics()))
    }

    fn quota_in_metrics(&self) -> Option<u64> {
        let metrics = client::metrics(self.endpoint(), &self.target.security);
        let text = wait(async { tokio::time::timeout(self.target.command_timeout, metrics).await })
            .ok()?
            .ok()?
            .body;
        let value =
            text.lines().find_map(|line| line.strip_prefix("etcd_server_quota_backend_bytes "))?;
        value.trim().parse().ok().filter(|quota: &f64| *quota > 0.0).map(|quota| quota as u64)
    }

    fn status(&self) -> Result<Option<pb::StatusResponse>> {
        let request = pb::StatusRequest::default();
        Ok(self.try_call("/etcdserverpb.Maintenance/Status", &request)?.result.ok())
    }

    /// Reads past events up to a revision.
    pub(super) fn replay(
        &self,
        watch: pb::WatchCreateRequest,
        last: i64,
        receive: impl FnMut(Step) -> ControlFlow<()>,
    ) -> Result<()> {
        let replay = Replay { watch, last, response_bytes_max: usize::MAX };
        match wait(replay.run(&mut self.connection()?, receive)) {
            Err(ReplayError::Call(error)) => Err(self.explain(&error)),
            other => Ok(other?),
        }
    }

    /// A connection for a stream.
    fn connection(&self) -> Result<Connection> {
        // This also replaces a connection that has ended, and a token that has expired.
        self.revision()?;
        let link = self.link().map_err(|error| self.explain(&error))?;
        wait(within(self.target.command_timeout, link.authorized()))
            .map_err(|error| self.explain(&error))
    }

    /// From now on, a signal ends the command between two transactions.
    pub(super) fn writer(&self, keys: u64, room: Option<Room>) -> Writing<'_> {
        self.interrupt.defer();
        Writing { cluster: self, keys, room }
    }

    /// The error of a call, with what to do.
    pub(super) fn explain(&self, error: &Error) -> anyhow::Error {
        if error.is(&api::Error::NoSpace) {
            return anyhow!(
                "the store is full ({error}); raise --quota-backend-bytes or make room, and with etcd run `etcdctl alarm disarm`; a compaction also removes the revisions to undo from, so save a snapshot first"
            );
        }
        let failure = self.failure(error);
        if failure.cause == Cause::PermissionDenied {
            return anyhow!(
                "{}; an undo needs a user who may read and write all selected keys",
                failure.reason()
            );
        }
        failure.into()
    }

    fn failure(&self, error: &Error) -> Failure {
        self.target.failure(self.endpoint(), error)
    }

    /// That of the last connection.
    fn endpoint(&self) -> &str {
        let endpoints = &self.target.endpoints;
        &endpoints[(self.next_endpoint.get() + endpoints.len() - 1) % endpoints.len()]
    }

    fn call<R: Message + Default>(&self, path: &'static str, request: &impl Message) -> Result<R> {
        self.try_call(path, request)?.result.map_err(|error| self.explain(&error))
    }

    fn try_call<R: Message + Default>(
        &self,
        path: &'static str,
        request: &impl Message,
    ) -> Result<Reply<R>> {
        let start = Instant::now();
        let mut is_repeated = false;
        loop {
            let timeout = self.target.command_timeout;
            match self.link().and_then(|link| wait(within(timeout, link.unary(path, request)))) {
                Err(error) if is_transient(&error) => {
                    self.link.take();
                    self.interrupt.check()?;
                    ensure!(
                        start.elapsed() < RETRY_TIME,
                        "no member has answered for {RETRY_TIME:?}: {}",
                        self.failure(&error)
                    );
                }
                result => return Ok(Reply { result, is_repeated }),
            }
            is_repeated = true;
            std::thread::sleep(RETRY_PAUSE);
        }
    }

    /// The open connection, or one to the next endpoint if that has a quorum in the same cluster.
    fn link(&self) -> Result<Link, Error> {
        if let Some(link) = &*self.link.borrow() {
            return Ok(link.clone());
        }
        let endpoint = &self.target.endpoints[self.next_endpoint.get()];
        self.next_endpoint.set((self.next_endpoint.get() + 1) % self.target.endpoints.len());
        let link = wait(self.target.open(endpoint))?;
        let probe = self.probe(0);
        let response: pb::RangeResponse =
            wait(within(self.target.command_timeout, link.unary(RANGE, &probe)))?;
        let found = response.header.map_or(0, |header| header.cluster_id);
        if self.id.get().is_some_and(|id| id != found) {
            return Err(Error::Broken(format!(
                "it is a member of cluster {found:016x}, expected {}",
                self.id()
            )));
        }
        self.id.set(Some(found));
        self.link.replace(Some(link.clone()));
        Ok(link)
    }

    fn probe(&self, revision: i64) -> pb::RangeRequest {
        pb::RangeRequest {
            key: self.own_key.start.clone(),
            count_only: true,
            revision,
            ..pb::RangeRequest::default()
        }
    }
}

impl History for Cluster<'_> {
    fn page(&self, range: &KeyRange, revision: i64, limit: usize) -> Result<Page> {
        let mut request = pb::RangeRequest {
            key: range.start.clone(),
            range_end: range.end.clone(),
            revision,
            limit: limit as i64,
            ..pb::RangeRequest::default()
        };
        loop {
            match self.try_call::<pb::RangeResponse>(RANGE, &request)?.result {
                Ok(response) => return Ok(Page { pairs: response.kvs, has_more: response.more }),
                Err(error) if error.is(&api::Error::Compacted) => {
                    bail!(Compacted(error.to_string()))
                }
                // Large values follow small ones, and the member limits its responses.
                Err(error) if is_too_large(&error) && request.limit > 1 => request.limit /= 2,
                Err(error) => return Err(self.explain(&error)),
            }
        }
    }
}

impl Live for Cluster<'_> {
    fn revision(&self) -> Result<i64> {
        let response: pb::RangeResponse = self.call(RANGE, &self.probe(0))?;
        Ok(response.header.map_or(0, |header| header.revision))
    }

    fn deletions(
        &self,
        range: &KeyRange,
        revisions: RangeInclusive<i64>,
        visit: &mut dyn FnMut(&[u8], i64),
    ) -> Result<()> {
        let watch = pb::WatchCreateRequest {
            key: range.start.clone(),
            range_end: range.end.clone(),
            start_revision: *revisions.start(),
            filters: vec![pb::watch_create_request::FilterType::Noput.into()],
            ..pb::WatchCreateRequest::default()
        };
        self.replay(watch, *revisions.end(), |step| {
            if let Step::Event(Event { kv: Some(pair), .. }) = step
                && revisions.contains(&pair.mod_revision)
            {
                visit(&pair.key, pair.mod_revision);
            }
            ControlFlow::Continue(())
        })
    }
}

impl Writer for Writing<'_> {
    fn transact(&self, request: &pb::TxnRequest) -> Result<Answer> {
        let cluster = self.cluster;
        cluster.interrupt.check()?;
        let puts = request.success.iter().filter_map(|operation| match &operation.request {
            Some(pb::request_op::Request::RequestPut(put)) => Some(put),
            _ => None,
        });
        if let Some(room) = &self.room {
            let bytes: usize = puts.clone().map(Message::encoded_len).sum();
            room.take(cluster, puts.clone().count() as u64, bytes as u64)?;
        }
        // A put with a lease needs the permission for all other keys of that lease.
        let concerns_lease = |error: &Error| {
            Cause::of(error) == Cause::PermissionDenied && puts.clone().any(|put| put.lease != 0)
        };
        let Reply { result, is_repeated } = cluster.try_call("/etcdserverpb.KV/Txn", request)?;
        match result {
            Ok(response) => Ok(Answer::Executed { response, is_repeated }),
            Err(error) if concerns_batch(&error) || concerns_lease(&error) => {
                Ok(Answer::Rejected(printable(&error.to_string())))
            }
            Err(error) => Err(cluster.explain(&error)),
        }
    }

    fn pause(&self, time: Duration) -> Result<()> {
        let Cluster { progress, interrupt, .. } = self.cluster;
        progress.step(format!("waiting {time:?} for the controllers of Kubernetes"));
        let start = Instant::now();
        while let Some(rest) = time.checked_sub(start.elapsed()) {
            interrupt.check()?;
            std::thread::sleep(rest.min(RETRY_PAUSE));
        }
        Ok(())
    }

    fn advance(&self, keys: u64) {
        self.cluster.progress.step("writing");
        self.cluster.progress.advance(keys, self.keys);
    }
}

/// Whether another member, or the same one a moment later, may succeed.
fn is_transient(error: &Error) -> bool {
    let refusals = [
        api::Error::TooManyRequests,
        api::Error::NotSupportedForLearner,
        api::Error::TimeoutLeaderTransfer,
    ];
    error.is_broken() && !Cause::of(error).is_denial() && !is_too_large(error)
        || has_code(error, Code::Unavailable)
        || has_code(error, Code::DeadlineExceeded)
        || refusals.iter().any(|refusal| error.is(refusal))
}

/// Whether a part of the same keys may be accepted.
fn concerns_batch(error: &Error) -> bool {
    let refusals = [
        api::Error::TooManyOps,
        api::Error::RequestTooLarge,
        api::Error::ResponseTooLarge,
        api::Error::LeaseNotFound,
    ];
    refusals.iter().any(|refusal| error.is(refusal))
        || error.to_string().contains("message larger than max")
}

/// Whether the member or this client has refused the size of a response.
fn is_too_large(error: &Error) -> bool {
    has_code(error, Code::ResourceExhausted)
        || error.to_string().contains("the response has more than")
}

fn has_code(error: &Error, wanted: Code) -> bool {
    matches!(error, Error::Status { code, .. } if *code == wanted as u32)
}
