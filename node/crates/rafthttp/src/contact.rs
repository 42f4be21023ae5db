//! Determines whether a peer is active, from attempts that overlap.
//!
//! A request may still be dialling a peer's old address while the peer's streams are open at its
//! new one. Its failure is then no information about the peer's current state. A failure therefore
//! counts from the moment its attempt began, and only if nothing has succeeded since:
//!
//! ```text
//!  POST      |- dialling the old address --------------------| failed: began before the success
//!  stream              |- dial -| open ─────────────────────────────────────▶
//!  peer      inactive           | active
//! ```
//!
//! While a stream of the peer is open, the peer is active, regardless of other failures: the stream
//! of a stopped peer ends with its connection or after the read timeout.
//!
//! A stream that breaks is always an interruption, as in etcd (`streamReader.run`). A peer that has
//! restarted may connect before its old streams break; it then stays active, but counts as active
//! only from the break on.

use std::time::Instant;

/// The state of the connections to one peer.
#[derive(Debug, Default)]
pub(crate) struct Contact {
    active_since: Option<Instant>,
    /// Streams from the peer that are open.
    open_streams: usize,
    /// When a request or a stream last succeeded.
    succeeded: Option<Instant>,
}

impl Contact {
    /// Since when the peer has been active without a break; `None` while it is not.
    pub(crate) fn active_since(&self) -> Option<Instant> {
        self.active_since
    }

    /// Whether a request or a stream has succeeded since `began`.
    pub(crate) fn has_worked_since(&self, began: Instant) -> bool {
        self.open_streams > 0 || self.succeeded.is_some_and(|succeeded| succeeded > began)
    }

    /// A request was answered, or the peer opened a stream to this member. Returns whether this
    /// made the peer active.
    pub(crate) fn succeeded(&mut self, now: Instant) -> bool {
        self.succeeded = Some(now);
        let became_active = self.active_since.is_none();
        self.active_since.get_or_insert(now);
        became_active
    }

    /// A stream from the peer is open. Returns whether this made the peer active.
    pub(crate) fn stream_opened(&mut self, now: Instant) -> bool {
        self.open_streams += 1;
        self.succeeded(now)
    }

    /// A stream from the peer has ended regularly.
    pub(crate) fn stream_closed(&mut self) {
        debug_assert!(self.open_streams > 0, "a stream is closed once");
        self.open_streams = self.open_streams.saturating_sub(1);
    }

    /// A stream from the peer has ended with an error. [`Contact::failed`] follows.
    pub(crate) fn stream_broken(&mut self, now: Instant) {
        self.stream_closed();
        self.active_since = self.active_since.map(|_| now);
    }

    /// An attempt that began at `began` has failed; a stream's attempt begins with the last message
    /// received on it. Returns whether this made the peer inactive.
    pub(crate) fn failed(&mut self, began: Instant) -> bool {
        !self.has_worked_since(began) && self.active_since.take().is_some()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// Moments in milliseconds.
    fn at() -> impl Fn(u64) -> Instant {
        let start = Instant::now();
        move |ms| start + Duration::from_millis(ms)
    }

    #[test]
    fn a_failure_that_began_before_a_success_changes_nothing() {
        let at = at();
        let mut contact = Contact::default();
        assert!(contact.succeeded(at(10)));
        assert!(!contact.failed(at(5)));
        assert_eq!(contact.active_since(), Some(at(10)));
        assert!(contact.failed(at(11)), "one that began later counts");
        assert_eq!(contact.active_since(), None);
        assert!(!contact.failed(at(12)), "it was inactive already");
        assert!(contact.succeeded(at(20)));
        assert_eq!(contact.active_since(), Some(at(20)));
    }

    #[test]
    fn a_broken_stream_is_an_interruption() {
        let at = at();
        let mut contact = Contact::default();
        contact.stream_opened(at(1));
        contact.stream_opened(at(2));
        assert!(!contact.succeeded(at(100)), "the restarted peer connects");
        for broken in [150, 160] {
            contact.stream_broken(at(broken));
            assert!(!contact.failed(at(50)));
            assert_eq!(contact.active_since(), Some(at(broken)));
        }
    }

    #[test]
    fn a_peer_is_active_while_one_of_its_streams_is_open() {
        let at = at();
        let mut contact = Contact::default();
        assert!(contact.stream_opened(at(1)));
        assert!(!contact.stream_opened(at(2)));
        assert!(!contact.failed(at(100)), "a POST fails, both streams work");
        contact.stream_closed();
        assert!(!contact.failed(at(150)), "the other stream works");
        contact.stream_closed();
        assert_eq!(contact.active_since(), Some(at(1)));
        assert!(contact.failed(at(160)));
        assert_eq!(contact.active_since(), None);
    }
}
