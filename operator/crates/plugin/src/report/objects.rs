//! Reads the objects that belong to a cluster, and the Pods of its operator.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, bail};
use manifests::CLUSTER_LABEL;
use manifests::backup::BACKUP_OF_LABEL;
use serde_json::Value;

use super::Flags;
use super::requests::{Requests, in_parallel};
use crate::backup::{BACKUPS, SCHEDULES};
use crate::kubectl::{CLUSTERS, MEMBERS};

/// Of one kind, only so many of the newest objects are kept: a cluster can have thousands of backups.
const OBJECTS_MAX: usize = 100;
const EVENTS_MAX: usize = 2000;

/// Where the manual installs the operator.
const OPERATOR_NAMESPACE: &str = "quorate-system";
pub(super) const OPERATOR_CONTAINER: &str = "operator";

/// A group of objects, which is one file of the report.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Group {
    Cluster,
    Members,
    Pods,
    Claims,
    Services,
    Budget,
    NetworkPolicy,
    Schedules,
    Backups,
    BackupPods,
    Events,
    Nodes,
    OperatorPods,
}

impl Group {
    pub(super) fn file(self) -> String {
        let name = match self {
            Self::Cluster => "cluster",
            Self::Members => "members",
            Self::Pods => "pods",
            Self::Claims => "claims",
            Self::Services => "services",
            Self::Budget => "budget",
            Self::NetworkPolicy => "network-policy",
            Self::Schedules => "schedules",
            Self::Backups => "backups",
            Self::BackupPods => "backup-pods",
            Self::Events => "events",
            Self::Nodes => "nodes",
            Self::OperatorPods => "operator-pods",
        };
        format!("objects/{name}.json")
    }
}

pub(super) struct Objects {
    pub name: String,
    pub namespace: String,
    /// Without the groups that could not be read.
    pub groups: BTreeMap<Group, Vec<Value>>,
}

impl Objects {
    /// Fails only if nothing of the cluster is found. A deleted cluster may have left Pods or claims.
    pub(super) fn read(requests: &Requests, flags: &Flags) -> Result<Self> {
        let name = flags.name.as_str();
        let own = format!("--selector={CLUSTER_LABEL}={name}");
        let of_backups = format!("--selector={BACKUP_OF_LABEL}={name}");
        let queries: [(Group, &[&str]); 11] = [
            (Group::Cluster, &[CLUSTERS, name]),
            (Group::Members, &[MEMBERS]),
            (Group::Pods, &["pods", &own]),
            (Group::Claims, &["persistentvolumeclaims"]),
            (Group::Services, &["services", &own]),
            (Group::Budget, &["poddisruptionbudgets.policy", &own]),
            (Group::NetworkPolicy, &["networkpolicies.networking.k8s.io", &own]),
            (Group::Schedules, &[SCHEDULES]),
            (Group::Backups, &[BACKUPS]),
            (Group::BackupPods, &["pods", &of_backups]),
            (Group::Events, &["events"]),
        ];
        let results = in_parallel(&queries, |(group, words)| (*group, requests.get(words)));
        let mut objects =
            Self { name: name.to_owned(), namespace: String::new(), groups: BTreeMap::new() };
        let mut cluster_error = None;
        for (group, result) in results {
            match result {
                Ok(found) => drop(objects.groups.insert(group, found)),
                Err(error) => {
                    requests.gap(&group.file(), &format!("{error:#}"));
                    cluster_error = cluster_error.or((group == Group::Cluster).then_some(error));
                }
            }
        }
        objects.keep_own();
        let Some(any) = objects.groups.values().flatten().next() else {
            match cluster_error {
                Some(error) => return Err(error),
                None => bail!("found no object of {name}"),
            }
        };
        objects.namespace = text(any, "/metadata/namespace").to_owned();

        let (nodes, operators) = std::thread::scope(|scope| {
            let nodes = scope.spawn(|| objects.read_nodes(requests));
            let operators = objects.read_operators(requests, flags);
            (nodes.join().expect("no thread panics"), operators)
        });
        objects.groups.insert(Group::Nodes, nodes);
        let operators = requests.or_gap("the operator's Pods, logs and metrics", operators);
        objects.groups.extend(operators.map(|pods| (Group::OperatorPods, pods)));
        objects.keep_newest(requests);
        Ok(objects)
    }

    pub(super) fn of(&self, group: Group) -> &[Value] {
        self.groups.get(&group).map_or(&[], Vec::as_slice)
    }

