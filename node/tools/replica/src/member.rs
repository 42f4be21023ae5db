//! The connection to a member.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::path::Path;
use std::sync::OnceLock;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use api::etcdserverpb::{
    RangeRequest, RangeResponse, ResponseHeader, SnapshotRequest, SnapshotResponse,
};
use clap::Args;
use client::{Connection, Error};
use connect::{Defaults, Failure, Link, Target, Variables, summarize};
use jiff::Timestamp;
use prost::Message;

use crate::snapshot_file::{SnapshotFile, Written};
use crate::state::State;
use crate::wait;

/// Default time for a connection or a small request. Then the next member is tried.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(3);

/// Time for the next message of a stream that is known to have one.
pub const STREAM_TIMEOUT: Duration = Duration::from_secs(60);

/// During a long call, the member must answer a small one within this time, unless
/// `--keepalive-timeout` sets another.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

/// The least time for a login, which computes a hash and passes through the raft log.
const LOGIN_TIMEOUT_MIN: Duration = Duration::from_secs(10);

/// An older token is replaced before the next stream, which is not repeated like a call. By default,
/// tokens last five minutes.
const TOKEN_AGE_MAX: Duration = Duration::from_secs(60);

const RANGE: &str = "/etcdserverpb.KV/Range";

/// How a command reaches a cluster. It uses the first member that has a quorum.
#[derive(Debug, Args)]
#[group(id = "member_flags")]
pub struct Flags {
    /// Use only members of the cluster with this ID: 16 hexadecimal digits
    #[arg(long, value_name = "ID")]
    cluster_id: Option<String>,
    #[command(flatten)]
    connect: connect::Flags,
    /// Kept, so that a password is prompted for only once.
    #[arg(skip)]
    target: OnceLock<Target>,
}

/// The endpoints, in the order in which they are tried.
pub struct Endpoints<'a> {
    flags: &'a Flags,
    /// The one after the last connection, whose member may be the cause of an error.
    next: usize,
}

/// A member that had a quorum when the connection was opened.
#[derive(Clone)]
pub struct Member {
    link: Link,
    target: Target,
    pub endpoint: String,
    pub id: u64,
    pub cluster_id: String,
}

impl Flags {
    /// The flags, completed with etcdctl's variables.
    ///
    /// # Errors
    /// A [`clap::Error`] for invalid flags; another one for a file, which a later call reads again.
    pub fn target(&self) -> Result<&Target> {
        if let Some(target) = self.target.get() {
            return Ok(target);
        }
        let defaults = Defaults { has_endpoint: false, ..Defaults::with_timeout(CALL_TIMEOUT) };
        let target = self.connect.resolve(&Variables::of_process(), defaults)?;
        Ok(self.target.get_or_init(|| target))
    }
}

impl<'a> Endpoints<'a> {
    /// Begins with the first endpoint.
    pub fn new(flags: &'a Flags) -> Self {
        Self { flags, next: 0 }
    }

    /// Connects to a member that has applied all acknowledged writes.
    pub fn connect(&mut self) -> Result<Member> {
        self.open(self.flags.cluster_id.as_deref())
    }

    /// Like [`Endpoints::connect`], but skips the members of other clusters.
    pub fn connect_to(&mut self, cluster_id: &str) -> Result<Member> {
        self.open(Some(cluster_id))
    }

    fn open(&mut self, cluster_id: Option<&str>) -> Result<Member> {
        let target = self.flags.target()?;
        let mut failures = Vec::new();
        for _ in &target.endpoints {
            let endpoint = &target.endpoints[self.next];
            self.next = (self.next + 1) % target.endpoints.len();
            let opened = Member::open(endpoint, target, cluster_id);
            let failure = match wait(opened) {
                Ok(member) => return Ok(member),
                Err(error) => Failure::new(endpoint, &error),
            };
            if failure.cause.is_final() {
                bail!("access is denied: {failure}");
            }
            failures.push(failure);
        }
        let errors = summarize(&failures).join("; ");
        if failures.iter().any(|failure| failure.cause.is_denial()) {
            bail!("access is denied: {errors}");
        }
        bail!("no member with a quorum can be reached: {errors}")
    }
}

impl Member {
    async fn open(endpoint: &str, target: &Target, expected: Option<&str>) -> Result<Self, Error> {
        let mut member = Self {
            link: target.open(endpoint).await?,
            target: target.clone(),
            endpoint: endpoint.to_owned(),
            id: 0,
            cluster_id: String::new(),
        };
        member.log_in().await?;
        let header = member.linearizable_read().await?;
        let found = format!("{:016x}", header.cluster_id);
        if let Some(expected) = expected.filter(|expected| *expected != found) {
            let text = format!("it is a member of cluster {found}, expected {expected}");
            return Err(Error::Broken(text));
        }
        member.id = header.member_id;
        member.cluster_id = found;
        Ok(member)
    }

    /// The connection for a stream or for many calls, with a recent token. This may block for a login.
    pub fn connection(&self) -> Result<Connection> {
        let age = self.target.token_age();
        if age.is_some_and(|age| age > TOKEN_AGE_MAX) {
            // The old token may still be valid. If it is not, the next call fails.
            let _ = wait(self.log_in());
        }
        within(self.login_timeout(), self.link.authorized())
    }

