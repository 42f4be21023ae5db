//! The errors for clients whose prefix is limited.

use std::fmt;

/// The beginning of each text, by which users search for it.
pub const REFUSAL_PREFIX: &str = "quorate: the prefix ";

/// Why a write was not proposed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Refusal {
    /// The prefix fills the database, and the key does not exist.
    NewKey { prefix: Vec<u8>, percent: u64 },
    /// The prefix fills the database, and its writes come faster than there is room for their history.
    Update { prefix: Vec<u8>, percent: u64 },
    /// The prefix has reached its budget, and the key does not exist.
    Budget { prefix: Vec<u8>, bytes_max: u64 },
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Refusal::NewKey { prefix, .. }
        | Refusal::Update { prefix, .. }
        | Refusal::Budget { prefix, .. }) = self;
        write!(f, "{REFUSAL_PREFIX}{} ", readable::escape(prefix))?;
        match self {
            Refusal::NewKey { percent, .. } => write!(
                f,
                "has filled the database to {percent} % of its quota, and accepts no new keys; stop the client that writes them, then delete keys and compact, or raise --quota-backend-bytes"
            ),
            Refusal::Update { percent, .. } => write!(
                f,
                "has filled the database to {percent} % of its quota, and accepts only few writes; stop the client that writes them, then compact, or raise --quota-backend-bytes"
            ),
            Refusal::Budget { bytes_max, .. } => write!(
                f,
                "has reached its budget of {}, and accepts no new keys; delete keys, or raise it in --prefix-budgets",
                readable::size(*bytes_max)
            ),
        }
    }
}
