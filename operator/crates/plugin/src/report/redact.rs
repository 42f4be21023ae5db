//! Removes the fields of objects in which users put secrets.
//!
//! The rules go by the name of a field, wherever it is, because a template has copies: in the status
//! of the cluster, in each member, in each backup, and in the Pods. Where other programs decide the
//! content, as for containers, volumes, flags and annotations, a list names what stays.

use serde_json::{Map, Value};

use super::objects::{Group, OPERATOR_CONTAINER, Objects, list, name_of, text};
use super::scrub::{REMOVED, Scrubber};

/// The fields that stay of a container that is not Quorate's; `env` loses its values.
const CONTAINER_FIELDS: &str = "name image imagePullPolicy restartPolicy resources ports \
    securityContext volumeMounts env envFrom";

/// The sources of volumes that consist of references. Drivers take credentials as options.
const VOLUME_FIELDS: &str =
    "name emptyDir persistentVolumeClaim secret configMap projected downwardAPI hostPath";

/// The beginnings of the annotations whose values stay.
const ANNOTATIONS: &str = "quorate.dev/ pv.kubernetes.io/ volume.kubernetes.io/ \
    cluster-autoscaler.kubernetes.io/ meta.helm.sh/";

/// The flags whose text stays, and the endings of further ones. Numbers, durations and switches
/// always stay.
const FLAGS: &str = "name initial-cluster initial-cluster-state initial-cluster-token \
    feature-gates cipher-suites metrics logger log-level log-format auto-compaction-mode \
    audit-on-failure store store-endpoint s3-region directory endpoints listen cluster-id snapshot \
    sha256 time cacert cert key namespace image-repository cluster-domain dir member-id \
    leader-elect-name leader-elect-namespace";
const FLAG_ENDINGS: &str = "-urls -file -dir -version -bind-address";

/// The reasons of Events that have the output or the command of a probe or a hook.
const PROBE_REASONS: &str = "Unhealthy ProbeWarning FailedPostStartHook FailedPreStopHook";

/// The kubelet cuts the end of a log to 2048 bytes, so a message of about that size may begin in the
/// middle of a key.
const WHOLE_MESSAGE_BYTES_MAX: usize = 2000;

/// Returns the files of the objects, and a scrubber that removes the same values from other texts.
pub(super) fn files(objects: &Objects) -> (Vec<(String, String)>, Scrubber) {
    let mut removed = Vec::new();
    let mut groups = objects.groups.clone();
    for (group, copies) in &mut groups {
        for (copy, object) in copies.iter_mut().zip(objects.of(*group)) {
            let own = own_containers(*group, object);
            Redactor { group: *group, own, removed: &mut removed }.object(copy);
        }
    }
    // A variable often has the name of the cluster or of the namespace.
    let names: Vec<&str> = objects.groups.values().flatten().map(name_of).collect();
    removed.retain(|value| *value != objects.namespace && !names.contains(&value.as_str()));
    let scrubber = Scrubber::new(removed);
    let files = groups.into_iter().map(|(group, copies)| {
        let mut all = Value::from(copies);
        scrub_strings(&mut all, &scrubber);
        (group.file(), format!("{all:#}\n"))
    });
    (files.collect(), scrubber)
}

/// The containers of a Pod that run Quorate's programs, whose arguments and logs are known to have
/// no secrets.
pub(super) fn own_containers(group: Group, pod: &Value) -> Vec<&str> {
    let is_own = |container: &&Value| {
        let name = text(container, "/name");
        match group {
            Group::Pods => {
                // A user's sidecar may have the name of one of the init containers.
                let restores = text(container, "/args/1").starts_with("--result-file=");
                let prepares =
                    is_listed("set-owner recover", name) && text(container, "/args/0") == "util";
                name == manifests::CONTAINER
                    || name == manifests::backup::PROGRAM && restores
                    || prepares
            }
            Group::BackupPods => name == manifests::backup::PROGRAM,
            Group::OperatorPods => name == OPERATOR_CONTAINER,
            _ => false,
        }
    };
    let containers = list(pod, "/spec/initContainers").iter().chain(list(pod, "/spec/containers"));
    containers.filter(is_own).map(|container| text(container, "/name")).collect()
}

