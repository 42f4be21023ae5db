//! The login as root, for a cluster in which the operator has no certificate of a user.
//!
//! A login costs a member 50 ms of CPU time and an entry in the log, so it takes place only when a
//! member has denied a request. Members share a token, but each keeps the one that it has accepted:
//! during the restarts for a new key of `spec.auth.jwt`, no token is valid on all.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use http::HeaderValue;
use parking_lot::Mutex;

/// After a login that has failed, so that a wrong password causes little load.
const PAUSE: Duration = Duration::from_secs(3);

/// It has no `Debug`, so that no password is logged.
#[derive(Default)]
pub(crate) struct Login {
    state: Mutex<State>,
    /// Held during a login, so that concurrent requests cause only one.
    pub(super) renewal: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct State {
    /// In the order in which they are tried.
    passwords: Vec<String>,
    /// Client URLs of members that may be voters. A learner accepts no login.
    urls: Vec<String>,
    /// The last token, and its password.
    accepted: Option<(HeaderValue, String)>,
    /// By URL, the token that the member has accepted last.
    valid: HashMap<String, HeaderValue>,
    /// When and why the last login has failed.
    failure: Option<(Instant, String)>,
}

impl Login {
    pub(crate) fn set_passwords(&self, passwords: Vec<String>) {
        self.state.lock().passwords = passwords;
    }

    /// Adds a password that the store is about to get.
    pub(crate) fn expect_password(&self, password: &str) {
        let passwords = &mut self.state.lock().passwords;
        if !passwords.iter().any(|known| known == password) {
            passwords.insert(0, password.to_owned());
        }
    }

    pub(crate) fn set_urls(&self, urls: Vec<String>) {
        let mut state = self.state.lock();
        state.valid.retain(|url, _| urls.contains(url));
        state.urls = urls;
    }

    /// The token for a member: its own, or else that of the last login.
    pub(crate) fn token(&self, url: &str) -> Option<HeaderValue> {
        let state = self.state.lock();
        state.valid.get(url).or(state.accepted.as_ref().map(|(token, _)| token)).cloned()
    }

    /// Keeps the token that a member has accepted; `None` after a denial.
    pub(super) fn set_valid(&self, url: &str, token: Option<HeaderValue>) {
        let valid = &mut self.state.lock().valid;
        match token {
            Some(token) => valid.insert(url.to_owned(), token),
            None => valid.remove(url),
        };
    }

    /// The password of the last login that has succeeded.
    pub(crate) fn accepted_password(&self) -> Option<String> {
        Some(self.state.lock().accepted.as_ref()?.1.clone())
    }

    /// Why the last login has failed.
    pub(crate) fn failure(&self) -> Option<String> {
        Some(self.state.lock().failure.as_ref()?.1.clone())
    }

    /// The URLs, `first` before the others, and the passwords; `None` during the pause.
    pub(super) fn attempts(&self, first: &str) -> Option<(Vec<String>, Vec<String>)> {
        let state = self.state.lock();
        if state.failure.iter().any(|(at, _)| at.elapsed() < PAUSE) {
            return None;
        }
        // The password goes only to known members.
        let mut urls = state.urls.clone();
        urls.sort_by_key(|url| url != first);
        Some((urls, state.passwords.clone()))
    }

    pub(super) fn record(&self, result: Result<(HeaderValue, String), String>) {
        let mut state = self.state.lock();
        match result {
            Ok(accepted) => {
                state.accepted = Some(accepted);
                state.failure = None;
            }
            Err(why) => state.failure = Some((Instant::now(), why)),
        }
    }
}
