//! The user's settings for what the operator may do, with defaults and their reasons.

/// `spec.membership` and `spec.podDisruptionBudget`, as numbers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Policy {
    /// Accept an even number of replicas, which tolerates no more failures than the odd number
    /// below it.
    pub allow_even_replicas: bool,
    /// A member counts as healthy after its probes have succeeded for this long. A member that has
    /// been unhealthy for this long is removed first when the cluster shrinks.
    pub min_healthy_ms: u64,
    /// The operator restarts or removes a healthy voter on its own only after all healthy voters
    /// have been so for this long.
    pub calm_ms: u64,
    /// An operation that takes longer is reported as overdue. It continues, and the next spec may
    /// replace its target.
    pub operation_timeout_ms: u64,
    /// A member that has been unhealthy for this long, with evidence that it will not recover, is
    /// replaced. `None`: only on request.
    pub replace_failed_after_ms: Option<u64>,
    /// Limit for replacements without a request. If members fail one after another, the cause is
    /// rarely one that a new member resolves.
    pub replacements_per_hour_max: u32,
    /// If no node accepts the successor of a member, remove the member first.
    pub remove_first: bool,
    /// A member whose log lacks more entries than this counts as unhealthy.
    pub lag_max: u64,
    /// A cluster of one or two voters may be unavailable while one of them restarts.
    pub accept_outage: bool,
    /// Maintain a PodDisruptionBudget.
    pub budget: bool,
    /// With one or two voters, let the disruption budget allow evictions, each of which is an
    /// outage.
    pub evict_with_outage: bool,
    /// Nevertheless move a single voter on a local volume to another node before it is evicted.
    pub guard_local_voter: bool,
}

impl Default for Policy {
    fn default() -> Policy {
        Policy {
            allow_even_replicas: false,
            min_healthy_ms: 10_000,
            calm_ms: 10_000,
            operation_timeout_ms: 600_000,
            replace_failed_after_ms: Some(600_000),
            replacements_per_hour_max: 1,
            remove_first: false,
            lag_max: 1000,
            accept_outage: false,
            budget: true,
            evict_with_outage: false,
            guard_local_voter: false,
        }
    }
}