struct Redactor<'a> {
    group: Group,
    own: Vec<&'a str>,
    /// The values that a message or a log may repeat.
    removed: &'a mut Vec<String>,
}

impl Redactor<'_> {
    fn object(&mut self, object: &mut Value) {
        let container = text(object, "/involvedObject/fieldPath");
        if is_listed(PROBE_REASONS, text(object, "/reason"))
            && !container.ends_with(&format!("{{{}}}", manifests::CONTAINER))
        {
            self.remove(&mut object["message"]);
        }
        // The images of a node show what else runs there.
        if self.group == Group::Nodes
            && let Some(status) = object.get_mut("status").and_then(Value::as_object_mut)
        {
            status.remove("images");
        }
        self.walk(object);
    }

    fn walk(&mut self, value: &mut Value) {
        match value {
            Value::Array(items) => items.iter_mut().for_each(|item| self.walk(item)),
            Value::Object(fields) => {
                fields.remove("managedFields");
                for (name, field) in fields {
                    self.field(name, field);
                    self.walk(field);
                }
            }
            _ => {}
        }
    }

    fn field(&mut self, name: &str, field: &mut Value) {
        match name {
            "annotations" => {
                for (key, value) in field.as_object_mut().into_iter().flatten() {
                    let is_known = ANNOTATIONS.split(' ').any(|start| key.starts_with(start));
                    if !is_known || key == manifests::migration::FORMER_SPEC_ANNOTATION {
                        *value = REMOVED.into();
                    }
                }
            }
            "env" => {
                let values = entries(field).filter_map(|variable| variable.get_mut("value"));
                values.for_each(|value| self.remove(value));
            }
            "containers" | "initContainers" | "ephemeralContainers" | "sidecars" => {
                entries(field).for_each(|container| self.container(container));
            }
            "containerStatuses" | "initContainerStatuses" | "ephemeralContainerStatuses" => {
                entries(field).for_each(|status| self.container_status(status));
            }
            "volumes" => entries(field).for_each(|volume| self.keep_only(VOLUME_FIELDS, volume)),
            "extraArgs" => self.flags(field),
            // Keys of the store.
            "permissions" => {
                let fields = entries(field).flatten().filter(|(name, _)| *name != "access");
                fields.for_each(|(_, key)| *key = REMOVED.into());
            }
            "reads" | "writes" => {
                let prefixes = field.as_array_mut().into_iter().flatten();
                let prefixes = prefixes.filter(|prefix| **prefix != "all" && **prefix != "none");
                prefixes.for_each(|prefix| self.remove(prefix));
            }
            _ => {}
        }
    }

    fn is_own(&self, container: &Map<String, Value>) -> bool {
        container.get("name").and_then(Value::as_str).is_some_and(|name| self.own.contains(&name))
    }

    fn container(&mut self, container: &mut Map<String, Value>) {
        if !self.is_own(container) {
            return self.keep_only(CONTAINER_FIELDS, container);
        }
        for (name, field) in container {
            match name.as_str() {
                "args" | "command" => self.flags(field),
                // Only a webhook adds these.
                "lifecycle" => self.remove(field),
                _ => {}
            }
        }
    }

    /// The message of a container that has failed is the end of its log.
    fn container_status(&mut self, status: &mut Map<String, Value>) {
        let is_shown = self.is_own(status) && self.group != Group::OperatorPods;
        let messages =
            status.values_mut().filter_map(|state| state.pointer_mut("/terminated/message"));
        for message in messages {
            let log = message.as_str().filter(|_| is_shown);
            *message = log.map_or(REMOVED.into(), |log| {
                let partial = usize::from(log.len() > WHOLE_MESSAGE_BYTES_MAX);
                Scrubber::new(Vec::new()).lines(log.lines().skip(partial)).into()
            });
        }
    }

    fn flags(&mut self, arguments: &mut Value) {
        for argument in arguments.as_array_mut().into_iter().flatten() {
            let flag = argument.as_str().and_then(|argument| argument.split_once('='));
            if let Some((flag, value)) = flag.filter(|(flag, value)| !is_harmless(flag, value)) {
                self.removed.push(value.to_owned());
                *argument = format!("{flag}={REMOVED}").into();
            }
        }
    }

    fn keep_only(&mut self, kept: &str, fields: &mut Map<String, Value>) {
        let others = fields.iter_mut().filter(|(name, _)| !is_listed(kept, name));
        for (name, field) in others {
            // Their values, such as `File`, are common words.
            if name.starts_with("terminationMessage") {
                *field = REMOVED.into();
            } else {
                self.remove(field);
            }
        }
    }

    fn remove(&mut self, value: &mut Value) {
        for_each_string(value, &mut |text| {
            self.removed.extend(text.split_once('=').map(|(_, value)| value.to_owned()));
            self.removed.push(text.clone());
        });
        *value = REMOVED.into();
    }
}

