//! Generates `crds.md` from the schemas in `crds/`, with one section for each object.

use std::collections::VecDeque;

use serde_yaml::Value;

use super::markdown::{code, prose, table};
use super::schema::{self, element, entries, flow, items, type_name};
use crate::Result;
use crate::tidy::markdown::anchor;

const INTRODUCTION: &str = "\
# Custom resources

This page lists every field of the operator's kinds; `kubectl explain quoratecluster.spec` shows the same texts.
Each object has its own table, and the types of Kubernetes link to its documentation.
A required field is required only if the object that contains it is present.
The API server also checks formats and combinations of fields; its error names the rule.

";

/// The reference of the oldest Kubernetes that the operator's chart accepts.
const KUBERNETES: &str = "https://kubernetes.io/docs/reference/generated/kubernetes-api/v1.33/";

/// The end of the path, the name and the API group of each field that has a type of Kubernetes. A
/// CRD contains only their fields.
const KUBERNETES_TYPES: &[[&str; 3]] = &[
    ["networkPolicy.clients", "NetworkPolicyPeer", "networking-k8s-io"],
    ["podTemplate.affinity", "Affinity", "core"],
    ["podTemplate.containerSecurityContext", "SecurityContext", "core"],
    ["podTemplate.dnsConfig", "PodDNSConfig", "core"],
    ["podTemplate.env", "EnvVar", "core"],
    ["podTemplate.initContainers", "Container", "core"],
    ["podTemplate.resources", "ResourceRequirements", "core"],
    ["podTemplate.securityContext", "PodSecurityContext", "core"],
    ["podTemplate.sidecars", "Container", "core"],
    ["podTemplate.tolerations", "Toleration", "core"],
    ["podTemplate.topologySpreadConstraints", "TopologySpreadConstraint", "core"],
    ["podTemplate.volumeMounts", "VolumeMount", "core"],
    ["podTemplate.volumes", "Volume", "core"],
    ["status.conditions", "Condition", "meta"],
];

/// The kind that users write first, and whose sections the other kinds link to.
pub(super) const CLUSTER: &str = "QuorateCluster";

#[derive(Default)]
struct Page<'a> {
    /// The fields and the heading of each object that has a section. An object with the same fields
    /// links to it.
    sections: Vec<(&'a Value, String)>,
    /// The objects of the current kind whose sections are not written yet, with their paths.
    pending: VecDeque<(String, &'a Value)>,
}

pub(super) fn page() -> Result<String> {
    let files = super::list("crds")?;
    let definitions = files.iter().map(|file| schema::read(file));
    let mut definitions: Vec<Value> = definitions.collect::<Result<_>>()?;
    definitions.sort_by_key(|definition| definition["spec"]["names"]["kind"] != CLUSTER);

    let mut page = Page::default();
    let mut overview = Vec::new();
    let mut sections = String::new();
    for definition in &definitions {
        let spec = &definition["spec"];
        let kind = flow(&spec["names"]["kind"]);
        let [version] = items(&spec["versions"]).collect::<Vec<_>>()[..] else {
            return Err(format!("expected one version of {kind}"));
        };
        let version_name = flow(&version["name"]);
        let short_names = items(&spec["names"]["shortNames"]).map(|name| code(&flow(name)));
        overview.push([
            format!("[{kind}](#{})", anchor(&kind)),
            code(&format!("{}/{version_name}", flow(&spec["group"]))),
            short_names.collect::<Vec<_>>().join(", "),
            flow(&spec["scope"]),
        ]);
        sections += &page.kind(&kind, &version["schema"]["openAPIV3Schema"])?;
    }
    let overview = table(["kind", "apiVersion", "short name", "scope"], &overview);
    Ok([INTRODUCTION, &overview, &sections].concat())
}

/// The heading of the section of an object, such as `QuorateCluster spec.tls`.
pub(super) fn heading(kind: &str, path: &str) -> String {
    format!("{kind} {path}")
}

impl<'a> Page<'a> {
    fn kind(&mut self, kind: &str, root: &'a Value) -> Result<String> {
        let mut text = format!("## {kind}\n\n{}\n\n", description(kind, root)?);
        text += &self.table(kind, "", root)?;
        while let Some((path, object)) = self.pending.pop_front() {
            text += &format!("### {}\n\n", heading(kind, &path));
            text += &self.table(kind, &format!("{path}."), object)?;
        }
        Ok(text)
    }

    fn table(&mut self, kind: &str, prefix: &str, object: &'a Value) -> Result<String> {
        let earlier = self.pending.len();
        let mut rows = Vec::new();
        for (name, field) in entries(&object["properties"]) {
            let path = format!("{prefix}{name}");
            let default = match field.get("default") {
                // The fields of an object have their own defaults.
                Some(value) if !field["properties"].is_mapping() => code(&flow(value)),
                None if items(&object["required"]).any(|field| field == name) => {
                    "required".to_owned()
                }
                _ => String::new(),
            };
            let field_type = self.field_type(kind, &path, field)?;
            let description = description(&heading(kind, &path), field)?;
            rows.push([code(name), field_type, default, description]);
        }
        // The objects of this table come next, before those of its parent.
        self.pending.rotate_left(earlier);
        Ok(table(["field", "type", "default", "description"], &rows))
    }

    /// The type of a field, with a link if it is an object. Queues the section of a new object.
    fn field_type(&mut self, kind: &str, path: &str, field: &'a Value) -> Result<String> {
        let (wrappers, object) = element(field);
        let fields = &object["properties"];
        if !fields.is_mapping() {
            return type_name(field);
        }
        if let Some([_, name, group]) = KUBERNETES_TYPES.iter().find(|row| path.ends_with(row[0])) {
            let anchor = format!("{}-v1-{group}", name.to_lowercase());
            return Ok(format!("{wrappers}[{name}]({KUBERNETES}#{anchor})"));
        }
        if let Some((_, heading)) = self.sections.iter().find(|(known, _)| *known == fields) {
            return Ok(format!("{wrappers}[object](#{})", anchor(heading)));
        }
        let heading = heading(kind, path);
        let link = format!("{wrappers}[object](#{})", anchor(&heading));
        self.sections.push((fields, heading));
        self.pending.push_back((path.to_owned(), object));
        Ok(link)
    }
}

fn description(what: &str, schema: &Value) -> Result<String> {
    let text = schema["description"].as_str().map(prose);
    text.ok_or_else(|| format!("{what} has no description; add a doc comment to its field"))
}
