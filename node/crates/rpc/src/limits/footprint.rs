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
use metrics::{Computed, Registry};

use crate::limits::{Limit, LimitCounts};
use crate::status::Status;

/// An open connection: its task, its socket and its tables.
pub const CONNECTION_BYTES: usize = 8 * 1024;

/// TLS adds this to a connection: its keys, and a buffer for one record.
pub const TLS_BYTES: usize = 24 * 1024;

/// HTTP/1 adds this to a connection: its buffers, and its one call.
pub const HTTP1_BYTES: usize = 32 * 1024;

/// A call of HTTP/2, or its small response until the client has received it.
pub const CALL_BYTES: usize = 5 * 1024;

/// A stream adds this for its task and its queues; so do the larger handlers of other services than KV.
pub const STREAMING_BYTES: usize = 6 * 1024;

/// A call of HTTP/2 that is not gRPC adds this, whether it streams or not.
pub const HTTP_CALL_BYTES: usize = 14 * 1024;

/// Headers up to this size are part of the cost of a call.
const USUAL_HEADERS_BYTES: usize = 1024;

/// Parsed headers take up to this many times their size in HTTP/2.
const HEADER_COPIES: usize = 3;

/// A connection with more than this share of the limit is heavy.
pub const HEAVY_SHARE: usize = 64;

/// A connection with at most this much may always start a call, so that no client is locked out.
pub const GUARANTEED_BYTES: usize = 64 * 1024;

/// The memory of all connections of a member, and its limit.
#[derive(Debug)]
pub(crate) struct Footprints {
    bytes: AtomicUsize,
    bytes_max: usize,
    limits: Arc<LimitCounts>,
}

/// The memory of one connection with its calls.
#[derive(Debug)]
pub(crate) struct Footprint {
    all: Arc<Footprints>,
    bytes: AtomicUsize,
    is_evicted: AtomicBool,
}

/// A part of a [`Footprint`], until this value is dropped.
#[derive(Debug)]
pub(crate) struct Charge {
    footprint: Arc<Footprint>,
    bytes: usize,
}

/// What headers of this size add to a call.
pub(crate) fn headers_bytes(size: usize) -> usize {
    HEADER_COPIES * size.saturating_sub(USUAL_HEADERS_BYTES)
}

impl Footprints {
    /// `limits` counts the calls that are rejected.
    pub(crate) fn new(bytes_max: usize, limits: Arc<LimitCounts>) -> Self {
        Self { bytes: AtomicUsize::new(0), bytes_max, limits }
    }

    /// Whether buffers must not stay larger than they need to be.
    pub(crate) fn is_tight(&self) -> bool {
        self.is_above(8)
    }

    /// Whether new connections must wait. Further calls of open ones do not lead up to this, so there
    /// is room for a newcomer.
    pub(crate) fn is_full(&self) -> bool {
        self.bytes() > self.bytes_max / 32 * 31
    }

    /// The bytes above the limit.
    pub(crate) fn excess_bytes(&self) -> usize {
        self.bytes().saturating_sub(self.bytes_max)
    }

    /// Declares the metrics.
    pub(crate) fn declare_metrics(self: &Arc<Self>, registry: &mut Registry) {
        Computed::of(self)
            .gauge(
                "quorate_client_connection_bytes",
                "Memory of client connections and their calls, with buffers and headers.",
                |footprints| footprints.bytes(),
            )
            .gauge(
                "quorate_client_connection_bytes_max",
                "The limit of quorate_client_connection_bytes, a quarter of the memory that the process may use.",
                |footprints| footprints.bytes_max,
            )
            .register(registry);
    }

    fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    fn is_above(&self, sixteenths: usize) -> bool {
        self.bytes() > self.bytes_max / 16 * sixteenths
    }
}

impl Footprint {
    /// The footprint of a new connection, as a part of `all`.
    pub(crate) fn new(all: Arc<Footprints>) -> Self {
        Self { all, bytes: AtomicUsize::new(0), is_evicted: AtomicBool::new(false) }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Whether it has more than every connection may have.
    pub(crate) fn exceeds_guarantee(&self) -> bool {
        self.bytes() > GUARANTEED_BYTES
    }

    /// Whether it has much more than its share.
    fn is_heavy(&self) -> bool {
        self.bytes() > GUARANTEED_BYTES.max(self.all.bytes_max / HEAVY_SHARE)
    }

    /// Decides whether the connection may start another call.
    ///
    /// # Errors
    /// `Unavailable`, after which clients try again, also at another member.
    pub(crate) fn admit_call(&self) -> Result<(), Status> {
        let own = self.bytes();
        if !self.all.is_above(14)
            || own <= GUARANTEED_BYTES
            || !self.is_heavy() && !self.all.is_above(15)
        {
            return Ok(());
        }
        self.all.limits.count(Limit::Calls);
        let all = self.all.bytes();
        let max = self.all.bytes_max;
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

    /// See [`Footprints::is_tight`].
    pub(crate) fn is_tight(&self) -> bool {
        self.footprint.all.is_tight()
    }

    /// Counts `bytes` in total.
    pub(crate) fn resize(&mut self, bytes: usize) {
        // Wraps around for a decrease, as the additions do.
        let change = bytes.wrapping_sub(self.bytes);
        self.footprint.bytes.fetch_add(change, Ordering::Relaxed);
        self.footprint.all.bytes.fetch_add(change, Ordering::Relaxed);
        self.bytes = bytes;
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.resize(0);
    }
}
