//! Leases: keys with a time to live.
//!
//! Keys are attached to a lease. If no client renews the lease in time, the leader proposes to
//! revoke it, which deletes the keys. Grant, attach and revoke are replicated through the log and
//! have the same result on all members. Time is not replicated: only the lessor of the leader, the
//! *primary*, lets leases expire; on the other members they never do. A new leader extends every
//! lease by its TTL plus an election timeout, and spreads the expiries if too many would fall into
//! the same second.
//!
//! ```text
//!   applier ──── grant, move_keys, revoke, checkpoint ─────────► Lessor ──► bucket `lease`
//!   serving ──── renew, time_to_live, leases ──────────────────►   │
//!   leader's timer ── expired, due_checkpoints ◄───────────────────┘
//! ```
//!
//! Renewal is the hot path. It happens only on the leader, without the log, and takes a read lock
//! and one atomic store. It does not change the queue of expiries: each lease has one entry there,
//! which is moved to the new expiry when the old one is reached.
//!
//! Not in this crate: the clock (the time is an argument, in nanoseconds since a start that is the
//! same for all calls), values and revisions of keys, the network. The caller proposes the revoke
//! of an expired lease.
#![forbid(unsafe_code)]

mod keys;
mod lessor;

use std::fmt;
use std::time::Duration;

pub use lessor::{KeyMove, LeaseKeys, Lessor, Renewal, Revoked, TimeToLive, Wait, WaitEnd};

/// The largest TTL that a client may request, in seconds. It is etcd's limit: in nanoseconds, it
/// still fits into a signed 64-bit integer.
pub const TTL_SECONDS_MAX: i64 = 9_000_000_000;

/// Maximum number of leases that are revoked per second. A revoke is a log entry, and more of them
/// would displace other writes. Beyond the limit, expired leases wait for the next check.
pub const REVOKES_PER_SECOND: usize = 1000;

/// How often the primary checks for expired leases. TTLs are in seconds, so half a second is
/// precise enough.
pub const EXPIRY_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Maximum number of leases that one check returns: the share of [`REVOKES_PER_SECOND`] in its
/// interval.
pub const EXPIRED_PER_CHECK: usize = REVOKES_PER_SECOND / 2;

/// Maximum number of concurrent revokes by the leader (etcd `maxPendingRevokes`).
pub const REVOKES_IN_FLIGHT_MAX: usize = 16;

/// An expired lease that still exists after this time is returned again, because its revoke was
/// lost.
pub const EXPIRED_RETRY_INTERVAL: Duration = Duration::from_secs(3);

/// Maximum number of checkpoints in one log entry; more are split.
pub const CHECKPOINTS_PER_ENTRY_MAX: usize = 1000;

/// The ID of a lease. Zero means no lease; negative IDs are allowed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LeaseId(pub i64);

impl LeaseId {
    pub const NONE: LeaseId = LeaseId(0);

    #[must_use]
    pub fn is_none(self) -> bool {
        self == LeaseId::NONE
    }
}

/// Formatted like in etcd: 16 hexadecimal digits.
impl fmt::Display for LeaseId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// Configuration of a lessor.
#[derive(Clone, Debug)]
pub struct Config {
    /// Shorter TTLs are raised to this, in seconds; see [`ttl_seconds_min`].
    pub ttl_seconds_min: i64,
    /// How often the remaining time of long leases is checkpointed; `None` for never (etcd's
    /// feature gate `LeaseCheckpoint`, disabled by default).
    pub checkpoint_interval: Option<Duration>,
}

/// The minimum TTL for an election timeout, in whole seconds: one and a half times as long, because
/// a lease must survive an election.
#[must_use]
pub fn ttl_seconds_min(heartbeat: Duration, election_ticks: u32) -> i64 {
    let nanos = heartbeat.as_nanos() * (u128::from(election_ticks) * 3 / 2);
    i64::try_from(nanos.div_ceil(1_000_000_000)).unwrap_or(TTL_SECONDS_MAX)
}

/// Errors of the lessor. The texts are those of etcd; clients see some of them unchanged.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The lease does not exist; also returned for a grant with ID zero.
    #[error("lease not found")]
    NotFound,
    /// A lease with this ID already exists.
    #[error("lease already exists")]
    Exists,
    #[error("too large lease TTL")]
    TtlTooLarge,
    /// This lessor is not primary.
    #[error("not a primary lessor")]
    NotPrimary,
    /// A record in the bucket `lease` cannot be decoded.
    #[error("lease record under key {key:02x?} is damaged: {reason}")]
    Damaged {
        key: Vec<u8>,
        /// The message of the decoder.
        reason: String,
    },
    #[error("cannot read the database: {0}")]
    Backend(String),
}
