//! Responses that clients have not received yet, the oldest first.
//!
//! A client that never reads its responses would hold their memory for as long as it stays
//! connected, and with enough of them no other client would get a large response. So when clients
//! hold too much (see the module `memory`), the connections with the oldest responses are closed.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;

use crate::limits::backlog::Backlog;
use crate::limits::connections::Activity;

/// A client has at least this time to receive a response, however much memory others need. Within it
/// a client with 10 MB/s receives 300 MB.
pub const RECEIPT_MIN: Duration = Duration::from_secs(30);

/// The unread responses of all clients of a member.
#[derive(Debug, Default)]
pub(crate) struct Unread {
    closed_connections: AtomicU64,
    waiting: Mutex<Waiting>,
}

#[derive(Debug, Default)]
struct Waiting {
    next: u64,
    responses: BTreeMap<u64, (Instant, Recipient)>,
}

/// The connection of a response. A stream may queue messages before it is known.
#[derive(Debug, Clone, Default)]
pub(crate) struct Recipient(Arc<OnceLock<Weak<Activity>>>);

impl Recipient {
    pub(crate) fn of(connection: &Arc<Activity>) -> Self {
        Self::from(&Arc::downgrade(connection))
    }

    pub(crate) fn set(&self, connection: &Arc<Activity>) {
        self.set_weak(&Arc::downgrade(connection));
    }

    pub(crate) fn set_weak(&self, connection: &Weak<Activity>) {
        let _ = self.0.set(connection.clone());
    }

    /// The backlog of the connection, if that is known and open.
    pub(crate) fn backlog(&self) -> Option<Arc<Backlog>> {
        Some(self.0.get()?.upgrade()?.backlog.clone())
    }
}

impl From<&Weak<Activity>> for Recipient {
    fn from(connection: &Weak<Activity>) -> Self {
        Self(Arc::new(connection.clone().into()))
    }
}

impl Unread {
    /// Returns the same bytes, which count as unread until the last reference to them is dropped.
    pub(crate) fn until_received(self: &Arc<Self>, response: Bytes, recipient: Recipient) -> Bytes {
        struct Listed {
            response: Bytes,
            number: u64,
            list: Arc<Unread>,
        }
        impl AsRef<[u8]> for Listed {
            fn as_ref(&self) -> &[u8] {
                &self.response
            }
        }
        impl Drop for Listed {
            fn drop(&mut self) {
                self.list.waiting.lock().responses.remove(&self.number);
            }
        }
        let mut waiting = self.waiting.lock();
        let number = waiting.next;
        waiting.next += 1;
        let entry = (Instant::now(), recipient);
        waiting.responses.insert(number, entry);
        drop(waiting);
        Bytes::from_owner(Listed { response, number, list: self.clone() })
    }

    /// Closes the connections that have not received a response for too long.
    pub(crate) fn close_connections(&self) {
        self.close_older_than(RECEIPT_MIN);
    }

    fn close_older_than(&self, age: Duration) {
        let mut old: Vec<Weak<Activity>> = Vec::new();
        let mut waiting = self.waiting.lock();
        // Removed, because every waiting stream calls this, and each would visit the responses of all.
        while let Some(oldest) = waiting.responses.first_entry() {
            if oldest.get().0.elapsed() < age {
                break;
            }
            let (_, recipient) = oldest.remove();
            old.extend(recipient.0.get().cloned());
        }
        drop(waiting);
        let connections = old.iter().filter_map(Weak::upgrade);
        let closed = connections.filter(|connection| connection.close()).count();
        if closed > 0 {
            self.closed_connections.fetch_add(closed as u64, Ordering::Relaxed);
            tracing::warn!(
                connections = closed,
                "closing client connections that do not receive their responses, because clients hold too much memory"
            );
        }
    }

    /// The connections that were closed because they did not receive their responses.
    pub(crate) fn closed_connections(&self) -> u64 {
        self.closed_connections.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::footprint::Footprints;

    #[test]
    fn only_connections_with_old_unread_responses_are_closed() {
        let list = Arc::new(Unread::default());
        let footprints = Arc::new(Footprints::new(usize::MAX, Arc::default()));
        let reads = Arc::new(Activity::new(footprints.clone()));
        let waits = Arc::new(Activity::new(footprints));
        let received = list.until_received(Bytes::from_static(b"1"), Recipient::of(&reads));
        let unread = list.until_received(Bytes::from_static(b"2"), Recipient::of(&waits));
        assert_eq!(&unread[..], b"2");
        drop(received);
        assert_eq!(list.waiting.lock().responses.len(), 1);
        list.close_older_than(Duration::from_secs(3600));
        assert!(!waits.is_closing());
        list.close_older_than(Duration::ZERO);
        assert!(waits.is_closing() && !reads.is_closing());
        assert!(list.waiting.lock().responses.is_empty(), "visited only once");
        drop(unread);
    }
}
