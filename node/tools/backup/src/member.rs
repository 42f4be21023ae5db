//! The connection to a member.

use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use api::etcdserverpb::{RangeRequest, RangeResponse, ResponseHeader};
use clap::Args;
use client::{Connection, Security};

use crate::state::State;
use crate::wait;

/// Time for a connection or a small request. Then the next member is tried.
pub(crate) const CALL_TIMEOUT: Duration = Duration::from_secs(3);

/// Time for the next message of a stream that is known to have one.
pub(crate) const STREAM_TIMEOUT: Duration = Duration::from_secs(60);

/// During a long call, the member must answer a small one within this time.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

const RANGE: &str = "/etcdserverpb.KV/Range";

#[derive(Debug, Args)]
#[group(id = "member_flags")]
pub(crate) struct Flags {
    /// Client URLs, separated by commas; the first member that has a quorum is used
    #[arg(long, value_name = "LIST", value_delimiter = ',', required = true)]
    endpoints: Vec<String>,
    /// Use only members of the cluster with this ID: 16 hexadecimal digits
    #[arg(long, value_name = "ID")]
    cluster_id: Option<String>,
    #[command(flatten)]
    tls: cli::TlsFlags,
}

/// The endpoints, in the order in which they are tried.
pub(crate) struct Endpoints<'a> {
    flags: &'a Flags,
    /// The one after the last connection, whose member may be the cause of an error.
    next: usize,
}

#[derive(Clone)]
pub(crate) struct Member {
    pub(crate) connection: Connection,
    pub(crate) endpoint: String,
    pub(crate) cluster_id: String,
}

impl<'a> Endpoints<'a> {
    pub(crate) fn new(flags: &'a Flags) -> Self {
        Self { flags, next: 0 }
    }

    /// Connects to a member that has applied all acknowledged writes.
    pub(crate) fn connect(&mut self) -> Result<Member> {
        let (flags, tls) = (self.flags, self.flags.tls.clone());
        let security = Security::new(tls.cacert, tls.cert, tls.key, tls.insecure_skip_tls_verify)?;
        let mut errors = Vec::new();
        for _ in &flags.endpoints {
            let endpoint = &flags.endpoints[self.next];
            self.next = (self.next + 1) % flags.endpoints.len();
            match Member::open(endpoint, &security, flags.cluster_id.as_deref()) {
                Ok(member) => return Ok(member),
                Err(error) => errors.push(format!("{endpoint}: {error:#}")),
            }
        }
        bail!(
            "no member with a quorum can be reached: {}",
            errors.join("; ")
        )
    }
}

impl Member {
    fn open(endpoint: &str, security: &Security, expected: Option<&str>) -> Result<Self> {
        let endpoint = security.endpoint(endpoint);
        let mut connection = within(CALL_TIMEOUT, Connection::open_with(&endpoint, security))?;
        let cluster_id = format!("{:016x}", linearizable_read(&mut connection)?.cluster_id);
        let expected = expected.unwrap_or(&cluster_id);
        ensure!(
            cluster_id == expected,
            "it is a member of cluster {cluster_id}, expected {expected}"
        );
        Ok(Self {
            connection,
            endpoint,
            cluster_id,
        })
    }

    /// The current revision of the cluster.
    pub(crate) fn revision(&mut self) -> Result<i64> {
        Ok(linearizable_read(&mut self.connection)?.revision)
    }

    /// Reads all keys at a revision that this member has applied; `None` if it is compacted.
    pub(crate) fn state_at(&self, revision: i64) -> Result<Option<State>> {
        let mut connection = self.connection.clone();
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
                    match connection.unary::<RangeResponse>(RANGE, &request).await {
                        Err(client::Error::Status { text, .. }) if text.contains("compacted") => {
                            return Ok(None);
                        }
                        // Large values follow small ones, and the member limits its responses.
                        Err(client::Error::Status { code, .. })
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
    pub(crate) fn while_alive<T>(
        &self,
        timeout: Duration,
        call: impl Future<Output = Result<T, client::Error>>,
    ) -> Result<T> {
        let silence = async {
            let (mut connection, request) = (self.connection.clone(), small_read(true));
            loop {
                tokio::time::sleep(CALL_TIMEOUT).await;
                let probe = connection.unary::<RangeResponse>(RANGE, &request);
                if tokio::time::timeout(PROBE_TIMEOUT, probe).await.is_err() {
                    return client::Error::Broken(format!("{} does not answer", self.endpoint));
                }
            }
        };
        within(timeout, async {
            tokio::select! {
                biased;
                result = call => result,
                error = silence => Err(error),
            }
        })
    }
}

fn small_read(serializable: bool) -> RangeRequest {
    RangeRequest {
        key: "\0".into(),
        count_only: true,
        serializable,
        ..RangeRequest::default()
    }
}

fn linearizable_read(connection: &mut Connection) -> Result<ResponseHeader> {
    let request = small_read(false);
    let call = connection.unary::<RangeResponse>(RANGE, &request);
    within(CALL_TIMEOUT, call)?
        .header
        .context("the response has no header")
}

/// Waits for a call to a member.
pub(crate) fn within<T>(
    timeout: Duration,
    call: impl Future<Output = Result<T, client::Error>>,
) -> Result<T> {
    let result = wait(tokio::time::timeout(timeout, call));
    Ok(result.map_err(|_| anyhow!("no response within {timeout:?}"))??)
}
