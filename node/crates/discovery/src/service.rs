//! The client of the discovery service, which is any running etcd or Quorate cluster.
//!
//! ```text
//!   connect, log in ─▶ read the registry ─▶ register ─▶ read ─▶ all there? ─▶ peers
//!          ▲                                             ▲         │ no
//!          └── pause after an error of the service       └─ watch ─┘
//! ```
//!
//! As in etcd, an unreachable service is not an error: the member repeats its requests until the
//! service responds. The contents of the registry can be an error. Each attempt uses the endpoint
//! that returns the registry first.

use std::fmt;
use std::future::Future;
use std::time::Duration;

use api::Code;
use api::etcdserverpb::watch_request::RequestUnion;
use api::etcdserverpb::{
    PutRequest, PutResponse, RangeRequest, RangeResponse, WatchCreateRequest, WatchRequest,
    WatchResponse,
};
use client::Connection;
pub use client::Security;
use futures::stream::{FuturesUnordered, StreamExt as _};
use tokio::time::{sleep, timeout};

use crate::registry::{self, Keys, Registry};
use crate::{Error, Own, Peer};

/// The pause after the n-th failed attempt in a row is 2^n seconds, with n up to this value, as in
/// etcd: about 4 minutes.
const BACKOFF_EXPONENT_MAX: u32 = 8;

/// The shortest time between two checks of an idle connection, as in grpc-go; shorter values are
/// raised to it. Without it, each waiting member would send a request every two seconds.
const KEEPALIVE_TIME_MIN: Duration = Duration::from_secs(10);

/// The head start of each endpoint before the next one is tried too, as in RFC 8305. An endpoint that
/// accepts connections and does not respond delays the member only by this time.
const HEAD_START: Duration = Duration::from_millis(250);

/// `--discovery-*`
#[derive(Debug, Clone)]
pub struct Config {
    /// `--discovery-endpoints`, each as `host:port`, or as `https://host:port` with TLS
    pub endpoints: Vec<String>,
    /// `--discovery-cacert`, `--discovery-cert`, `--discovery-key` and
    /// `--discovery-insecure-skip-tls-verify`
    pub security: Security,
    /// `--discovery-token`
    pub token: String,
    /// `--discovery-dial-timeout`: for the connection and the login
    pub dial_timeout: Duration,
    /// `--discovery-request-timeout`
    pub request_timeout: Duration,
    /// `--discovery-keepalive-time`: how long this member waits for others before it checks the
    /// connection
    pub keepalive_time: Duration,
    /// `--discovery-keepalive-timeout`: the timeout of that check
    pub keepalive_timeout: Duration,
    /// `--discovery-user` and `--discovery-password`
    pub login: Option<Login>,
}

#[derive(Clone)]
pub struct Login {
    pub user: String,
    pub password: String,
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Login")
            // etcd accepts `user:password` here, also next to a separate password.
            .field("user", &self.user.split(':').next())
            .finish_non_exhaustive()
    }
}

/// Registers this member, and returns the peers of the cluster when all have registered.
///
/// # Errors
/// The token, its registrations or the login are invalid.
pub async fn join(config: &Config, own: Own<'_>) -> Result<Vec<Peer>, Error> {
    let keys = Keys::new(&config.token);
    let id = membership::member_id(own.peer_urls, &config.token, None);
    let member = Registrant {
        config,
        key: keys.member(id),
        value: registry::registration(own.name, own.peer_urls),
        keys,
    };
    let mut progress = Progress::default();
    loop {
        match member.attempt(&mut progress).await {
            Ok(peers) => return Ok(peers),
            Err(Failure::Invalid(error)) => return Err(error),
            Err(Failure::Service(reason)) => {
                progress.failures = (progress.failures + 1).min(BACKOFF_EXPONENT_MAX);
                let pause = Duration::from_secs(1 << progress.failures);
                tracing::warn!(
                    discovery_endpoints = config.endpoints.join(","),
                    backoff = ?pause,
                    "retry connecting to discovery service: {reason}: check that it runs, and correct --discovery-endpoints if they are wrong; this member waits for it, and has written nothing to its disk"
                );
                sleep(pause).await;
            }
        }
    }
}

