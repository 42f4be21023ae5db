//! The commands of docs/kubernetes/storage.md while a client writes. The test acts as the storage driver.

use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};
use testkit::eventually;

use crate::cluster::{Cluster, STEP, names, spec};
use crate::operator::{Operator, Options};
use crate::pages::Page;
use crate::world::{World, whole, world};
use crate::writer::Writer;

const CLAIMS: &str = "persistentvolumeclaims";

/// Grows the claims of a cluster as a resizer and a kubelet do, and asserts that only one grows at a
/// time. `offline`: a device grows only while its member has no Pod.
fn resize(cluster: &Cluster, size: &str, offline: bool) {
    let growing = || {
        let mut claims = cluster.list(CLAIMS);
        claims
            .retain(|claim| claim["spec"]["resources"]["requests"] != claim["status"]["capacity"]);
        assert!(claims.len() <= 1, "{:?} grow together", names(&claims));
        names(&claims).pop().ok_or("no claim grows".to_owned())
    };
    for _ in cluster.members() {
        let claim = eventually("a larger request", STEP, growing);
        let member = claim.trim_start_matches("data-").to_owned();
        let until_pod = |exists: bool| {
            cluster.until(&format!("a Pod of {member}: {exists}"), STEP, |_| {
                names(&cluster.list("pods")).contains(&member) == exists
            });
            assert_eq!(growing().as_ref(), Ok(&claim));
        };
        cluster.until_waiting("VolumeGrowing", STEP);
        until_pod(!offline);
        report_grown_device(cluster, &claim);
        until_pod(true);
        report_capacity(cluster, &claim, size);
    }
}

/// One step of a driver that grows only volumes without a Pod. It does not wait.
pub(crate) fn resize_offline(cluster: &Cluster, size: &str) {
    let mut claims = cluster.list(CLAIMS);
    claims.retain(|claim| claim["spec"]["resources"]["requests"] != claim["status"]["capacity"]);
    assert!(claims.len() <= 1, "{:?} grow together", names(&claims));
    let pods = names(&cluster.list("pods"));
    assert!(pods.len() + 1 >= cluster.members().len(), "only {pods:?} run");
    let Some(claim) = names(&claims).pop() else {
        return;
    };
    let has_pod = pods.iter().any(|pod| claim == format!("data-{pod}"));
    match (claims[0]["status"]["conditions"].is_array(), has_pod) {
        (false, false) => report_grown_device(cluster, &claim),
        (true, true) => report_capacity(cluster, &claim, size),
        _ => {}
    }
}

fn report_grown_device(cluster: &Cluster, claim: &str) {
    let condition = json!({"type": "FileSystemResizePending", "status": "True",
        "lastTransitionTime": Timestamp::now().to_string()});
    report(cluster, claim, &json!({"conditions": [condition]}));
}

fn report_capacity(cluster: &Cluster, claim: &str, size: &str) {
    report(cluster, claim, &json!({"conditions": null, "capacity": {"storage": size}}));
}

fn report(cluster: &Cluster, claim: &str, status: &Value) {
    let patch = format!("--patch={}", json!({"status": status}));
    cluster.kubectl(&["patch", "pvc", claim, "--subresource=status", "--type=merge", &patch]);
}

/// Creates `standard`, whose volumes can grow, and `local-ssd`.
pub(crate) fn create_classes(world: &World) {
    for (name, grows) in [("standard", true), ("local-ssd", false)] {
        let class = json!({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass",
            "metadata": {"name": name}, "provisioner": "test", "allowVolumeExpansion": grows});
        world.apply(&class).expect("the class is valid");
    }
}

/// Class and size of the claims that members use.
pub(crate) fn volumes(cluster: &Cluster) -> String {
    let fields = "{.spec.storageClassName}:{.status.capacity.storage}";
    let output = format!("--output=jsonpath={{range .items[*]}}{fields} {{end}}");
    cluster.kubectl(&["get", "pvc", "--selector=!quorate.dev/released", &output])
}

