//! A QuorateCluster under test: changes by a user, its status, and the state of its members.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use testkit::{Etcdctl, eventually};

use crate::member_proxy::MemberProxy;
use crate::world::{Ns, World};

/// Time for one membership change on two busy cores: a Pod, a learner, five seconds until the
/// leader counts it as healthy, a promotion.
pub(crate) const STEP: Duration = Duration::from_secs(60);

const POLL_PAUSE_MIN: Duration = Duration::from_millis(100);
const POLL_PAUSE_MAX: Duration = Duration::from_secs(1);

/// One cluster, in its own namespace.
pub(crate) struct Cluster {
    pub ns: Ns,
    pub name: String,
    world: &'static World,
}

/// The default spec of tests: small, and without waiting times.
pub(crate) fn spec(replicas: u32) -> Value {
    json!({
        "replicas": replicas,
        "version": testkit::VERSION,
        "image": {"repository": "registry.invalid/quorate"},
        "storage": {"size": "1Gi"},
        "membership": {"minHealthySeconds": 0, "replaceFailedAfter": "3s", "maxReplacementsPerHour": 60},
    })
}

impl Cluster {
    /// Applies a cluster with this spec in a new namespace.
    pub(crate) fn create(world: &'static World, word: &str, spec: &Value) -> Self {
        Self::create_in(world, Ns::new(world, word), spec)
    }

    /// The same, with a proxy in front of its members.
    pub(crate) fn with_member_proxy(world: &'static World, word: &str, spec: &Value) -> Self {
        let ns = Ns::new(world, word);
        let calls = MemberProxy::new(world.client.clone(), &ns.name);
        world.kubelet.set_member_proxy(&ns.name, calls);
        Self::create_in(world, ns, spec)
    }

    /// The same, in this namespace.
    pub(crate) fn create_in(world: &'static World, ns: Ns, spec: &Value) -> Self {
        let cluster = Self::planned_in(world, ns);
        cluster.apply(spec);
        cluster
    }

    /// Creates only the namespace.
    pub(crate) fn planned(world: &'static World, word: &str) -> Self {
        Self::planned_in(world, Ns::new(world, word))
    }

    /// The same in this namespace.
    pub(crate) fn planned_in(world: &'static World, ns: Ns) -> Self {
        Self { ns, name: "q".to_owned(), world }
    }

