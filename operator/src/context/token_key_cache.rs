//! What the operator keeps of the key of `spec.auth.jwt` between two reconciles.

use std::collections::HashMap;
use std::time::Instant;

/// The digests stay in memory: one of a weak key for HS256 would let its reader guess the key.
#[derive(Default, Clone)]
pub(crate) struct TokenKeyCache {
    /// When, and for which generation of the spec, the Secret was read.
    pub read: Option<(Instant, Option<i64>)>,
    /// Its resource version; `None` if it lacks the key.
    pub version: Option<String>,
    /// The digest of the key in that version, and in those that the Pods are marked with.
    pub digests: HashMap<String, [u8; 32]>,
    /// What the status reports.
    pub warning: Option<String>,
}