/// Runs a change while a client writes, and prints the longest time without a write.
fn while_writing(cluster: &Cluster, voters: u32, what: &str, change: impl FnOnce()) {
    let writer = Writer::start(cluster.world(), cluster);
    writer.until_more_writes(10);
    change();
    cluster.until_ready(voters, STEP * 3);
    writer.until_more_writes(10);
    let (written, voters) = writer.check(cluster.world(), cluster);
    Writer::assert_one_at_a_time(&voters);
    eprintln!("{what}: longest write gap {:?}", written.longest_gap);
}

#[test]
fn volumes_grow_and_are_replaced_one_at_a_time() {
    let Some(world) = world("volumes_grow_and_are_replaced_one_at_a_time") else {
        return;
    };
    create_classes(world);
    let mut cluster = Cluster::planned(world, "grow");
    cluster.name = "orders".to_owned();
    let mut first = spec(3);
    first["storage"]["className"] = json!("standard");
    cluster.apply(&first);
    let operator = Operator::start(world, &Options::of(&cluster.ns.name));
    let mut page = Page::open(world, &cluster.ns.name, "kubernetes/storage.md");
    cluster.until_ready(3, STEP * 2);

    let pods = operator.created_pods().len();
    while_writing(&cluster, 3, "online", || {
        page.run("Grow volumes");
        resize(&cluster, "20Gi", false);
    });
    assert_eq!(operator.created_pods().len(), pods, "no member restarts");
    while_writing(&cluster, 3, "offline", || {
        page.run("Drivers that need a stop");
        resize(&cluster, "40Gi", true);
    });
    assert_eq!(operator.created_pods().len(), pods + 3);
    assert_eq!(volumes(&cluster), "standard:40Gi ".repeat(3));

    let voters = if whole() { 3 } else { 1 };
    cluster.scale(voters);
    cluster.until_ready(voters, STEP * 2);
    while_writing(&cluster, voters, "replaced", || {
        page.run("Change the class, or shrink");
    });
    assert_eq!(volumes(&cluster), "local-ssd:10Gi ".repeat(voters as usize));
    operator.assert_permissions_suffice();

    // The API server rejects the growth of this class, and the larger quota waits for the volume.
    let quota =
        || cluster.etcdctl().json(&["endpoint", "status"])[0]["Status"]["dbSizeQuota"].clone();
    page.run("Raise the quota");
    cluster.until("advice", STEP, |object| {
        object["status"]["blocked"].to_string().contains("expansion to Replace")
    });
    assert_eq!(quota(), 2_i64 << 30);
    page.run("Classes without expansion");
    cluster.until_ready(voters, STEP * 3);
    cluster.assert_only_objects_of(voters as usize);
    assert_eq!(volumes(&cluster), "local-ssd:32Gi ".repeat(voters as usize));
    assert_eq!(quota(), 12_i64 << 30);
    page.finish();
}

#[test]
fn a_cluster_without_claims_keeps_its_data_while_pods_are_replaced() {
    let Some(world) = world("a_cluster_without_claims_keeps_its_data_while_pods_are_replaced")
    else {
        return;
    };
    let mut first = spec(1);
    first["storage"]["type"] = json!("EmptyDir");
    first["membership"]["replaceFailedAfter"] = json!("1h");
    let cluster = Cluster::create(world, "ephemeral", &first);
    let _operator = Operator::start(world, &Options::of(&cluster.ns.name));
    cluster.until_ready(1, STEP);
    cluster.etcdctl().ok(&["put", "first", "kept"]);
    while_writing(&cluster, 1, "new revision", || {
        cluster.patch(&json!({"options": {"maxTxnOps": 256}}))
    });
    assert_eq!(cluster.members(), ["q-1"]);
    if whole() {
        cluster.scale(3);
        cluster.until_ready(3, STEP * 2);
        while_writing(&cluster, 3, "lost Pod", || {
            cluster.kubectl(&["delete", "pod", "q-1"]);
            cluster.until("a replacement", STEP, |_| cluster.members() == ["q-2", "q-3", "q-4"]);
        });
    }
    assert_eq!(cluster.etcdctl().ok(&["get", "first"]), "first\nkept\n");
    assert!(cluster.list(CLAIMS).is_empty());
}
