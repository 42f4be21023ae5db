//! Responses that a stopping member completes.
//!
//! A call has not ended when its response is queued: the client may need seconds to receive a large
//! one. A stream without an end, such as a watch, is different. Its client resumes it at another
//! member, so the member does not wait for a client that is behind.

use std::sync::Arc;

use bytes::Bytes;

use crate::limits::connections::Activity;

/// A finite response that is being sent. It counts as a call of its connection until it is dropped.
pub(crate) struct Delivery(Arc<Activity>);

impl Delivery {
    /// Begins a response on this connection.
    pub(crate) fn on(connection: Arc<Activity>) -> Self {
        Self(connection)
    }

    /// Returns the same bytes. The delivery lasts until the last reference to them is dropped.
    pub(crate) fn attach_to(self, response: Bytes) -> Bytes {
        struct Attached {
            response: Bytes,
            _delivery: Delivery,
        }
        impl AsRef<[u8]> for Attached {
            fn as_ref(&self) -> &[u8] {
                &self.response
            }
        }
        Bytes::from_owner(Attached { response, _delivery: self })
    }
}

impl Drop for Delivery {
    fn drop(&mut self) {
        self.0.note_written();
    }
}
