//! The ways in which a client connects to a cluster. Each run has all of them at once.

use serde::{Deserialize, Serialize};

/// A client with one connection begins at the first sick member.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Way {
    /// etcd's Go client with all endpoints.
    #[default]
    All,
    /// etcd's Go client with one endpoint.
    One,
    /// etcd's Go client behind a TCP load balancer.
    Balancer,
    /// The stubs of gRPC with all addresses.
    PickFirst,
    Patroni30,
    Patroni41,
    QuietWatch,
    Lock,
}

impl Way {
    pub(crate) const ALL: [Way; 8] = [
        Way::All,
        Way::One,
        Way::Balancer,
        Way::PickFirst,
        Way::Patroni30,
        Way::Patroni41,
        Way::QuietWatch,
        Way::Lock,
    ];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Way::All => "all endpoints",
            Way::One => "one endpoint",
            Way::Balancer => "load balancer",
            Way::PickFirst => "pick_first",
            Way::Patroni30 => "Patroni 3.0",
            Way::Patroni41 => "Patroni 4.1",
            Way::QuietWatch => "quiet watch",
            Way::Lock => "lock",
        }
    }

    /// The deadline of a call of `faultload`.
    pub(crate) fn call_timeout_s(self) -> f64 {
        if self == Way::All { 5.0 } else { 10.0 }
    }

    /// The calls that begin within a second, rounded up. The waiters begin none during the fault.
    pub(crate) fn calls_per_second(self) -> usize {
        match self {
            Way::All => 20,
            Way::One | Way::Balancer | Way::PickFirst => 10,
            Way::Patroni30 | Way::Patroni41 => 1,
            Way::QuietWatch | Way::Lock => 0,
        }
    }
}
