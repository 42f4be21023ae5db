//! A stand-in for Velero, after `pkg/restore` and `pkg/cmd/server/config` of its source code.

use std::path::PathBuf;

use serde_json::{Value, json};
use testkit::Signal;

use crate::cluster::{Cluster, names};
use crate::existing_data::{CLAIMS, copy_files, volume_of};
use crate::fake_kubelet::IGNORED_LABEL;

/// The order of a restore: the kinds with a priority, and then the others by name.
const KINDS: &str = "persistentvolumeclaims,secrets,pods,services,networkpolicies,poddisruptionbudgets,\
    quoratebackups,quoratebackupschedules,quorateclusters,quoratemembers";

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Volumes {
    /// A claim has its data before a Pod starts on it.
    Snapshots,
    /// A Pod waits in an init container until [`Backup::restore_files`].
    Files,
}

pub(super) struct Backup {
    objects: Vec<Value>,
    dir: PathBuf,
}

impl Backup {
    /// Copies the volumes of the members at one instant, or, with `between`, one after the other.
    pub(super) fn create(cluster: &Cluster, name: &str, between: Option<&dyn Fn(&str)>) -> Self {
        let list = cluster.kubectl(&["get", KINDS, "--output=json", "--show-managed-fields"]);
        let list: Value = serde_json::from_str(&list).expect("kubectl prints JSON");
        let mut objects = list["items"].as_array().cloned().expect("a list");
        objects.retain(|object| {
            let metadata = &object["metadata"];
            metadata["deletionTimestamp"].is_null()
                && metadata["labels"]["velero.io/exclude-from-backup"] != "true"
        });
        let dir = cluster.world().dir().join(format!("velero-{}-{name}", cluster.ns.name));
        let signal = |signal| {
            for member in cluster.members() {
                cluster.world().kubelet.signal(&cluster.ns.name, &member, signal);
            }
        };
        let copy = |claims: &[String]| {
            let volumes: Vec<_> = claims.iter().map(|claim| volume_of(cluster, claim)).collect();
            signal(Signal::STOP);
            for (claim, volume) in claims.iter().zip(volumes) {
                // The archiver renames its files meanwhile.
                testkit::eventually("a copy", crate::cluster::STEP, || {
                    copy_files(&volume, &dir.join(claim))
                });
            }
            signal(Signal::CONT);
        };
        let claims = names(&cluster.list(CLAIMS));
        match between {
            None => copy(&claims),
            Some(between) => {
                for claim in claims.chunks(1) {
                    copy(claim);
                    between(&claim[0]);
                }
            }
        }
        Self { objects, dir }
    }

    pub(super) fn names(&self, kind: &str) -> Vec<String> {
        let mut objects = self.objects.clone();
        objects.retain(|object| object["kind"] == kind);
        names(&objects)
    }

    /// `command` is that of `velero restore create`, of which this reads `--or-selector`.
    pub(super) fn restore(&self, cluster: &Cluster, command: &str, volumes: Volumes) {
        let selectors = command.trim().split_once("--or-selector=").map(|(_, selectors)| selectors);
        for object in &self.objects {
            let labels = &object["metadata"]["labels"];
            let selects = |selector: &str| match selector.split_once('=') {
                Some((key, value)) => labels[key] == value,
                None => labels[selector.strip_prefix('!').expect("a known selector")].is_null(),
            };
            let has_ended =
                matches!(object["status"]["phase"].as_str(), Some("Succeeded" | "Failed"));
            if object["kind"] == "Pod" && has_ended
                || selectors.is_some_and(|all| !all.split(" or ").any(selects))
            {
                continue;
            }
            let file = self.dir.join("object.json");
            std::fs::write(&file, for_restore(object, volumes).to_string())
                .expect("it is writable");
            let create = ["create", "--validate=false", "--filename", &file.to_string_lossy()];
            if let Err(error) = cluster.world().control.kubectl(&create) {
                assert!(error.contains("AlreadyExists"), "{error}");
            }
            if object["kind"] == "PersistentVolumeClaim" && volumes == Volumes::Snapshots {
                self.fill(cluster, object["metadata"]["name"].as_str().expect("it has a name"));
            }
        }
    }

    /// Restores the files of a member, and lets its init container end.
    pub(super) fn restore_files(&self, cluster: &Cluster, member: &str) {
        self.fill(cluster, &manifests::volume_claim_name(member));
        cluster.kubectl(&["label", "pod", member, &format!("{IGNORED_LABEL}-")]);
    }

    fn fill(&self, cluster: &Cluster, claim: &str) {
        copy_files(&self.dir.join(claim), &volume_of(cluster, claim)).expect("nothing changes it");
    }
}

/// Labels, annotations, finalizers and managed fields stay.
fn for_restore(object: &Value, volumes: Volumes) -> Value {
    let mut object = object.clone();
    let remove = |value: &mut Value, fields: &str| {
        let all = value.as_object_mut().expect("an object");
        all.retain(|name, _| !fields.split(' ').any(|field| field == name));
    };
    remove(&mut object, "status");
    remove(
        &mut object["metadata"],
        "uid resourceVersion generation creationTimestamp ownerReferences",
    );
    object["metadata"]["labels"]["velero.io/backup-name"] = json!("monday");
    object["metadata"]["labels"]["velero.io/restore-name"] = json!("monday-1");
    if object["kind"] == "Service" && object["spec"]["clusterIP"] != "None" {
        remove(&mut object["spec"], "clusterIP clusterIPs");
    }
    if object["kind"] == "Pod" {
        remove(&mut object["spec"], "nodeName priority");
        if volumes == Volumes::Files {
            // The fake kubelet runs it as `quorate --version`, once the label is gone.
            let image = &object["spec"]["containers"][0]["image"];
            let wait = json!([{"name": "restore-wait", "image": image, "args": ["--version"]}]);
            object["spec"]["initContainers"] = wait;
            object["metadata"]["labels"][IGNORED_LABEL] = json!("true");
        }
    }
    object
}