/// The state that outlives a connection.
#[derive(Debug, Default)]
struct Progress {
    /// Failed attempts in a row.
    failures: u32,
    /// Whether this process has registered.
    registered: bool,
    /// The index of the endpoint after the one that was used last. It is tried first, because an
    /// endpoint may respond to reads and fail later.
    next: usize,
}

enum Failure {
    /// The service does not respond, or rejects a request. It may recover.
    Service(String),
    Invalid(Error),
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        Failure::Invalid(error)
    }
}

impl From<client::Error> for Failure {
    fn from(error: client::Error) -> Failure {
        Failure::Service(error.to_string())
    }
}

/// This member, as it registers.
struct Registrant<'a> {
    config: &'a Config,
    keys: Keys,
    key: String,
    value: String,
}

impl Registrant<'_> {
    /// Does everything over one connection.
    async fn attempt(&self, progress: &mut Progress) -> Result<Vec<Peer>, Failure> {
        let mut connection = self.connect(progress).await?;
        let mut response_timeout = self.config.request_timeout;
        let mut last = None;
        loop {
            let (registry, revision) = self.read(&mut connection, response_timeout).await?;
            progress.failures = 0;
            registry.check_place(&self.key)?;
            match registry.value(&self.key) {
                Some(value) if value == self.value => {}
                Some(other) if progress.registered => {
                    return Err(self.replaced_by(other).into());
                }
                replaced => {
                    self.register(&mut connection, replaced).await?;
                    progress.registered = true;
                    continue;
                }
            }
            progress.registered = true;
            if registry.is_complete() {
                let peers = registry.peers(&self.keys)?;
                tracing::info!(cluster = registry.list(), "discovery joined cluster successfully");
                return Ok(peers);
            }
            if last.as_ref() != Some(&registry) {
                tracing::info!(
                    cluster_size = registry.size(),
                    found_peers = registry.found(),
                    registered = registry.list(),
                    "waiting for peers from discovery service"
                );
                last = Some(registry);
            }
            response_timeout = if self.wait_for_change(&mut connection, revision + 1).await? {
                self.config.request_timeout
            } else {
                self.config.keepalive_timeout
            };
        }
    }

    /// Connects to the first endpoint that serves a read.
    async fn connect(&self, progress: &mut Progress) -> Result<Connection, Failure> {
        let endpoints = &self.config.endpoints;
        let in_order = endpoints.iter().enumerate().cycle().skip(progress.next);
        let attempts = in_order.take(endpoints.len()).zip(0_u32..);
        let mut attempts: FuturesUnordered<_> = attempts
            .map(|((index, endpoint), place)| async move {
                sleep(HEAD_START * place).await;
                (index, self.connect_to(endpoint).await)
            })
            .collect();
        let mut reasons = Vec::new();
        while let Some((index, result)) = attempts.next().await {
            match result {
                Err(Failure::Service(reason)) => reasons.push(reason),
                result => {
                    progress.next = index + 1;
                    return result;
                }
            }
        }
        Err(Failure::Service(reasons.join("; ")))
    }

    async fn connect_to(&self, endpoint: &str) -> Result<Connection, Failure> {
        let config = self.config;
        let connection =
            Connection::open_within(endpoint, &config.security, config.dial_timeout).await?;
        // A learner, or a member without a quorum, accepts the connection too.
        let serves = async {
            let mut connection = self.log_in(connection).await?;
            self.read(&mut connection, config.request_timeout).await?;
            Ok(connection)
        };
        serves.await.map_err(|failure| match failure {
            Failure::Service(reason) => Failure::Service(format!("{endpoint}: {reason}")),
            invalid @ Failure::Invalid(_) => invalid,
        })
    }

    async fn log_in(&self, mut connection: Connection) -> Result<Connection, Failure> {
        /// gRPC's code for a wrong user or password.
        const INVALID_ARGUMENT: u32 = Code::InvalidArgument as u32;
        let Some(login) = &self.config.login else {
            return Ok(connection);
        };
        let response = connection.log_in(&login.user, &login.password);
        let dial_timeout = self.config.dial_timeout;
        let Ok(response) = timeout(dial_timeout, response).await else {
            return Err(Failure::Service(format!(
                "no response to the login within {dial_timeout:?}"
            )));
        };
        match response {
            Ok(Some(token)) => {
                connection.authorize(&token)?;
                Ok(connection)
            }
            Ok(None) => Ok(connection),
            Err(client::Error::Status { code: INVALID_ARGUMENT, text }) => {
                Err(Failure::Invalid(Error::service(
                    &text,
                    &format!(
                        "the service rejects --discovery-user={}: correct the user or --discovery-password",
                        login.user.split(':').next().unwrap_or_default()
                    ),
                )))
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Reads the registry, and the revision of the service.
    async fn read(
        &self,
        connection: &mut Connection,
        limit: Duration,
    ) -> Result<(Registry, i64), Failure> {
        let (key, range_end) = self.range();
        let request = RangeRequest {
            key: key.into(),
            range_end: range_end.into(),
            ..RangeRequest::default()
        };
        let range = connection.unary::<RangeResponse>("/etcdserverpb.KV/Range", &request);
        let response = within(limit, range).await?;
        let revision = response.header.map_or(0, |header| header.revision);
        Ok((Registry::read(&self.keys, &response.kvs)?, revision))
    }

    /// Writes the registration of this member. `replaced` is the former one with the same peer
    /// URLs: of this member with another name, or of another member, which then notices it.
    async fn register(
        &self,
        connection: &mut Connection,
        replaced: Option<&str>,
    ) -> Result<(), Failure> {
        let request = PutRequest {
            key: self.key.clone().into(),
            value: self.value.clone().into(),
            ..PutRequest::default()
        };
        let put = connection.unary::<PutResponse>("/etcdserverpb.KV/Put", &request);
        within(self.config.request_timeout, put).await?;
        tracing::info!(
            member_key = self.key,
            member_info = self.value,
            replaced,
            "register member itself successfully"
        );
        Ok(())
    }

    fn replaced_by(&self, other: &str) -> Error {
        Error::service(
            "found duplicate peer from discovery service",
            &format!(
                "this member has registered {}, and another one has replaced that with {other}: two members cannot have the same peer URLs. Give each its own --initial-advertise-peer-urls",
                self.value
            ),
        )
    }

    /// Waits until a key of this token changes after `revision`. Returns false if nothing has
    /// changed for `--discovery-keepalive-time`; the next request then shows whether the service
    /// still responds.
    async fn wait_for_change(
        &self,
        connection: &mut Connection,
        revision: i64,
    ) -> Result<bool, Failure> {
        let (key, range_end) = self.range();
        let mut watch = connection.exchange("/etcdserverpb.Watch/Watch").await?;
        watch.send(&WatchRequest {
            request_union: Some(RequestUnion::CreateRequest(WatchCreateRequest {
                key: key.into(),
                range_end: range_end.into(),
                start_revision: revision,
                ..WatchCreateRequest::default()
            })),
        })?;
        let change = async {
            loop {
                match watch.next::<WatchResponse>().await? {
                    Some(response) if response.canceled => {
                        let reason = response.cancel_reason;
                        return Err(Failure::Service(format!("watch canceled: {reason}")));
                    }
                    Some(response) if response.events.is_empty() => {}
                    Some(_) => return Ok(true),
                    None => return Err(Failure::Service("the watch ended".to_owned())),
                }
            }
        };
        let time_limit = self.config.keepalive_time.max(KEEPALIVE_TIME_MIN);
        timeout(time_limit, change).await.unwrap_or(Ok(false))
    }

    /// The range of all keys of the token.
    fn range(&self) -> (String, String) {
        let prefix = self.keys.all();
        // The prefix ends with `/`, and `0` is the next character.
        let end = format!("{}0", prefix.trim_end_matches('/'));
        (prefix, end)
    }
}

async fn within<T>(
    limit: Duration,
    call: impl Future<Output = Result<T, client::Error>>,
) -> Result<T, Failure> {
    match timeout(limit, call).await {
        Ok(result) => Ok(result?),
        Err(_) => Err(Failure::Service(format!("no response within {limit:?}"))),
    }
}
