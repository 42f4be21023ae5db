//! A cluster as a command reaches it, and the opening of connections.

use std::sync::Arc;
use std::time::Duration;

use api::etcdserverpb as pb;
use client::{Connection, Error, Security};
use parking_lot::Mutex;

use crate::failure::{Cause, Failure, TLS_ALERT, TLS_EXPECTED, TLS_NOT_SERVED};
use crate::link::Link;
use crate::login::{Credentials, Login, has_tls};
use crate::trust::{Evidence, Trust};

/// The endpoints, the TLS settings, the login and the timeouts. Clones share the login.
#[derive(Debug, Clone)]
pub struct Target {
    /// At least one, in the form of [`Security::endpoint`]. Only they receive the password.
    pub endpoints: Vec<String>,
    pub security: Security,
    pub dial_timeout: Duration,
    pub command_timeout: Duration,
    /// `None` for the command's own default.
    pub keepalive_time: Option<Duration>,
    pub keepalive_timeout: Option<Duration>,
    pub(crate) login: Arc<Login>,
    pub(crate) trust: Arc<Mutex<Trust>>,
}

impl Target {
    /// The same settings and login for an endpoint that is as good as a given one, such as a port that
    /// the command has forwarded itself.
    #[must_use]
    pub fn at(&self, endpoint: &str) -> Target {
        Target { endpoints: vec![endpoint.to_owned()], ..self.clone() }
    }

    /// Connects to an endpoint of [`Security::endpoint`] within the dial timeout, without a login.
    ///
    /// # Errors
    /// The member does not answer, or the TLS settings do not match.
    pub async fn open(&self, endpoint: &str) -> Result<Link, Error> {
        let opened = Connection::open_within(endpoint, &self.security, self.dial_timeout).await;
        self.link(endpoint, opened).await
    }

    /// As [`Target::open`], with [`Connection::open_as_go_client`].
    ///
    /// # Errors
    /// The same.
    pub async fn open_as_go_client(&self, endpoint: &str) -> Result<Link, Error> {
        let opened = Connection::open_as_go_client(endpoint, &self.security, self.dial_timeout);
        self.link(endpoint, opened.await).await
    }

    /// The failure of a call that had the current token, if there is one. If the member misses a user
    /// although one was given, the failure has the reason why there was no token.
    pub fn failure(&self, endpoint: &str, error: &Error) -> Failure {
        let mut failure = Failure::new(endpoint, error);
        if failure.cause == Cause::UserRequired {
            if let Some(login) = self.login.failure() {
                failure.cause = login.cause;
                failure.seen = login.seen;
            } else if self.token_age().is_some() && !self.sends_token_to(endpoint) {
                failure.cause = Cause::TokenWithheld;
            }
        }
        failure
    }

    /// Whether a user or a token is given.
    pub fn has_credentials(&self) -> bool {
        !matches!(self.login.credentials, Credentials::None)
    }

    /// Whether the password begins or ends with a line break or other white space, as an editor or
    /// `echo` adds it.
    pub fn has_padded_password(&self) -> bool {
        let Credentials::Users(users) = &self.login.credentials else {
            return false;
        };
        let mut passwords = users.iter().filter_map(|user| user.password.read().ok());
        passwords.any(|password| password.trim() != password || password.starts_with('\u{feff}'))
    }

    /// Whether there is a token that this endpoint may receive.
    pub fn sends_token_to(&self, endpoint: &str) -> bool {
        self.token_age().is_some() && self.trusts(endpoint)
    }

    /// Records the member list that an endpoint has returned. From then on, the endpoints at which these
    /// members are found receive the token.
    pub fn add_members(&self, source: &str, members: &[pb::Member]) {
        if self.trusts(source) {
            self.trust.lock().add_members(source, members);
        }
    }

    /// As [`Target::add_members`], for a member that runs on this machine.
    pub fn add_local_member(&self, id: u64) {
        self.trust.lock().add_local_member(id);
    }

    /// The time since the token was issued or given; `None` without a token.
    pub fn token_age(&self) -> Option<Duration> {
        self.login.token_age()
    }

    /// Why there is no token, if a login was tried.
    pub fn login_failure(&self) -> Option<Failure> {
        self.login.failure()
    }

    /// Whether a new login can help after an error with this cause. If so, the token is dropped.
    pub fn expire_token(&self, cause: Cause) -> bool {
        self.login.expire(cause)
    }