    pub(crate) fn world(&self) -> &'static World {
        self.world
    }

    pub(crate) fn apply(&self, spec: &Value) {
        self.try_apply(spec).unwrap_or_else(|error| panic!("{error}"));
    }

    /// kubectl apply, which may fail.
    pub(crate) fn try_apply(&self, spec: &Value) -> Result<String, String> {
        self.world.apply(&json!({
            "apiVersion": "quorate.dev/v1alpha1", "kind": "QuorateCluster",
            "metadata": {"name": self.name, "namespace": self.ns.name},
            "spec": spec,
        }))
    }

    /// kubectl in the cluster's namespace, which must succeed.
    pub(crate) fn kubectl(&self, words: &[&str]) -> String {
        let mut all = vec!["-n", self.ns.name.as_str()];
        all.extend(words);
        self.world.kubectl(&all)
    }

    pub(crate) fn scale(&self, replicas: u32) {
        self.kubectl(&["scale", "qc", &self.name, &format!("--replicas={replicas}")]);
    }

    pub(crate) fn patch(&self, spec: &Value) {
        let patch = json!({"spec": spec}).to_string();
        self.kubectl(&["patch", "qc", &self.name, "--type=merge", "-p", &patch]);
    }

    /// Marks the volume of a member's claim as lost, and deletes its Pod.
    pub(crate) fn lose_volume(&self, member: &str) {
        let claim = format!("data-{member}");
        let lost = json!({"status": {"phase": "Lost"}}).to_string();
        let patch = ["patch", "pvc", &claim, "--subresource=status", "--type=merge", "-p", &lost];
        self.kubectl(&patch);
        self.kubectl(&["delete", "pod", member, "--wait=false", "--grace-period=1"]);
    }

    /// Limits the number of objects of a kind in the namespace.
    pub(crate) fn set_quota(&self, kind: &str, limit: u32) {
        self.world
            .apply(&json!({"apiVersion": "v1", "kind": "ResourceQuota",
                "metadata": {"name": "few", "namespace": self.ns.name},
                "spec": {"hard": {kind: limit.to_string()}}}))
            .expect("the quota is accepted");
    }

    /// Objects of a kind in the namespace.
    pub(crate) fn list(&self, kind: &str) -> Vec<Value> {
        let path = match kind {
            _ if kind.starts_with("quorate") => "/apis/quorate.dev/v1alpha1",
            "poddisruptionbudgets" => "/apis/policy/v1",
            "networkpolicies" => "/apis/networking.k8s.io/v1",
            "events" => "/apis/events.k8s.io/v1",
            _ => "/api/v1",
        };
        let uri = format!("{path}/namespaces/{}/{kind}", self.ns.name);
        let request = http::Request::get(uri).body(Vec::new()).expect("the request is valid");
        let list: Value =
            self.world.wait(self.world.client.request(request)).expect("the list succeeds");
        list["items"].as_array().cloned().unwrap_or_default()
    }

    /// The cluster's object, or null.
    pub(crate) fn object(&self) -> Value {
        self.list("quorateclusters")
            .into_iter()
            .find(|object| object["metadata"]["name"] == self.name)
            .unwrap_or_default()
    }

    pub(crate) fn status(&self) -> Value {
        self.object()["status"].clone()
    }

    /// Waits until the condition holds for the cluster's object. A panic prints its last state.
    pub(crate) fn until(
        &self,
        description: &str,
        within: Duration,
        holds: impl Fn(&Value) -> bool,
    ) -> Value {
        let began = Instant::now();
        eventually(&format!("{description} of {}", self.ns.name), within, || {
            let asked = Instant::now();
            let object = self.object();
            if holds(&object) {
                return Ok(object);
            }
            // Waiting tests ask a slow API server less often, so that it has time for the operators.
            std::thread::sleep((asked.elapsed() * 4).clamp(POLL_PAUSE_MIN, POLL_PAUSE_MAX));
            // Only the last error is shown, and a summary costs the shared API server two lists.
            Err(if began.elapsed() < within { String::new() } else { self.summary(&object) })
        })
    }

    fn summary(&self, object: &Value) -> String {
        let status = &object["status"];
        let names = |kind: &str| -> Vec<String> {
            self.list(kind)
                .iter()
                .map(|object| {
                    let deleted = if object["metadata"]["deletionTimestamp"].is_null() {
                        ""
                    } else {
                        " (deleted)"
                    };
                    format!("{}{deleted}", object["metadata"]["name"].as_str().unwrap_or_default())
                })
                .collect()
        };
        format!(
            "target {} operation {} blocked {} waiting {} quorum {} members {} pods {:?} claims {:?}",
            status["target"]["replicas"],
            status["operation"],
            status["blocked"],
            status["waiting"],
            status["quorum"],
            status["members"]
                .as_array()
                .map(|all| all
                    .iter()
                    .map(|member| format!(
                        "{} {} {}",
                        member["name"], member["role"], member["health"]
                    ))
                    .collect::<Vec<_>>()
                    .join(", "))
                .unwrap_or_default(),
            names("pods"),
            names("persistentvolumeclaims"),
        )
    }

    /// Waits until the cluster is Ready with this number of voters and without an operation.
    pub(crate) fn until_ready(&self, voters: u32, within: Duration) -> Value {
        let object = self.until(&format!("{voters} voters, ready"), within, |object| {
            let status = &object["status"];
            status["observedGeneration"] == object["metadata"]["generation"]
                && condition(object, "Ready") == "True"
                && status["quorum"]["voters"] == voters
                && status["quorum"]["learners"] == 0
                && status["operation"].is_null()
        });
        assert_eq!(object["status"]["readyReplicas"], voters);
        object
    }

    /// Waits until `status.waiting` has this reason.
    pub(crate) fn until_waiting(&self, reason: &str, within: Duration) -> Value {
        self.until(&format!("reason {reason}"), within, |object| {
            reasons(object).iter().any(|found| found == reason)
        })
    }

    /// The client endpoints of the ready members.
    pub(crate) fn endpoints(&self) -> Vec<String> {
        self.world
            .kubelet
            .ready_addresses(&self.ns.name)
            .iter()
            .map(|address| format!("{address}:2379"))
            .collect()
    }

    /// etcdctl for the ready members, without TLS.
    pub(crate) fn etcdctl(&self) -> Etcdctl {
        Etcdctl::new(&self.until_endpoints()).expect("etcdctl was found before")
    }

    /// Waits for a ready member. The fake kubelet may detect its readiness later than the operator.
    pub(crate) fn until_endpoints(&self) -> Vec<String> {
        eventually("a ready member", STEP, || {
            let endpoints = self.endpoints();
            if endpoints.is_empty() {
                std::thread::sleep(Duration::from_millis(50));
                return Err("no member is ready".to_owned());
            }
            Ok(endpoints)
        })
    }

    pub(crate) fn address(&self, member: &str) -> String {
        self.list("pods")
            .iter()
            .find(|pod| pod["metadata"]["name"] == member)
            .and_then(|pod| pod["status"]["podIP"].as_str().map(str::to_owned))
            .unwrap_or_else(|| panic!("{member} has no Pod with an address"))
    }

    /// Members by name, with ID and whether they are learners, from the member list.
    pub(crate) fn member_list(&self) -> BTreeMap<String, (u64, bool)> {
        let etcdctl = match self.status()["clientSecretName"].as_str() {
            // The addresses of members are not in every certificate.
            Some(name) => {
                crate::tls::etcdctl(self, name).flag("--insecure-skip-tls-verify", "true")
            }
            None => self.etcdctl(),
        };
        let list = etcdctl.json(&["member", "list"]);
        list["members"]
            .as_array()
            .expect("the value is a list")
            .iter()
            .map(|member| {
                let learner = member["isLearner"].as_bool().unwrap_or_default();
                let name = member["name"].as_str().unwrap_or_default().to_owned();
                (name, (member["ID"].as_u64().unwrap_or_default(), learner))
            })
            .collect()
    }

    /// Names of the QuorateMember objects.
    pub(crate) fn members(&self) -> Vec<String> {
        names(&self.list("quoratemembers"))
    }

    /// Waits for an Event of the cluster with this reason.
    pub(crate) fn until_event(&self, reason: &str) {
        eventually(&format!("an Event {reason}"), STEP, || {
            let reasons: Vec<String> = self
                .list("events")
                .iter()
                .filter(|event| event["regarding"]["kind"] == "QuorateCluster")
                .filter_map(|event| event["reason"].as_str().map(str::to_owned))
                .collect();
            if reasons.iter().any(|found| found == reason) {
                Ok(())
            } else {
                Err(format!("{reasons:?}"))
            }
        });
    }

    /// Waits until exactly the objects of this number of members exist.
    ///
    /// A cluster may be Ready before the last Pod of a removed member is deleted.
    pub(crate) fn assert_only_objects_of(&self, members: usize) {
        eventually(&format!("the objects of {members} members"), STEP, || {
            let objects = sorted(self.members());
            let pods = sorted(names(&self.list("pods")));
            let claims: Vec<String> = self
                .list("persistentvolumeclaims")
                .iter()
                .filter(|claim| claim["metadata"]["labels"]["quorate.dev/released"] != "true")
                .filter_map(|claim| claim["metadata"]["name"].as_str())
                .filter_map(|name| name.strip_prefix("data-").map(str::to_owned))
                .collect();
            let claims = sorted(claims);
            let listed = sorted(self.member_list().into_keys().collect());
            let equal = pods == objects && claims == objects && listed == objects;
            if equal && objects.len() == members {
                Ok(())
            } else {
                Err(format!(
                    "objects {objects:?}, Pods {pods:?}, claims {claims:?}, members {listed:?}"
                ))
            }
        });
    }
}

pub(crate) fn names(objects: &[Value]) -> Vec<String> {
    objects
        .iter()
        .filter_map(|object| object["metadata"]["name"].as_str().map(str::to_owned))
        .collect()
}

fn sorted(mut words: Vec<String>) -> Vec<String> {
    words.sort();
    words
}

/// The status of a condition; empty if it is absent.
pub(crate) fn condition(object: &Value, kind: &str) -> String {
    object["status"]["conditions"]
        .as_array()
        .into_iter()
        .flatten()
        .find(|condition| condition["type"] == kind)
        .and_then(|condition| condition["status"].as_str())
        .unwrap_or_default()
        .to_owned()
}

/// The reasons in `status.waiting`.
pub(crate) fn reasons(object: &Value) -> Vec<String> {
    object["status"]["waiting"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(|wait| wait["reason"].as_str().map(str::to_owned))
        .collect()
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for member in self.members() {
                let log = self.world.kubelet.log(&self.ns.name, &member);
                let lines: Vec<&str> = log.lines().collect();
                let tail = lines[lines.len().saturating_sub(15)..].join("\n");
                eprintln!("--- log of {member}\n{tail}");
            }
        }
    }
}