fn is_harmless(flag: &str, value: &str) -> bool {
    let name = flag.trim_start_matches('-');
    let is_amount = value.starts_with(|first: char| first.is_ascii_digit())
        && value.chars().all(|letter| letter.is_ascii_digit() || ".hms".contains(letter));
    is_amount
        || is_listed("true false all none", value)
        || is_listed(FLAGS, name)
        || FLAG_ENDINGS.split(' ').any(|ending| name.ends_with(ending))
}

fn is_listed(words: &str, word: &str) -> bool {
    words.split(' ').any(|listed| listed == word)
}

/// The objects in a list.
fn entries(list: &mut Value) -> impl Iterator<Item = &mut Map<String, Value>> {
    list.as_array_mut().into_iter().flatten().filter_map(Value::as_object_mut)
}

fn scrub_strings(value: &mut Value, scrubber: &Scrubber) {
    for_each_string(value, &mut |text| *text = scrubber.text(text));
}

fn for_each_string(value: &mut Value, visit: &mut impl FnMut(&mut String)) {
    match value {
        Value::String(text) => visit(text),
        Value::Array(items) => items.iter_mut().for_each(|item| for_each_string(item, visit)),
        Value::Object(fields) => {
            fields.values_mut().for_each(|field| for_each_string(field, visit))
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn what_webhooks_and_the_kubelet_add_to_a_pod_is_removed() {
        let ended = |name: &str, log: &str| json!({"name": name, "lastState": {"terminated": {"message": log}}});
        let cut_log = format!("CANARY{}\n{{\"msg\":\"the disk is full\"}}\n", " ".repeat(2000));
        let pod = json!({
            "metadata": {"name": "q-0", "annotations": {"vault.example/token": "CANARY"}},
            "spec": {
                "containers": [
                    {"name": "quorate", "args": ["--name=q-0", "--snapshot-count=5", "--new=CANARY"],
                        "lifecycle": {"preStop": {"exec": {"command": ["CANARY"]}}}},
                    {"name": "quorate-backup", "args": ["CANARY"],
                        "readinessProbe": {"httpGet": {"httpHeaders": [{"value": "CANARY"}]}}},
                ],
                "ephemeralContainers": [{"name": "debug", "command": ["CANARY"]}],
                "volumes": [{"name": "a", "csi": {"volumeAttributes": {"password": "CANARY"}}}],
            },
            "status": {"containerStatuses": [ended("quorate", &cut_log), ended("quorate-backup", "CANARY")]},
        });
        let operator = json!({"spec": {"containers": [{"name": "operator"}]},
            "status": {"containerStatuses": [ended("operator", "CANARY of another cluster")]}});
        let probe = |container: &str, output: &str| {
            json!({"reason": "Unhealthy", "message": output,
                "involvedObject": {"fieldPath": format!("spec.containers{{{container}}}")}})
        };
        let groups = [
            (Group::Pods, vec![pod]),
            (Group::OperatorPods, vec![operator]),
            (Group::Events, vec![probe("ship", "CANARY"), probe("quorate", "status 503")]),
        ];
        let objects =
            Objects { name: "q".to_owned(), namespace: "n".to_owned(), groups: groups.into() };
        let all = format!("{:?}", files(&objects).0);
        assert!(!all.contains("CANARY"), "{all}");
        for kept in ["--name=q-0", "--snapshot-count=5", "the disk is full", "status 503"] {
            assert!(all.contains(kept), "{kept}: {all}");
        }
    }
}