    /// Removes the objects of other clusters from the groups that no label selects.
    fn keep_own(&mut self) {
        let cluster = self.name.clone();
        for group in [Group::Members, Group::Schedules, Group::Backups] {
            self.retain(group, |object| text(object, "/spec/clusterName") == cluster);
        }
        let is_member = |name: &str| manifests::member_number(&cluster, name).is_some();
        let is_claim = |name: &str| manifests::member_of_volume_claim(name).is_some_and(is_member);
        let savers = self.of(Group::Schedules).iter().chain(self.of(Group::Backups));
        let stores = savers.clone().map(|saver| text(saver, "/spec/store/volume/claimName"));
        let stores: BTreeSet<String> = stores.map(str::to_owned).collect();
        let savers: BTreeSet<String> = savers.map(|saver| name_of(saver).to_owned()).collect();
        self.retain(Group::Claims, |claim| {
            is_claim(name_of(claim)) || stores.contains(name_of(claim))
        });

        let groups = self.groups.iter().filter(|(group, _)| **group != Group::Events);
        let known: BTreeSet<(String, String)> = groups
            .flat_map(|(_, objects)| objects)
            .map(|object| (text(object, "/kind").to_owned(), name_of(object).to_owned()))
            .collect();
        // The Events of deleted objects often have the cause.
        self.retain(Group::Events, |event| {
            let kind = text(event, "/involvedObject/kind");
            let name = text(event, "/involvedObject/name");
            let is_task = || name.rsplit_once('-').is_some_and(|(owner, _)| savers.contains(owner));
            known.contains(&(kind.to_owned(), name.to_owned()))
                || match kind {
                    "QuorateCluster" => name == cluster,
                    "QuorateMember" => is_member(name),
                    "Pod" => is_member(name) || is_task(),
                    "PersistentVolumeClaim" => is_claim(name),
                    _ => false,
                }
        });
    }

    fn retain(&mut self, group: Group, keeps: impl Fn(&Value) -> bool) {
        if let Some(objects) = self.groups.get_mut(&group) {
            objects.retain(keeps);
        }
    }

    fn keep_newest(&mut self, requests: &Requests) {
        for (group, objects) in &mut self.groups {
            objects.sort_by_cached_key(|object| {
                let times =
                    ["/metadata/creationTimestamp", "/lastTimestamp", "/series/lastObservedTime"];
                times.map(|time| text(object, time).to_owned()).into_iter().max()
            });
            let limit = if *group == Group::Events { EVENTS_MAX } else { OBJECTS_MAX };
            let older = objects.len().saturating_sub(limit);
            if older > 0 {
                objects.drain(..older);
                requests.gap(&group.file(), &format!("{older} objects before the newest {limit}"));
            }
        }
    }

    /// The nodes of the Pods, and those of the claims, whose Pods may be waiting for them.
    fn read_nodes(&self, requests: &Requests) -> Vec<Value> {
        let pods = self.of(Group::Pods).iter().chain(self.of(Group::BackupPods));
        let of_claims = self.of(Group::Claims).iter();
        let names: BTreeSet<&str> = pods
            .map(|pod| text(pod, "/spec/nodeName"))
            .chain(of_claims.map(|claim| {
                text(claim, "/metadata/annotations/volume.kubernetes.io~1selected-node")
            }))
            .filter(|name| !name.is_empty())
            .collect();
        let read = |name: &&str| {
            requests.or_gap(&format!("the node {name}"), requests.get(&["nodes", "--", name]))
        };
        in_parallel(&Vec::from_iter(names), read).into_iter().flatten().flatten().collect()
    }

    /// The Pods of all operators that watch the namespace.
    fn read_operators(&self, requests: &Requests, flags: &Flags) -> Result<Vec<Value>> {
        let selector = format!("--selector={}", flags.operator_selector);
        let namespace = |name: &str| format!("--namespace={name}");
        let places = match &flags.operator_namespace {
            Some(name) => vec![namespace(name)],
            None => vec![
                "--all-namespaces".to_owned(),
                namespace(&self.namespace),
                namespace(OPERATOR_NAMESPACE),
            ],
        };
        let mut errors = Vec::new();
        for result in in_parallel(&places, |place| requests.get(&["pods", &selector, place])) {
            match result {
                Ok(mut pods) => {
                    pods.retain(|pod| watches(pod, &self.namespace));
                    if !pods.is_empty() {
                        return Ok(pods);
                    }
                }
                Err(error) => errors.push(format!("; {error:#}")),
            }
        }
        bail!(
            "found no Pod with the labels {} that watches {}; set --operator-namespace or --operator-selector{}",
            flags.operator_selector,
            self.namespace,
            errors.first().map_or("", String::as_str)
        )
    }
}

fn watches(pod: &Value, namespace: &str) -> bool {
    let mut containers = list(pod, "/spec/containers").iter();
    let Some(operator) = containers.find(|container| container["name"] == OPERATOR_CONTAINER)
    else {
        return false;
    };
    let arguments = list(operator, "/args").iter().filter_map(Value::as_str);
    let lists = arguments.filter_map(|argument| argument.strip_prefix("--namespace="));
    let watched: Vec<&str> =
        lists.flat_map(|names| names.split(',')).filter(|name| !name.is_empty()).collect();
    watched.is_empty() || watched.contains(&namespace)
}

/// The string at a JSON pointer; empty if there is none.
pub(super) fn text<'a>(object: &'a Value, pointer: &str) -> &'a str {
    object.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
}

/// The list at a JSON pointer; empty if there is none.
pub(super) fn list<'a>(object: &'a Value, pointer: &str) -> &'a [Value] {
    object.pointer(pointer).and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

pub(super) fn name_of(object: &Value) -> &str {
    text(object, "/metadata/name")
}
