//! The fields and annotations with which a user steers members, rollouts and placement.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Annotation on a `QuorateCluster` or a `QuorateMember`: each new value restarts the Pods that were
/// created before it. Removing it withdraws the request.
pub const RESTART_ANNOTATION: &str = "quorate.dev/restart";

/// Annotation on a `QuorateMember`: `true` requests that it stops, and removing it starts the member
/// again. The operator changes the value to [`STOP_ACCEPTED`] before it deletes the Pod.
pub const STOP_ANNOTATION: &str = "quorate.dev/stop";

/// The value of [`STOP_ANNOTATION`] with which a voter gets no Pod.
pub const STOP_ACCEPTED: &str = "accepted";

/// Annotation on a `QuorateMember`: `true` requests that it becomes the leader. The operator then
/// removes it.
pub const LEAD_ANNOTATION: &str = "quorate.dev/lead";

/// Annotation on a `QuorateCluster`: the revision that a halted rollout may give to all members.
pub const APPROVE_ANNOTATION: &str = "quorate.dev/approve";

/// Whether the value of an annotation is a request. People write `true`, `True` or `yes`.
pub fn is_request(value: &str) -> bool {
    let value = value.trim();
    !["", "false", "no", "off", "0"].iter().any(|no| value.eq_ignore_ascii_case(no))
}

/// How a change of version, image, options or podTemplate reaches the members.
#[derive(JsonSchema, Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Rollout {
    /// If true, a change goes to one member, and to the others only after kubectl quorate approve. Meanwhile the operator still restarts and replaces members, with the revision that they had.
    #[serde(default)]
    pub halt_after_first: bool,
}

/// Where the members run.
#[derive(JsonSchema, Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Placement {
    /// Requires a spread that the scheduler otherwise only prefers. Nodes: each member has a node of its own. Zones: in addition, no zone has so many voters that its loss would cost the quorum. It applies to new Pods, and restarts or moves no member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spread: Option<Spread>,
}

/// What the members must be spread over: Nodes, or Zones and nodes.
#[derive(JsonSchema, Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Spread {
    Nodes,
    Zones,
}
