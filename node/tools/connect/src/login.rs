//! The credentials of a command, and the token that its connections share.

use std::fmt;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use client::{Connection, Error};
use parking_lot::Mutex;

use crate::failure::{Cause, Failure, PASSWORD_UNREADABLE};

/// What identifies the user, next to a client certificate.
pub(crate) enum Credentials {
    None,
    /// The readings of `--user`, usually one. The next is tried if a member rejects a reading.
    Users(Vec<User>),
    /// `--auth-jwt-token`
    Token(String),
}

pub(crate) struct User {
    pub(crate) name: String,
    pub(crate) password: Password,
}

pub(crate) enum Password {
    Text(String),
    File(PathBuf),
}

/// The credentials, and the result of the last login.
pub(crate) struct Login {
    pub(crate) credentials: Credentials,
    state: Mutex<State>,
}

enum State {
    /// There was no login yet, or its result is out of date.
    Due,
    /// There is no user, or auth is not enabled.
    NotNeeded,
    Issued {
        token: String,
        at: Instant,
    },
    Failed(Failure),
}

/// Whether an endpoint of [`client::Security::endpoint`] uses TLS.
pub fn has_tls(endpoint: &str) -> bool {
    endpoint.starts_with("https://")
}

impl Login {
    pub(crate) fn new(credentials: Credentials) -> Login {
        let state = match &credentials {
            Credentials::None => State::NotNeeded,
            Credentials::Users(_) => State::Due,
            Credentials::Token(token) => State::Issued { token: token.clone(), at: Instant::now() },
        };
        Login { credentials, state: Mutex::new(state) }
    }

    /// Logs in at a given endpoint, and returns the token; `None` without a user, and if auth is not
    /// enabled.
    pub(crate) async fn log_in(
        &self,
        connection: &Connection,
        endpoint: &str,
    ) -> Result<Option<String>, Error> {
        let Credentials::Users(users) = &self.credentials else {
            return Ok(self.token());
        };
        let mut result = Ok(None);
        for user in users {
            result = user.log_in(connection.clone()).await;
            if !matches!(&result, Err(error) if Cause::of(error) == Cause::LoginRejected) {
                break;
            }
        }
        match &result {
            Ok(None) => *self.state.lock() = State::NotNeeded,
            Ok(Some(token)) => {
                *self.state.lock() = State::Issued { token: token.clone(), at: Instant::now() };
            }
            Err(error) => self.fail(Failure::new(endpoint, error)),
        }
        result
    }

    /// Records a failed login. A token stays: it may still be valid, and a login needs a quorum.
    pub(crate) fn fail(&self, mut failure: Failure) {
        if !failure.cause.is_final() {
            failure.cause = Cause::LoginFailed;
        }
        let mut state = self.state.lock();
        match &*state {
            State::Failed(last) if last.cause.is_final() && !failure.cause.is_final() => {}
            State::Due | State::Failed(_) => *state = State::Failed(failure),
            State::NotNeeded | State::Issued { .. } => {}
        }
    }

    pub(crate) fn failure(&self) -> Option<Failure> {
        match &*self.state.lock() {
            State::Failed(failure) => Some(failure.clone()),
            _ => None,
        }
    }

    pub(crate) fn token(&self) -> Option<String> {
        match &*self.state.lock() {
            State::Issued { token, .. } => Some(token.clone()),
            _ => None,
        }
    }

    pub(crate) fn token_age(&self) -> Option<Duration> {
        match &*self.state.lock() {
            State::Issued { at, .. } => Some(at.elapsed()),
            _ => None,
        }
    }

    pub(crate) fn is_due(&self) -> bool {
        matches!(*self.state.lock(), State::Due)
    }

    pub(crate) fn is_needed(&self) -> bool {
        !matches!(*self.state.lock(), State::NotNeeded)
    }

    /// Whether a new login can help after an error with this cause. If so, that login is due.
    pub(crate) fn expire(&self, cause: Cause) -> bool {
        // A member returns the second if auth was enabled after the login.
        let is_outdated = matches!(cause, Cause::TokenRejected | Cause::UserRequired);
        let can_help = is_outdated && matches!(self.credentials, Credentials::Users(_));
        if can_help {
            *self.state.lock() = State::Due;
        }
        can_help
    }
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Login").finish_non_exhaustive()
    }
}

impl User {
    async fn log_in(&self, mut connection: Connection) -> Result<Option<String>, Error> {
        connection.log_in(&self.name, &self.password.read()?).await
    }
}

impl Password {
    pub(crate) fn read(&self) -> Result<String, Error> {
        match self {
            Password::Text(text) => Ok(text.clone()),
            Password::File(file) => std::fs::read_to_string(file).map_err(|error| {
                Error::Broken(format!("{PASSWORD_UNREADABLE} {}: {error}", file.display()))
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_given_token_is_never_replaced() {
        let login = Login::new(Credentials::Token("t".into()));
        assert!(!login.expire(Cause::TokenRejected));
        assert_eq!(login.token().as_deref(), Some("t"));
    }
}