    pub(crate) fn is_given(&self, endpoint: &str) -> bool {
        self.endpoints.iter().any(|given| given == endpoint)
    }

    fn trusts(&self, endpoint: &str) -> bool {
        self.is_given(endpoint) || self.trust.lock().was_proved(endpoint)
    }

    /// Whether a new connection to the endpoint may carry the token. The request for the proof has none.
    async fn prove(&self, endpoint: &str) -> Result<bool, Error> {
        if self.is_given(endpoint) || self.trust.lock().has_recent_proof(endpoint) {
            return Ok(true);
        }
        let lacks_tls = !has_tls(endpoint) && self.endpoints.iter().any(|given| has_tls(given));
        if lacks_tls || !self.login.is_needed() {
            return Ok(false);
        }
        let metrics = async { Ok(client::metrics(endpoint, &self.security).await.ok()) };
        let page = within(self.command_timeout, metrics).await?;
        let evidence = match page.and_then(|page| Evidence::of_metrics(&page.body)) {
            Some(member) => member,
            // With `--listen-client-http-urls`, the port for gRPC has no pages.
            None if has_tls(endpoint) && self.security.verifies_servers() => Evidence::Certificate,
            None => Evidence::None,
        };
        Ok(self.trust.lock().judge(endpoint, evidence))
    }

    async fn link(&self, endpoint: &str, opened: Result<Connection, Error>) -> Result<Link, Error> {
        let error = match opened {
            Ok(connection) => {
                let is_trusted = self.prove(endpoint).await?;
                return Ok(Link {
                    endpoint: endpoint.to_owned(),
                    connection,
                    target: Arc::new(self.clone()),
                    is_trusted,
                });
            }
            Err(error) if Cause::of(&error) == Cause::Other => error,
            Err(error) => return Err(error),
        };
        match tokio::time::timeout(self.dial_timeout, self.mismatch(endpoint)).await {
            Ok(Some(reason)) => {
                Err(Error::Broken(format!("cannot connect to {endpoint}: {reason}")))
            }
            Ok(None) | Err(_) => Err(error),
        }
    }

    /// Finds out whether TLS is the reason of a connection that was only closed. These probes send
    /// no password and no token.
    async fn mismatch(&self, endpoint: &str) -> Option<String> {
        let is_alert = |error: &std::io::Error| error.to_string().contains(TLS_ALERT);
        if !has_tls(endpoint) {
            let trusting = Security::new(None, None, None, true).ok()?;
            let handshake = trusting.connect_http1(&format!("https://{endpoint}")).await;
            let serves_tls = handshake.as_ref().err().is_none_or(is_alert);
            return serves_tls.then(|| TLS_EXPECTED.to_owned());
        }
        // With TLS 1.3, the alert about a client certificate follows the handshake. HTTP/2 hides it.
        let error = match self.security.connect_http1(endpoint).await {
            Ok(mut socket) => {
                let read = tokio::io::AsyncReadExt::read_u8(&mut socket).await;
                return read.err().filter(is_alert).map(|alert| alert.to_string());
            }
            Err(error) => error,
        };
        if is_alert(&error) {
            return Some(error.to_string());
        }
        let plain = endpoint.trim_start_matches("https://");
        let opened = Connection::open_within(plain, &self.security, self.dial_timeout).await;
        opened.ok().map(|_| TLS_NOT_SERVED.to_owned())
    }
}

/// Limits the time of a call.
///
/// # Errors
/// That of the call, or one with [`Cause::Timeout`].
pub async fn within<T>(
    limit: Duration,
    call: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    let late = |_| Error::Broken(format!("no answer within {limit:?}"));
    tokio::time::timeout(limit, call).await.map_err(late)?
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;
    use crate::{Defaults, Flags, Variables};

    #[test]
    fn after_an_endpoint_with_tls_only_a_given_one_gets_the_token_without_it() {
        let flags = Flags {
            endpoints: vec!["https://a:1".to_owned(), "http://b:1".to_owned()],
            auth_jwt_token: Some("t".to_owned()),
            ..Flags::default()
        };
        let target = flags.resolve(&Variables::default(), Defaults::with_timeout(Duration::MAX));
        let target = target.unwrap();
        assert_eq!(target.prove("b:1").now_or_never(), Some(Ok(true)));
        assert_eq!(target.prove("c:1").now_or_never(), Some(Ok(false)));
    }
}
