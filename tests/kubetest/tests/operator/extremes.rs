//! Objects with extreme values that the API server accepts: the operator continues with the others, and
//! each can be deleted.

mod generated;

use kube::api::{Patch, PatchParams, PostParams};
use kube::core::Request;
use serde_json::{Value, json};
use testkit::eventually;

use crate::cluster::{Cluster, STEP, names, spec};
use crate::crds::with;
use crate::fake_kubelet::IGNORED_LABEL;
use crate::operator::{Operator, Options};
use crate::world::{World, world};

const CLUSTER: &str = "QuorateCluster";
const MEMBER: &str = "QuorateMember";
const BACKUP: &str = "QuorateBackup";
const SCHEDULE: &str = "QuorateBackupSchedule";
const KINDS: [&str; 4] = [CLUSTER, MEMBER, BACKUP, SCHEDULE];

/// Valid for Go, and after the last time of jiff.
const LAST_SECOND: &str = "9999-12-31T23:59:59Z";

/// A namespace in which no Pod runs, and another one. Each has a cluster `q`: the first one shares the
/// watches with the extreme objects, the second one the process.
struct Tenants {
    neighbor: Cluster,
    bystander: Cluster,
}

impl Tenants {
    fn new(world: &'static World, word: &str) -> Self {
        let neighbor = Cluster::planned(world, word);
        world.kubelet.set_schedulable(&neighbor.ns.name, false);
        neighbor.apply(&spec(1));
        let bystander = Cluster::create(world, &format!("{word}-other"), &spec(1));
        Self { neighbor, bystander }
    }

    fn operator(&self) -> Operator {
        let mut options = Options::of(&self.neighbor.ns.name);
        options
            .flags
            .push(format!("--namespace={0},{1}", self.neighbor.ns.name, self.bystander.ns.name));
        Operator::start(self.neighbor.world(), &options)
    }

    fn requests(&self, kind: &str) -> Request {
        let group =
            if kind.starts_with("Quorate") { "apis/quorate.dev/v1alpha1" } else { "api/v1" };
        Request::new(format!("/{group}/namespaces/{}/{}", self.neighbor.ns.name, plural(kind)))
    }

    /// As plain JSON, because no type accepts all of these objects.
    fn send(&self, request: http::Request<Vec<u8>>) -> Result<Value, String> {
        let world = self.neighbor.world();
        world.wait(world.client.request(request)).map_err(|error| error.to_string())
    }

    /// Creates the smallest object of a kind, with a change.
    fn create(&self, kind: &str, name: &str, change: &Value) -> Result<Value, String> {
        let store = json!({"volume": {"claimName": "backups"}});
        let spec = match kind {
            CLUSTER => spec(1),
            MEMBER => {
                json!({"clusterName": "nobody", "number": 0, "template": {"version": "0.1.0"}})
            }
            BACKUP => json!({"clusterName": "q", "store": store}),
            SCHEDULE => json!({"clusterName": "q", "store": store, "schedule": "@daily"}),
            _ => json!({"containers": [{"name": "a", "image": "a"}]}),
        };
        let version = if KINDS.contains(&kind) { "quorate.dev/v1alpha1" } else { "v1" };
        let object =
            json!({"apiVersion": version, "kind": kind, "metadata": {"name": name}, "spec": spec});
        let body = with(object, change).to_string().into_bytes();
        self.send(self.requests(kind).create(&PostParams::default(), body).unwrap())
    }

    /// A change with a status goes to that subresource.
    fn patch(&self, kind: &str, name: &str, change: &Value) -> Result<Value, String> {
        let requests = self.requests(kind);
        let params = PatchParams::default();
        let patch = Patch::Merge(change);
        let request = match change.get("status") {
            Some(_) => requests.patch_subresource("status", name, &params, &patch),
            None => requests.patch(name, &params, &patch),
        };
        self.send(request.unwrap())
    }

    fn delete(&self, kind: &str, name: &str) {
        // The operator or the garbage collector may have deleted it.
        let _ = self.send(self.requests(kind).delete(name, &Default::default()).unwrap());
    }

    /// Waits until `remains` holds for no object of the kind.
    fn until_none(&self, what: &str, kind: &str, remains: impl Fn(&Value) -> bool) {
        eventually(&format!("{what}: {kind}"), STEP * 2, || {
            let mut all = self.neighbor.list(&plural(kind));
            all.retain(&remains);
            let Some(first) = all.first_mut() else {
                return Ok(());
            };
            std::thread::sleep(std::time::Duration::from_millis(200));
            first["metadata"]["managedFields"].take();
            Err(format!("{:.3000} of {:?}", first.to_string(), names(&all)))
        });
    }

    /// Deletes the Pods of both clusters `q`, which the operator must create again.
    fn assert_others_are_repaired(&self) {
        self.bystander.until_ready(1, STEP * 2);
        for cluster in [&self.neighbor, &self.bystander] {
            let other_than = |old: &Value| {
                eventually("a new Pod q-0", STEP, || {
                    let pods = cluster.list("pods");
                    let pod = pods.iter().find(|pod| pod["metadata"]["name"] == "q-0");
                    let uid = pod.map(|pod| pod["metadata"]["uid"].clone());
                    uid.filter(|uid| uid != old).ok_or(cluster.status().to_string())
                })
            };
            let old = other_than(&Value::Null);
            cluster.kubectl(&["delete", "pod", "q-0", "--wait=false"]);
            other_than(&old);
        }
    }
}

