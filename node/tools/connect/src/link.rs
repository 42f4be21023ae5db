//! A connection to one member, with the user's login.

use std::sync::Arc;

use client::{Connection, Error};
use prost::Message;

use crate::failure::{Cause, Failure, TOKEN_WITHHELD};
use crate::login::Credentials;
use crate::target::{Target, within};

/// A connection that logs in when it is needed. Clones share it. The caller limits the time of each
/// method.
#[derive(Debug, Clone)]
pub struct Link {
    pub(crate) endpoint: String,
    /// Without a token.
    pub(crate) connection: Connection,
    pub(crate) target: Arc<Target>,
    /// Whether this connection may carry the token.
    pub(crate) is_trusted: bool,
}

impl Link {
    /// A unary call. If the token is out of date, it is repeated once after a new login; a member
    /// checks the token before it executes a call.
    ///
    /// # Errors
    /// The login or the call fails.
    pub async fn unary<R: Message + Default>(
        &self,
        path: &'static str,
        request: &impl Message,
    ) -> Result<R, Error> {
        match self.authorized().await?.unary(path, request).await {
            Err(error) if self.renews_after(&error) => {}
            Err(error) if self.lacks_token(&error) => {
                return Err(Error::Broken(TOKEN_WITHHELD.to_owned()));
            }
            result => return result,
        }
        self.authorized().await?.unary(path, request).await
    }

    /// Whether a new login can help after this error. If so, [`Link::authorized`] makes it.
    pub fn renews_after(&self, error: &Error) -> bool {
        self.is_trusted && self.target.login.expire(Cause::of(error))
    }

    /// The connection with the current token, after a login if there is none.
    ///
    /// # Errors
    /// The login fails.
    pub async fn authorized(&self) -> Result<Connection, Error> {
        match self.token() {
            None if self.is_trusted && self.target.login.is_needed() => {
                self.with(self.log_in().await?.as_deref())
            }
            token => self.with(token.as_deref()),
        }
    }

    /// The connection with the current token, if there is one. It works without a quorum.
    ///
    /// # Errors
    /// The token is not valid in a header.
    pub fn without_login(&self) -> Result<Connection, Error> {
        self.with(self.token().as_deref())
    }

    /// The connection with this token.
    ///
    /// # Errors
    /// The token is not valid in a header.
    pub fn with(&self, token: Option<&str>) -> Result<Connection, Error> {
        let mut connection = self.connection.clone();
        if let Some(token) = token {
            connection.authorize(token)?;
        }
        Ok(connection)
    }

    /// Logs in, also if there is a token, and returns the new one; `None` without a user, and if auth
    /// is not enabled.
    ///
    /// # Errors
    /// The member rejects the user, or has no quorum.
    pub async fn log_in(&self) -> Result<Option<String>, Error> {
        let login = &self.target.login;
        if self.target.is_given(&self.endpoint) {
            return login.log_in(&self.connection, &self.endpoint).await;
        }
        if !self.is_trusted || !matches!(login.credentials, Credentials::Users(_)) {
            return Ok(self.token());
        }
        // Boxed, so that the future of every call stays small.
        Box::pin(self.log_in_at_given()).await
    }

    /// The password never goes to an endpoint that only a member list names.
    async fn log_in_at_given(&self) -> Result<Option<String>, Error> {
        let target = &self.target;
        let mut result = Ok(None);
        for endpoint in &target.endpoints {
            let log_in = async {
                let link = target.open(endpoint).await?;
                within(target.command_timeout, target.login.log_in(&link.connection, endpoint))
                    .await
            };
            result = log_in.await;
            let Err(error) = &result else { break };
            target.login.fail(Failure::new(endpoint, error));
            if Cause::of(error).is_final() {
                break;
            }
        }
        result
    }

    fn token(&self) -> Option<String> {
        self.target.login.token().filter(|_| self.is_trusted)
    }

    fn lacks_token(&self, error: &Error) -> bool {
        !self.is_trusted && self.target.has_credentials() && Cause::of(error) == Cause::UserRequired
    }
}
