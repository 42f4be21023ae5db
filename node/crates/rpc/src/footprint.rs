//! The memory of connections and calls themselves: their state, their buffers and their headers.
//!
//! A client needs no login to cause it, and it lasts as long as the client wants. So it has a limit
//! of its own, and cannot take the memory of requests and responses (the module `memory`).
//!
//! | share of the limit in use | effect |
//! |---|---|
//! | 1/2 | buffers are freed as soon as they are empty |
//! | 7/8 | a heavy connection starts no more calls |
//! | 15/16 | only the first few calls of a connection start |
//! | 31/32 | new connections wait until idle ones, or else the heaviest, are closed |
//! | all | the heaviest connection is closed (`connections::evict`) |

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use api::Code;
use bytes::Bytes;
use metrics::Text;

use crate::limits::Limit;
use crate::status::Status;

/// An open connection: its task, its socket and its tables.
pub(crate) const CONNECTION_BYTES: usize = 8 * 1024;

/// TLS adds this to a connection: its keys, and a buffer for one record.
pub(crate) const TLS_BYTES: usize = 24 * 1024;

/// HTTP/1 adds this to a connection: its buffers, and its one call.
pub(crate) const HTTP1_BYTES: usize = 32 * 1024;

/// A call of HTTP/2, or its small response until the client has received it.
pub(crate) const CALL_BYTES: usize = 5 * 1024;

/// A stream adds this for its task and its queues; so do the larger handlers of other services than KV.
pub(crate) const STREAMING_BYTES: usize = 6 * 1024;

/// A call of HTTP/2 that is not gRPC adds this, whether it streams or not.
pub(crate) const HTTP_CALL_BYTES: usize = 14 * 1024;

/// Headers up to this size are part of the cost of a call.
const USUAL_HEADERS_BYTES: usize = 1024;

/// Parsed headers take up to this many times their size in HTTP/2.
const HEADER_COPIES: usize = 3;

/// A connection with more than this share of the limit is heavy.
const HEAVY_SHARE: usize = 64;

/// A connection with at most this much may always start a call, so that no client is locked out.
const GUARANTEED_BYTES: usize = 64 * 1024;

static BYTES: AtomicUsize = AtomicUsize::new(0);
/// A limit that is never reached, until [`set_bytes_max`] is called.
static BYTES_MAX: AtomicUsize = AtomicUsize::new(usize::MAX);

/// The memory of one connection with its calls.
#[derive(Debug, Default)]
pub(crate) struct Footprint {
    bytes: AtomicUsize,
    is_evicted: AtomicBool,
}

/// A part of a [`Footprint`], until this value is dropped.
#[derive(Debug)]
pub(crate) struct Charge {
    footprint: Arc<Footprint>,
    bytes: usize,
}

/// Sets the limit for all connections together.
pub(crate) fn set_bytes_max(bytes: usize) {
    BYTES_MAX.store(bytes, Ordering::Relaxed);
}

/// Whether buffers must not stay larger than they need to be.
pub(crate) fn is_tight() -> bool {
    is_above(8)
}

/// Whether new connections must wait. Further calls of open ones do not lead up to this, so there is
/// room for a newcomer.
pub(crate) fn is_full() -> bool {
    BYTES.load(Ordering::Relaxed) > bytes_max() / 32 * 31
}

/// The bytes above the limit.
pub(crate) fn excess_bytes() -> usize {
    BYTES.load(Ordering::Relaxed).saturating_sub(bytes_max())
}

/// What headers of this size add to a call.
pub(crate) fn headers_bytes(size: usize) -> usize {
    HEADER_COPIES * size.saturating_sub(USUAL_HEADERS_BYTES)
}

fn bytes_max() -> usize {
    BYTES_MAX.load(Ordering::Relaxed)
}

fn is_above(sixteenths: usize) -> bool {
    BYTES.load(Ordering::Relaxed) > bytes_max() / 16 * sixteenths
}

impl Footprint {
    pub(crate) fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Whether it has more than every connection may have.
    pub(crate) fn exceeds_guarantee(&self) -> bool {
        self.bytes() > GUARANTEED_BYTES
    }

    /// Whether it has much more than its share.
    fn is_heavy(&self) -> bool {
        self.bytes() > GUARANTEED_BYTES.max(bytes_max() / HEAVY_SHARE)
    }

    /// Decides whether the connection may start another call.
    ///
    /// # Errors
    /// `Unavailable`, after which clients try again, also at another member.
    pub(crate) fn admit_call(&self) -> Result<(), Status> {
        let own = self.bytes();
        if !is_above(14) || own <= GUARANTEED_BYTES || !self.is_heavy() && !is_above(15) {
            return Ok(());
        }
        Limit::Calls.count();
        let all = BYTES.load(Ordering::Relaxed);
        let max = bytes_max();
        let text = format!(
            "quorate: connections and calls use {all} of at most {max} bytes, {own} of them for this connection: end unused streams, or give the member more memory"
        );
        Err(Status::new(Code::Unavailable, text))
    }

    /// Counts `bytes`, whatever the limit.
    pub(crate) fn charge(self: &Arc<Self>, bytes: usize) -> Charge {
        let mut charge = Charge { footprint: self.clone(), bytes: 0 };
        charge.resize(bytes);
        charge
    }

    /// Returns the same bytes, which are counted until the last reference to them is dropped.
    pub(crate) fn attach_to(self: &Arc<Self>, bytes: Bytes) -> Bytes {
        struct Attached {
            bytes: Bytes,
            _charge: Charge,
        }
        impl AsRef<[u8]> for Attached {
            fn as_ref(&self) -> &[u8] {
                &self.bytes
            }
        }
        Bytes::from_owner(Attached { _charge: self.charge(bytes.len()), bytes })
    }

    /// Marks the connection as one that must end without a grace period.
    pub(crate) fn evict(&self) {
        self.is_evicted.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_evicted(&self) -> bool {
        self.is_evicted.load(Ordering::Relaxed)
    }
}

impl Charge {
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn footprint(&self) -> &Footprint {
        &self.footprint
    }

    /// Counts `bytes` in total.
    pub(crate) fn resize(&mut self, bytes: usize) {
        // Wraps around for a decrease, as the additions do.
        let change = bytes.wrapping_sub(self.bytes);
        self.footprint.bytes.fetch_add(change, Ordering::Relaxed);
        BYTES.fetch_add(change, Ordering::Relaxed);
        self.bytes = bytes;
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.resize(0);
    }
}

/// Writes the metrics.
pub(crate) fn write(text: &mut Text) {
    text.gauge(
        "quorate_client_connection_bytes",
        "Memory of client connections and their calls, with buffers and headers.",
        BYTES.load(Ordering::Relaxed),
    );
    text.gauge(
        "quorate_client_connection_bytes_max",
        "The limit of quorate_client_connection_bytes, a quarter of the memory that the process may use.",
        bytes_max(),
    );
}
