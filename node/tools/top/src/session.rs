//! Calls to a cluster with the user's credentials, each with a time limit.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Result, anyhow};
use api::etcdserverpb as pb;
use clap::Args;
use client::{Connection, Error, Security};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use prost::Message;

/// A member that takes longer to accept a connection counts as down.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// If a member has not returned the member list after this time, the next one is asked too. Other calls
/// may be expensive, and go to one member at a time, first to the one that has answered last.
const NEXT_MEMBER_AFTER: Duration = Duration::from_secs(1);

const MEMBER_LIST: &str = "/etcdserverpb.Cluster/MemberList";

/// Limit for endpoints from member lists, which are data from the network.
const ENDPOINTS_MAX: usize = 64;

/// The flags with which a command reaches a cluster.
#[derive(Debug, Args)]
pub struct ConnectFlags {
    /// Client endpoints, host:port or https://host:port, separated by commas; the members that they
    /// list are queried too [default: 127.0.0.1:2379]
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    endpoints: Vec<String>,
    /// The user, if auth is enabled; without a password here it is ETCDCTL_PASSWORD
    #[arg(long, value_name = "NAME[:PASSWORD]")]
    pub user: Option<String>,
    #[command(flatten)]
    tls: cli::TlsFlags,
}

/// The endpoints of a cluster, the connections to them, and the login. Clones share them.
#[derive(Clone)]
pub struct Session {
    pub security: Security,
    given: Vec<String>,
    login: Option<pb::AuthenticateRequest>,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    listed: Vec<String>,
    cluster_id: Option<u64>,
    connections: BTreeMap<String, Connection>,
    token: Option<String>,
    /// The endpoint that has answered last.
    preferred: Option<String>,
}

impl Session {
    /// Connects to nothing yet.
    ///
    /// # Errors
    /// A file of TLS is invalid, or the password is missing.
    pub fn new(flags: &ConnectFlags) -> Result<Self> {
        let tls = flags.tls.clone();
        let security = Security::new(tls.cacert, tls.cert, tls.key, tls.insecure_skip_tls_verify)?;
        let mut given = cli::items(&flags.endpoints);
        if given.is_empty() {
            given.push(explain::ENDPOINT_DEFAULT.to_owned());
        }
        let user = flags.user.as_deref().filter(|user| !user.is_empty());
        Ok(Self {
            given: given.iter().map(|it| security.endpoint(it)).collect(),
            security,
            login: user.map(login).transpose()?,
            state: Arc::default(),
        })
    }

    /// The given endpoints, then those of the last member list.
    pub fn endpoints(&self) -> Vec<String> {
        let mut all = self.given.clone();
        for listed in &self.state().listed {
            if !all.contains(listed) {
                all.push(listed.clone());
            }
        }
        all
    }

    /// The token of the last login.
    pub fn token(&self) -> Option<String> {
        self.state().token.clone()
    }

    /// Reads the member list, so that the session still works when the given endpoints are down.
    ///
    /// # Errors
    /// No endpoint returns it.
    pub async fn discover(&self) -> Result<()> {
        let request = pb::MemberListRequest::default();
        let (_, list): (_, pb::MemberListResponse) = self.call_any(MEMBER_LIST, &request).await?;
        self.state().listed = self.listed(&list);
        self.state().cluster_id = list.header.map(|header| header.cluster_id);
        let known = self.endpoints();
        self.state().connections.retain(|it, _| known.contains(it));
        Ok(())
    }

    /// An endpoint of each member. If the user has asked for TLS, no credential is sent without it.
    fn listed(&self, list: &pb::MemberListResponse) -> Vec<String> {
        let has_tls = |endpoint: &String| endpoint.starts_with("https://");
        let needs_tls = self.given.iter().any(has_tls);
        let endpoint = |member: &pb::Member| {
            let mut all = member
                .client_urls
                .iter()
                .map(|url| self.security.endpoint(url));
            all.find(|endpoint| !needs_tls || has_tls(endpoint))
        };
        list.members
            .iter()
            .filter_map(endpoint)
            .take(ENDPOINTS_MAX)
            .collect()
    }

    /// Calls the first endpoint that answers, and returns it too.
    ///
    /// # Errors
    /// The first one, if all fail.
    pub async fn call_any<R: Message + Default>(
        &self,
        path: &'static str,
        request: &impl Message,
    ) -> Result<(String, R)> {
        let (mut endpoints, mut first) = (self.endpoints(), None);
        let preferred = self.state().preferred.clone();
        endpoints.sort_by_key(|endpoint| Some(endpoint) != preferred.as_ref());
        let mut calls = FuturesUnordered::new();
        let mut unasked = endpoints
            .into_iter()
            .map(|endpoint| async move { (self.call(&endpoint, path, request).await, endpoint) });
        // Other members would answer the same, and a wrong password would cost each a hash.
        let is_final = |error: &Error| {
            let text = error.to_string();
            text.contains("authentication failed") || text.contains("permission denied")
        };
        loop {
            if calls.is_empty() || path == MEMBER_LIST {
                calls.extend(unasked.next());
            }
            match tokio::time::timeout(NEXT_MEMBER_AFTER, calls.next()).await {
                Ok(Some((Ok(response), endpoint))) => {
                    self.state().preferred = Some(endpoint.clone());
                    return Ok((endpoint, response));
                }
                Ok(Some((Err(error), at))) if is_final(&error) => {
                    return Err(anyhow!(describe(&at, &error)));
                }
                Ok(Some((Err(error), at))) => first = first.or(Some(describe(&at, &error))),
                Ok(None) => return Err(anyhow!(first.unwrap_or_default())),
                Err(_) => {}
            }
        }
    }

