//! The settings that a source has and the spec lacks.
//!
//! The check reads the members' command lines. Charts use variables, which only their Pod shows.

use std::collections::BTreeMap;

use member_flags::Operator;

use crate::cluster::migration::CheckReport;
use crate::cluster::objects::ClusterObjects;

/// Of a value in a message.
const VALUE_CHARS_MAX: usize = 100;

const RETENTION: &str = "auto-compaction-retention";

/// These flags have obstacles of their own.
const OBSTACLES: [&str; 2] = ["auth-token", "quota-backend-bytes"];

/// With a lower value than the source's, the members would reject requests of its clients.
const LIMITS: [&str; 2] = ["max-request-bytes", "max-txn-ops"];

/// Lists each setting with its field.
pub(super) fn warning(objects: &ClusterObjects, report: &CheckReport) -> Option<String> {
    let flags = manifests::shared_arguments(&objects.cluster.spec.options);
    let source = of_source(objects, report);
    let lacking = source.iter().filter_map(|(flag, value)| {
        let field = field(flag)?;
        let start = format!("--{flag}=");
        let own =
            flags.iter().find_map(|own| own.strip_prefix(&start)).filter(|own| !own.is_empty());
        let is_lower = |own: &str| own.parse::<u64>().ok() < value.parse().ok();
        let is_lacking = own.is_none_or(|own| LIMITS.contains(&flag.as_str()) && is_lower(own));
        is_lacking.then(|| format!("spec.options.{field} for {start}{value:.VALUE_CHARS_MAX$}"))
    });
    let lacking: Vec<String> = lacking.collect();
    (!lacking.is_empty())
        .then(|| format!("the source has settings that the spec lacks; set {}", lacking.join(", ")))
}

/// Whether a finding of the check says less than [`warning`], or is resolved by the spec.
pub(super) fn replaces(objects: &ClusterObjects, report: &CheckReport, code: &str) -> bool {
    match code {
        "settings_to_copy" => report.settings.is_some(),
        "compaction_unseen" => {
            objects.cluster.spec.options.auto_compaction.is_some()
                || of_source(objects, report).contains_key(RETENTION)
        }
        _ => false,
    }
}

/// The field in `spec.options` of a flag that clients or peers notice. Its value is no secret.
fn field(name: &str) -> Option<&'static str> {
    let flag = member_flags::find(name)?;
    match flag.operator {
        _ if !flag.is_shared() || OBSTACLES.contains(&name) => None,
        Operator::Field(field) => Some(field),
        Operator::Extra | Operator::Matching(_) => Some("extraArgs"),
        Operator::Reserved | Operator::Unsupported => None,
    }
}

/// The values by flag. As in etcd, a variable has the name of its flag.
fn of_source(objects: &ClusterObjects, report: &CheckReport) -> BTreeMap<String, String> {
    let specs = objects.migration.surroundings.pod.iter().flat_map(|pod| &pod.spec);
    let containers = specs.flat_map(|spec| &spec.containers);
    let variables = containers.flat_map(|container| container.env.iter().flatten());
    let variables = variables.filter_map(|variable| {
        let name = variable.name.strip_prefix("ETCD_")?.trim_start_matches("EXPERIMENTAL_");
        let value = variable.value.clone().filter(|value| !value.is_empty())?;
        Some((name.to_lowercase().replace('_', "-"), value))
    });
    let mut settings: BTreeMap<String, String> = variables.collect();
    settings.extend(report.settings.clone().unwrap_or_default());
    // Without a retention, nothing is compacted.
    if settings.get(RETENTION).is_none_or(|retention| retention == "0") {
        settings.retain(|flag, _| !flag.starts_with("auto-compaction-"));
    }
    settings
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::{Value, json};

    use super::*;
    use crate::fixtures::Fixture;

    fn objects(options: Value) -> ClusterObjects {
        let mut objects = Fixture::settled().objects;
        Arc::make_mut(&mut objects.cluster).spec.options = serde_json::from_value(options).unwrap();
        objects
    }

    #[test]
    fn a_flag_or_a_variable_that_the_spec_lacks_is_named_with_its_field() {
        let settings = [("max-txn-ops".to_owned(), "512".to_owned())].into();
        let report = CheckReport { settings: Some(settings), ..CheckReport::default() };
        let found = |options| {
            let mut objects = objects(options);
            let env = json!([
                {"name": "ETCD_AUTO_COMPACTION_RETENTION", "value": "1000"},
                {"name": "ETCD_ROOT_PASSWORD", "value": "secret"},
            ]);
            let pod = json!({"spec": {"containers": [{"name": "etcd", "env": env}]}});
            objects.migration.surroundings.pod = serde_json::from_value(pod).unwrap();
            warning(&objects, &report).map(|text| text.split("; ").skip(1).collect::<String>())
        };
        let both = "set spec.options.autoCompaction.retention for --auto-compaction-retention=1000, \
            spec.options.maxTxnOps for --max-txn-ops=512";
        assert_eq!(found(json!({})).as_deref(), Some(both));
        assert_eq!(found(json!({"maxTxnOps": 511})).as_deref(), Some(both));
        assert_eq!(found(json!({"maxTxnOps": 512, "autoCompaction": {"retention": "1h"}})), None);
    }

    #[test]
    fn a_compacted_source_is_reported_until_the_spec_compacts() {
        let is_hidden =
            |options| replaces(&objects(options), &CheckReport::default(), "compaction_unseen");
        assert!(!is_hidden(json!({})));
        assert!(is_hidden(json!({"autoCompaction": {"retention": "1h"}})));
    }
}
