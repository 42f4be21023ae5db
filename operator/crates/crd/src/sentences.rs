//! Replaces the patterns in the spec of a cluster by validation rules with a sentence.
//!
//! For a `pattern`, the API server and helm show the regular expression. The copies of these types that
//! only the operator writes, in members and statuses, keep their patterns.

use serde_json::{Value, json};

const DURATION: &str = "whole numbers with the units ms, s, m or h, such as 500ms or 1m30s";
/// For fields that no rule passes to CEL's `duration()`, which has no days.
const LONG_DURATION: &str = "whole numbers with the units ms, s, m, h, d or w, such as 10m or 1d";
const BYTES: &str =
    "a number of bytes with k, M, G, T, Ki, Mi, Gi or Ti and without B, such as 8Gi or 1.5Gi";

/// Fields of the spec, and what is expected there.
const FIELDS: [(&str, &str); 15] = [
    (
        "version",
        "three numbers without a v or a suffix, such as 0.3.0; put another tag into image.tag",
    ),
    (
        "image.repository",
        "a repository in lower case, without a scheme, a tag or a digest, such as registry.example/quorate",
    ),
    ("image.tag", "only the tag, of letters, digits, _ . and -, such as 0.3.0-patched"),
    (
        "image.digest",
        "sha256: and 64 hexadecimal digits in lower case, without the repository and the @",
    ),
    ("storage.size", BYTES),
    ("options.quotaBackendBytes", BYTES),
    ("options.maxRequestBytes", BYTES),
    ("options.heartbeatInterval", DURATION),
    ("options.electionTimeout", DURATION),
    ("options.watchProgressNotifyInterval", DURATION),
    (
        "options.advertisedClientAddresses",
        "HOST:PORT in lower case and without a scheme, such as {member}.store.example:2379",
    ),
    ("membership.operationTimeout", LONG_DURATION),
    ("membership.replaceFailedAfter", LONG_DURATION),
    (
        "membership.domain",
        "a DNS name in lower case, without a dot at either end, such as cluster.local",
    ),
    ("service.ipFamilies", "IPv4 or IPv6"),
];

/// Changes the schema of the spec of a `QuorateCluster`.
pub(crate) fn replace_patterns(spec: &mut Value) {
    for (path, expected) in FIELDS {
        let mut field = &mut *spec;
        for name in path.split('.') {
            field = &mut field["properties"][name];
        }
        if field["type"] == "array" {
            field = &mut field["items"];
        }
        let pattern = field.as_object_mut().and_then(|all| all.remove("pattern"));
        let pattern = pattern.as_ref().and_then(Value::as_str).expect("the field has a pattern");
        let pattern = match expected {
            LONG_DURATION => pattern.replace("|h)", "|h|d|w)"),
            _ => pattern.to_owned(),
        };
        let number = if field["type"].is_null() { "type(self) == int || " } else { "" };
        field["x-kubernetes-validations"] = json!([{
            "rule": format!("{number}self.matches(r'{pattern}')"),
            "message": format!("{path} must be {expected}"),
            "reason": "FieldValueInvalid",
        }]);
    }
}