fn plural(kind: &str) -> String {
    format!("{}s", kind.to_lowercase())
}

fn stalled(object: &Value) -> Option<&Value> {
    let conditions = object["status"]["conditions"].as_array()?;
    conditions.iter().find(|condition| condition["type"] == "Stalled")
}

#[test]
fn an_unreadable_object_is_reported_and_stops_no_other() {
    let Some(world) = world("an_unreadable_object_is_reported_and_stops_no_other") else {
        return;
    };
    let tenants = Tenants::new(world, "unreadable");
    let create = |kind, name, change| tenants.create(kind, name, &change).unwrap();
    let set = |kind, name, status| tenants.patch(kind, name, &json!({"status": status})).unwrap();
    let held = |finalizer: &str| json!({"metadata": {"finalizers": [finalizer]}});
    for name in ["status", "pod", "member", "record"] {
        create(CLUSTER, name, held(crd::CLUSTER_FINALIZER));
    }
    set(CLUSTER, "status", json!({"quorum": {"since": LAST_SECOND}}));
    set(CLUSTER, "record", json!({"target": {"version": "next"}}));
    let labels = json!({manifests::CLUSTER_LABEL: "pod", IGNORED_LABEL: ""});
    create("Pod", "odd", json!({"metadata": {"labels": labels}}));
    set("Pod", "odd", json!({"startTime": LAST_SECOND}));
    create(
        MEMBER,
        "member-0",
        with(held(crd::MEMBER_FINALIZER), &json!({"spec": {"clusterName": "member"}})),
    );
    set(MEMBER, "member-0", json!({"since": LAST_SECOND}));
    create(MEMBER, "nobody-0", held(crd::MEMBER_FINALIZER));
    let of_schedule = json!({"metadata": {"labels": {crd::SCHEDULE_LABEL: "good"}}, "spec": {"deletionPolicy": "Delete"}});
    create(BACKUP, "status", with(held(crd::BACKUP_FINALIZER), &of_schedule));
    let condition = json!({"type": "Other", "status": "True", "reason": "A", "message": "", "lastTransitionTime": LAST_SECOND});
    set(BACKUP, "status", json!({"conditions": [condition]}));
    create(SCHEDULE, "good", json!({}));
    // Managed fields are no reason to fail.
    let mut deep = json!({});
    for _ in 0..100 {
        deep = json!({"f:a": deep});
    }
    let fields = json!({"metadata": {"managedFields": [{
        "manager": "odd", "operation": "Update", "apiVersion": "quorate.dev/v1alpha1",
        "time": LAST_SECOND, "fieldsType": "FieldsV1", "fieldsV1": {"f:spec": {"f:version": {}}, "f:x": deep},
    }]}});
    let stored = tenants.patch(CLUSTER, "q", &fields).unwrap();
    assert!(stored.to_string().contains(LAST_SECOND), "{stored}");

    // The lists at the start meet those objects, and a watch meets this one.
    let operator = tenants.operator();
    operator.until_first_reconcile();
    create(SCHEDULE, "status", json!({"spec": {"suspend": true}}));
    set(SCHEDULE, "status", json!({"nextScheduleTime": LAST_SECOND}));
    for (kind, name, expected) in [
        (CLUSTER, "status", "cannot read QuorateCluster status: in status.quorum"),
        (CLUSTER, "pod", "cannot read Pod odd: in status.startTime"),
        (CLUSTER, "member", "cannot read QuorateMember member-0: in status.since"),
        (CLUSTER, "record", "status.target.version"),
        (BACKUP, "status", "cannot read QuorateBackup status"),
        (SCHEDULE, "status", "cannot read QuorateBackupSchedule status"),
    ] {
        tenants.until_none(expected, kind, |object| {
            object["metadata"]["name"] == name
                && !stalled(object).is_some_and(|message| message.to_string().contains(expected))
        });
    }
    tenants.neighbor.until_event("Unreadable");
    assert!(operator.metrics().contains("cluster=\"pod\",reason=\"Unreadable\"} 1"));
    tenants.assert_others_are_repaired();
    eventually("a backup of the schedule", STEP, || {
        let all = names(&tenants.neighbor.list("quoratebackups"));
        let found = all.iter().any(|name| name.starts_with("good-"));
        found.then_some(()).ok_or(format!("{all:?}"))
    });

    // A correction ends the report.
    set(SCHEDULE, "status", json!({"nextScheduleTime": null}));
    tenants.until_none("the end of the report", SCHEDULE, |object| {
        object["metadata"]["name"] == "status" && stalled(object).is_some()
    });
    for (kind, name) in [
        (MEMBER, "member-0"),
        (MEMBER, "nobody-0"),
        (CLUSTER, "status"),
        (CLUSTER, "pod"),
        (CLUSTER, "record"),
        (BACKUP, "status"),
    ] {
        tenants.delete(kind, name);
        tenants.until_none("the deletion", kind, |object| {
            object["metadata"]["name"] == name
                && object["metadata"]["deletionTimestamp"].is_string()
        });
    }
    tenants.neighbor.until_event("CleanupSkipped");
    tenants.delete("Pod", "odd");
    operator.assert_permissions_suffice();
}
