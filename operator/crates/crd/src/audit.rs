//! `options.audit`: the audit log of the members.

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::values::{QuantityText, cel_no_quantity, cel_quantity};

/// The audit log of each member.
#[derive(KubeSchema, Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new(format!("{} || {}.compareTo(quantity('1Mi')) >= 0", cel_no_quantity("self.maxSize"), cel_quantity("self.maxSize")))
        .message("options.audit.maxSize must be at least 1Mi")
        .reason(Reason::FieldValueInvalid)
)]
pub struct Audit {
    /// Space for the log on each member's volume, such as 1Gi; at least 1Mi, and at most a quarter of the volume. Beyond it the oldest lines are removed.
    pub max_size: QuantityText,

    /// Prefixes of the keys whose changes are logged; \xNN stands for a byte, and the empty prefix for all keys. Default: all keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64), inner(length(max = 256)))]
    pub writes: Option<Vec<String>>,

    /// Prefixes of the keys whose reads and watches are logged, in the same form. Default: none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(max = 256)))]
    pub reads: Vec<String>,

    /// What happens while the log cannot be written. Default: Drop.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub on_failure: Option<AuditFailure>,
}

/// Drop serves the calls and counts the lines that are lost; Refuse runs a call only after its line is on disk.
#[derive(JsonSchema, Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum AuditFailure {
    Drop,
    Refuse,
}
