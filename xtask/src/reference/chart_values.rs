//! Generates `chart-values.md` from the schema of each chart and the comments in its `values.yaml`.

use std::collections::BTreeMap;

use serde_yaml::Value;

use super::crds;
use super::markdown::{code, prose, table};
use super::schema::{self, entries, flow, items, type_name};
use crate::Result;
use crate::tidy::markdown::anchor;

const INTRODUCTION: &str = "\
# Chart values

The chart [`quorate-operator`](#quorate-operator) installs the operator, and the chart [`quorate`](#quorate) creates one cluster.
Helm rejects unknown values.

";

const CLUSTER_CHART: &str = "quorate";

const CLUSTER_NOTE: &str = "\
Every field of the [spec of a QuorateCluster](crds.md#quoratecluster-spec) is a value of this chart.
So is every field of the [spec of a QuorateBackupSchedule](crds.md#quoratebackupschedule-spec) but `clusterName`, below `backup`.
Of the fields of an object, the table has only those that the chart sets; the link leads to all of them.

";

struct Chart<'a> {
    schema: &'a Value,
    comments: BTreeMap<String, String>,
    /// The schema of the cluster's spec if the chart accepts its fields, else null.
    spec: Value,
    rows: Vec<[String; 4]>,
}

pub(super) fn page() -> Result<String> {
    let mut text = INTRODUCTION.to_owned();
    // The operator is installed first.
    for folder in super::list("charts")?.iter().rev() {
        let metadata = schema::read(&format!("{folder}/Chart.yaml"))?;
        let name = flow(&metadata["name"]);
        text += &format!("## {name}\n\n{}\n\n", prose(&flow(&metadata["description"])));
        let mut spec = Value::Null;
        if name == CLUSTER_CHART {
            text += CLUSTER_NOTE;
            let definition = schema::read("crds/quoratecluster.yaml")?;
            let root = &definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
            spec = root["properties"]["spec"].clone();
        }
        let values = format!("{folder}/values.yaml");
        let schema = schema::read(&format!("{folder}/values.schema.json"))?;
        let mut chart = Chart {
            schema: &schema,
            comments: comments(&super::read(&values)?),
            spec,
            rows: Vec::new(),
        };
        chart
            .add_fields("", &schema, &schema::read(&values)?)
            .map_err(|error| format!("{folder}: {error}"))?;
        text += &table(["value", "type", "default", "description"], &chart.rows);
    }
    Ok(text)
}

impl Chart<'_> {
    fn add_fields(&mut self, prefix: &str, object: &Value, defaults: &Value) -> Result<()> {
        for (name, field) in entries(&object["properties"]) {
            let path = format!("{prefix}{name}");
            let is_in_spec = path
                .split('.')
                .try_fold(&self.spec, |object, name| object["properties"].get(name))
                .is_some();
            let is_linked = is_in_spec && !prefix.is_empty() || prefix == "backup.";
            if is_linked && defaults.get(name).is_none() {
                continue;
            }
            let field = self.resolve(field)?;
            let comment = self.comments.get(&path).map(String::as_str);
            let description = comment.or(field["description"].as_str()).map(prose);
            if field["properties"].is_mapping() {
                let mut field_type = "object".to_owned();
                if is_in_spec {
                    let heading = crds::heading(crds::CLUSTER, &format!("spec.{path}"));
                    field_type = format!("[object](crds.md#{})", anchor(&heading));
                }
                let row = description.map(|text| [code(&path), field_type, String::new(), text]);
                self.rows.extend(row);
                self.add_fields(&format!("{path}."), &field, &defaults[name])?;
            } else {
                let description = description.ok_or_else(|| {
                    format!("{path} has no description; add a comment above it in values.yaml")
                })?;
                let default = defaults.get(name).or(field.get("default"));
                let default = code(&default.map(flow).unwrap_or_default());
                self.rows.push([code(&path), type_name(&field)?, default, description]);
            }
        }
        Ok(())
    }

    /// Replaces `$ref` and `allOf` in the schema of a value and of its items by what they refer to.
    fn resolve(&self, field: &Value) -> Result<Value> {
        let mut parts: Vec<&Value> = items(&field["allOf"]).collect();
        if let Some(reference) = field["$ref"].as_str() {
            let name = reference.trim_start_matches("#/definitions/");
            let definition = self.schema["definitions"].get(name);
            parts.push(definition.ok_or_else(|| format!("{reference} is not defined"))?);
        }
        let mut resolved = field.clone();
        for part in parts {
            for (key, value) in entries(&self.resolve(part)?) {
                resolved[key] = value.clone();
            }
        }
        if let Some(items) = field.get("items") {
            resolved["items"] = self.resolve(items)?;
        }
        Ok(resolved)
    }
}

/// The comment directly above each key of a YAML file, by the path of the key.
fn comments(text: &str) -> BTreeMap<String, String> {
    let mut comments = BTreeMap::new();
    let mut keys: Vec<(usize, &str)> = Vec::new();
    let mut comment = String::new();
    for line in text.lines() {
        let content = line.trim_start();
        if let Some(text) = content.strip_prefix('#') {
            comment += text;
            continue;
        }
        let comment = std::mem::take(&mut comment);
        let Some((key, _)) = content.split_once(':') else {
            continue;
        };
        let indentation = line.len() - content.len();
        keys.retain(|(outer, _)| *outer < indentation);
        keys.push((indentation, key));
        if !comment.is_empty() {
            let path: Vec<&str> = keys.iter().map(|(_, key)| *key).collect();
            comments.insert(path.join("."), comment);
        }
    }
    comments
}

#[cfg(test)]
mod tests {
    use super::comments;

    #[test]
    fn a_comment_belongs_to_the_key_directly_below_it() {
        let found = comments("# File.\n\na:\n  # One\n  # two.\n  b: 1\n  c: 2\n# D.\nd: 3\n");
        let found: Vec<_> = found.iter().map(|(a, b)| (a.as_str(), b.trim())).collect();
        assert_eq!(found, [("a.b", "One two."), ("d", "D.")]);
    }
}