    /// A unary call, which is repeated after a new login if the token has expired.
    pub async fn unary<R: Message + Default>(
        &self,
        path: &'static str,
        request: &impl Message,
    ) -> Result<R, Error> {
        self.link.unary(path, request).await
    }

    /// Connects to each other voter among the endpoints, when the iterator reaches it. It has applied
    /// the writes that were acknowledged before. A learner rejects the read that ensures this.
    pub fn other_voters(&self) -> impl Iterator<Item = Member> {
        // The address of a load balancer leads to a member that has its own endpoint too.
        let mut seen = BTreeSet::from([self.id]);
        let open = |endpoint: &String| {
            wait(Member::open(endpoint, &self.target, Some(&self.cluster_id))).ok()
        };
        let others = self.target.endpoints.iter().filter(|endpoint| **endpoint != self.endpoint);
        others.filter_map(open).filter(move |other| seen.insert(other.id))
    }

    /// The current revision of the cluster.
    pub fn revision(&self) -> Result<i64> {
        Ok(wait(self.linearizable_read())?.revision)
    }

    /// Writes the database of a snapshot to a file, and returns when it was taken. `advance` gets
    /// the bytes that have arrived, and all bytes.
    pub fn save_snapshot(
        &self,
        file: &Path,
        mut advance: impl FnMut(u64, u64),
    ) -> Result<(Timestamp, Written)> {
        let full = || {
            let directory = file.parent().unwrap_or(file).display();
            format!(
                "cannot write to the directory {directory}, which needs the size of the database"
            )
        };
        let mut connection = self.connection()?;
        let call = connection.exchange("/etcdserverpb.Maintenance/Snapshot");
        let mut stream = within(self.target.command_timeout, call)?;
        stream.send_last(&SnapshotRequest::default())?;
        let mut output = SnapshotFile::create(file)?;
        let mut done = 0;
        let mut time = None;
        while let Some(message) =
            self.while_alive(STREAM_TIMEOUT, stream.next::<SnapshotResponse>())?
        {
            time.get_or_insert_with(Timestamp::now);
            output.write_all(&message.blob).with_context(full)?;
            done += message.blob.len() as u64;
            advance(done, done.saturating_add(message.remaining_bytes));
        }
        output.flush().with_context(full)?;
        let time = time.context("the member sent no snapshot")?;
        Ok((time, output.finish()?))
    }

    /// Reads all keys at a revision that this member has applied; `None` if it is compacted.
    pub fn state_at(&self, revision: i64) -> Result<Option<State>> {
        State::read(|key, limit| {
            let mut request = RangeRequest {
                key,
                range_end: "\0".into(),
                limit,
                revision,
                serializable: true,
                ..RangeRequest::default()
            };
            let call = async {
                loop {
                    match self.unary::<RangeResponse>(RANGE, &request).await {
                        Err(Error::Status { text, .. }) if text.contains("compacted") => {
                            return Ok(None);
                        }
                        // Large values follow small ones, and the member limits its responses.
                        Err(Error::Status { code, .. })
                            if code == api::Code::ResourceExhausted as u32 && request.limit > 1 =>
                        {
                            request.limit /= 2;
                        }
                        result => return result.map(|response| Some(response.kvs)),
                    }
                }
            };
            self.while_alive(STREAM_TIMEOUT, call)
        })
    }

    /// Waits for a call that may take long, but not for a member that has stopped to answer.
    pub fn while_alive<T>(
        &self,
        timeout: Duration,
        call: impl Future<Output = Result<T, Error>>,
    ) -> Result<T> {
        let silence = async {
            let pause = self.target.keepalive_time.unwrap_or(CALL_TIMEOUT);
            let limit = self.target.keepalive_timeout.unwrap_or(PROBE_TIMEOUT);
            // A denial is an answer too.
            let mut connection = self.link.with(None)?;
            let request = small_read(true);
            loop {
                tokio::time::sleep(pause).await;
                let probe = connection.unary::<RangeResponse>(RANGE, &request);
                if tokio::time::timeout(limit, probe).await.is_err() {
                    return Err(Error::Broken(format!("{} does not answer", self.endpoint)));
                }
            }
        };
        let call = async {
            tokio::select! {
                biased;
                result = call => result,
                error = silence => error,
            }
        };
        wait(connect::within(timeout, call)).map_err(|error| {
            let failure = Failure::new(&self.endpoint, &error);
            if failure.cause.is_denial() { failure.into() } else { error.into() }
        })
    }

    async fn log_in(&self) -> Result<(), Error> {
        let token = connect::within(self.login_timeout(), self.link.log_in());
        token.await.map(drop)
    }

    fn login_timeout(&self) -> Duration {
        self.target.command_timeout.max(LOGIN_TIMEOUT_MIN)
    }

    async fn linearizable_read(&self) -> Result<ResponseHeader, Error> {
        let request = small_read(false);
        let call = self.unary::<RangeResponse>(RANGE, &request);
        let response = connect::within(self.target.command_timeout, call).await?;
        let missing = || Error::Broken("the response has no header".to_owned());
        response.header.ok_or_else(missing)
    }
}

fn small_read(serializable: bool) -> RangeRequest {
    RangeRequest { key: "\0".into(), count_only: true, serializable, ..RangeRequest::default() }
}

/// Waits for a call to a member.
pub fn within<T>(timeout: Duration, call: impl Future<Output = Result<T, Error>>) -> Result<T> {
    Ok(wait(connect::within(timeout, call))?)
}
