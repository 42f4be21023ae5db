//! A connection to one member, with the user's login.

use std::sync::Arc;

use client::{Connection, Error};
use prost::Message;

use crate::failure::Cause;
use crate::login::Login;

/// A connection that logs in when it is needed. Clones share it. The caller limits the time of each
/// method.
#[derive(Debug, Clone)]
pub struct Link {
    pub(crate) endpoint: String,
    /// Without a token.
    pub(crate) connection: Connection,
    pub(crate) login: Arc<Login>,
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
            result => return result,
        }
        self.authorized().await?.unary(path, request).await
    }

    /// Whether a new login can help after this error. If so, [`Link::authorized`] makes it.
    pub fn renews_after(&self, error: &Error) -> bool {
        self.login.expire(Cause::of(error))
    }

    /// The connection with the current token, after a login if there is none.
    ///
    /// # Errors
    /// The login fails.
    pub async fn authorized(&self) -> Result<Connection, Error> {
        match self.login.token(&self.endpoint) {
            None if self.login.is_needed() => self.with(self.log_in().await?.as_deref()),
            token => self.with(token.as_deref()),
        }
    }

    /// The connection with the current token, if there is one. It works without a quorum.
    ///
    /// # Errors
    /// The token is not valid in a header.
    pub fn without_login(&self) -> Result<Connection, Error> {
        self.with(self.login.token(&self.endpoint).as_deref())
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
        self.login.log_in(&self.connection, &self.endpoint).await
    }
}
