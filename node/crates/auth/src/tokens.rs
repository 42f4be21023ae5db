//! Simple tokens: random texts that stand for a user, in the memory of this member.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;

/// A token consists of this many random letters, a dot, and the index of the log entry before its login.
/// A member with JSON Web Tokens sends no letters; the result must not be accepted, because it could
/// be guessed.
const LETTERS: usize = 16;

/// How often expired tokens are removed. Expired tokens are not accepted before that either.
const SWEEP_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(crate) struct Tokens(Mutex<Known>);

#[derive(Default)]
struct Known {
    tokens: HashMap<String, Token>,
    swept: Duration,
}

struct Token {
    user: String,
    expiry: Duration,
}

impl Tokens {
    /// Creates the token for the login in the log entry after `index`.
    pub(crate) fn create(
        &self,
        letters: &str,
        index: u64,
        user: &str,
        ttl: Duration,
        now: Duration,
    ) -> String {
        let text = format!("{letters}.{index}");
        if letters.len() < LETTERS {
            return text;
        }
        let mut known = self.0.lock();
        if now >= known.swept + SWEEP_INTERVAL {
            known.swept = now;
            known.tokens.retain(|_, token| token.expiry > now);
        }
        let token = Token { user: user.to_owned(), expiry: now + ttl };
        known.tokens.insert(text.clone(), token);
        text
    }

    /// Returns the user of a token, and extends the token's lifetime.
    pub(crate) fn user(&self, token: &str, ttl: Duration, now: Duration) -> Option<String> {
        let mut known = self.0.lock();
        let token = known.tokens.get_mut(token)?;
        if token.expiry <= now {
            return None;
        }
        token.expiry = now + ttl;
        Some(token.user.clone())
    }

    pub(crate) fn remove_user(&self, user: &str) {
        self.retain_users(|name| name != user);
    }

    pub(crate) fn retain_users(&self, keep: impl Fn(&str) -> bool) {
        self.0.lock().tokens.retain(|_, token| keep(&token.user));
    }

    pub(crate) fn clear(&self) {
        self.0.lock().tokens.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TTL: Duration = Duration::from_secs(300);
    const LETTERS: &str = "abcdefghijklmnop";

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn a_token_expires_after_its_last_use() {
        let tokens = Tokens::default();
        let token = tokens.create(LETTERS, 7, "alice", TTL, at(0));
        assert_eq!(token, "abcdefghijklmnop.7");
        assert_eq!(tokens.user(&token, TTL, at(299)), Some("alice".to_owned()));
        assert_eq!(tokens.user(&token, TTL, at(598)), Some("alice".to_owned()));
        assert_eq!(tokens.user(&token, TTL, at(898)), None);
        tokens.create(LETTERS, 8, "bob", TTL, at(899));
        assert_eq!(tokens.0.lock().tokens.len(), 1, "the expired token is removed");
    }

    #[test]
    fn a_token_without_random_letters_is_not_accepted() {
        let tokens = Tokens::default();
        let token = tokens.create("", 7, "root", TTL, at(0));
        assert_eq!(tokens.user(&token, TTL, at(0)), None);
    }
}