    /// A unary call. It is repeated once if the connection or the token was too old.
    ///
    /// # Errors
    /// The call fails or takes too long.
    pub async fn call<R: Message + Default>(
        &self,
        endpoint: &str,
        path: &'static str,
        request: &impl Message,
    ) -> Result<R, Error> {
        let once = || async { self.connect(endpoint).await?.unary(path, request).await };
        let call = async {
            match once().await {
                Err(Error::Broken(_)) if self.disconnect(endpoint) => once().await,
                Err(Error::Status { text, .. })
                    if self.login.is_some()
                        && ["auth token", "auth store is old", "user name is empty"]
                            .iter()
                            .any(|part| text.contains(part)) =>
                {
                    self.state().token = None;
                    once().await
                }
                result => result,
            }
        };
        let result = tokio::time::timeout(CALL_TIMEOUT, call).await;
        result.unwrap_or_else(|_| {
            self.disconnect(endpoint);
            Err(Error::Broken(format!("no answer within {CALL_TIMEOUT:?}")))
        })
    }

    /// A connection on which the user is logged in. The caller limits the time.
    ///
    /// # Errors
    /// The member is down, or rejects the password.
    pub async fn connect(&self, endpoint: &str) -> Result<Connection, Error> {
        let open = self.state().connections.get(endpoint).cloned();
        let is_new = open.is_none();
        let plain = match open {
            Some(connection) => connection,
            None => Connection::open_within(endpoint, &self.security, CONNECT_TIMEOUT).await?,
        };
        let mut connection = plain.clone();
        if let (Some(login), None) = (&self.login, self.token()) {
            let path = "/etcdserverpb.Auth/Authenticate";
            match connection
                .unary::<pb::AuthenticateResponse>(path, login)
                .await
            {
                Ok(response) => self.state().token = Some(response.token),
                Err(Error::Status { text, .. }) if text.contains("is not enabled") => {}
                Err(error) => return Err(error),
            }
        }
        if let Some(token) = self.token() {
            connection.authorize(&token)?;
        }
        if is_new {
            self.check_cluster(endpoint, &mut connection).await?;
            self.state().connections.insert(endpoint.to_owned(), plain);
        }
        Ok(connection)
    }

    /// Behind a tunnel, the address that a member advertises may be that of another cluster.
    async fn check_cluster(
        &self,
        endpoint: &str,
        connection: &mut Connection,
    ) -> Result<(), Error> {
        let expected = self.state().cluster_id;
        let Some(expected) = expected.filter(|_| !self.given.iter().any(|it| it == endpoint))
        else {
            return Ok(());
        };
        let request = pb::MemberListRequest::default();
        let list: pb::MemberListResponse = connection.unary(MEMBER_LIST, &request).await?;
        match list.header.unwrap_or_default().cluster_id {
            seen if seen == expected => Ok(()),
            seen => Err(Error::Broken(format!(
                "a member advertises {endpoint}, but that is cluster {seen:x}, expected {expected:x}; name each member in --endpoints"
            ))),
        }
    }

    /// Returns whether there was a connection.
    fn disconnect(&self, endpoint: &str) -> bool {
        self.state().connections.remove(endpoint).is_some()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// An error with its endpoint and the next step, safe for a terminal.
pub(crate) fn describe(endpoint: &str, error: &Error) -> String {
    let text = error.to_string();
    let is_denied = [
        "permission denied",
        "user name is empty",
        "authentication failed",
    ];
    usage::text::printable(&match error {
        _ if is_denied.iter().any(|part| text.contains(part)) => {
            format!("{endpoint}: {text}; set --user or --cert to a user with the role root")
        }
        Error::Broken(_) if text.contains("broken pipe") => {
            format!("{text}; if {endpoint} uses TLS, set --cacert, and --cert with --key")
        }
        Error::Broken(_) if text.contains(endpoint) => text,
        _ => format!("{endpoint}: {text}"),
    })
}

fn login(user: &str) -> Result<pb::AuthenticateRequest> {
    let (name, password) = match user.split_once(':') {
        Some((name, password)) => (name, password.to_owned()),
        None => (
            user,
            std::env::var("ETCDCTL_PASSWORD").map_err(|_| {
                cli::usage("--user has no password; set ETCDCTL_PASSWORD, or write NAME:PASSWORD")
            })?,
        ),
    };
    Ok(pb::AuthenticateRequest {
        name: name.to_owned(),
        password,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn after_an_endpoint_with_tls_none_without_it_is_used() {
        let member = |urls: &[&str]| pb::Member {
            client_urls: urls.iter().map(|url| (*url).to_owned()).collect(),
            ..Default::default()
        };
        let list = pb::MemberListResponse {
            members: vec![
                member(&["http://a:1"]),
                member(&["http://b:1", "https://b:2"]),
            ],
            ..Default::default()
        };
        let listed = |given: &str| {
            let session = Session {
                security: Security::default(),
                given: vec![given.to_owned()],
                login: None,
                state: Arc::default(),
            };
            session.listed(&list)
        };
        assert_eq!(listed("a:1"), ["a:1", "b:1"]);
        assert_eq!(listed("https://b:2"), ["https://b:2"]);
    }
}
