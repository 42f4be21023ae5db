//! `spec.migration` with real etcd: the commands of its two pages, with one member on each side.
//! `long_migration.rs` has larger clusters, faults and bad input.

#[path = "../../../e2e/tests/e2e/migration/clients.rs"]
pub(crate) mod clients;
pub(crate) mod source;

use std::sync::OnceLock;
use std::time::Duration;

use serde_json::{Value, json};
use testkit::eventually;

use self::clients::Load;
use self::source::{Access, PASSWORD, Source, is_taken};
use crate::cluster::{Cluster, STEP, names, reasons, spec};
use crate::operator::{Operator, Options};
use crate::pages::Page;
use crate::world::world;

/// The limit for anything that must happen, with 1 GB on a busy machine.
pub(crate) const PATIENCE: Duration = Duration::from_secs(180);

/// No lease expires because the machine is busy.
pub(crate) const LIGHT_LOAD: Load =
    Load { write_pause: Duration::from_millis(500), leases: 2, ttl_s: 300 };

/// For the clients, which must not delay the fake kubelet.
fn runtime() -> &'static tokio::runtime::Runtime {
    static RUNTIME: OnceLock<tokio::runtime::Runtime> = OnceLock::new();
    RUNTIME.get_or_init(|| tokio::runtime::Runtime::new().unwrap())
}

pub(crate) fn service(cluster: &Cluster) -> Value {
    let mut services = cluster.list("services").into_iter();
    services.find(|service| service["metadata"]["name"] == "etcd").unwrap()
}

/// Starts each member of etcd with the flags that the status has for it, until the hand-over waits
/// for its approval.
pub(crate) fn start_requested_members(cluster: &Cluster, source: &Source) {
    cluster.until("the members of etcd", 3 * PATIENCE, |object| {
        let status = &object["status"]["migration"];
        let message = status["waitingFor"].as_str().unwrap_or_default();
        let flags = message.split(' ').filter(|word| word.starts_with("--"));
        let flags: Vec<String> = flags.map(str::to_owned).collect();
        let mut pods = source.pods();
        let is_named =
            |member: &testkit::Member| flags.contains(&format!("--name={}", member.name));
        let requested =
            pods.members.iter().position(|member| is_named(member) && !member.is_running());
        if let Some(index) = requested.filter(|_| message.starts_with("start etcd")) {
            let _ = std::fs::remove_dir_all(&pods.members[index].data_dir);
            pods.spawn(index, &flags);
        }
        status["record"]["toEtcd"] == true && message.contains("until to Replaced")
    });
}

fn open(cluster: &Cluster, file: &str) -> Page {
    let mut page = Page::open(cluster.world(), &cluster.ns.name, file);
    page.replace("--wait", "--wait --timeout=180");
    page
}

#[test]
fn a_release_of_bitnami_moves_with_the_commands_of_the_page() {
    let Some(world) = world("a_release_of_bitnami_moves_with_the_commands_of_the_page") else {
        return;
    };
    let mut cluster = Cluster::planned(world, "bitnami");
    cluster.name = "store".to_owned();
    let source = Source::start(&cluster, "etcd-3.5.37", 1, Access::Bitnami);
    let clients = source.start_clients(LIGHT_LOAD);
    let old_service = service(&cluster);
    let operator = Operator::start(world, &Options::of(&cluster.ns.name));
    let mut page = open(&cluster, "migrate/with-the-operator.md");
    page.replace("http://etcd:2379", &source.endpoint());
    let small = "replicas: 1\n  membership: {minHealthySeconds: 0}\n  options: {extraArgs: [--bcrypt-cost=4]}";
    page.replace("replicas: 3", small);

    // The page creates its own.
    cluster.kubectl(&["delete", "pvc", "backups"]);

    let mut blocks = testkit::pages::blocks_of("migrate/from-helm.md", "sh").into_iter();
    let copies = blocks.find(|block| block.heading == "Copy the Secrets").unwrap();
    page.shell(&copies.text.replace("shop-etcd", "etcd"));
    let shown = page.run("Dry run");
    assert!(shown.contains("Checked") && shown.contains(". stop and remove etcd-0"), "{shown}");
    assert_eq!(source.member_names(), ["etcd-0"]);
    let remove = r#"{"spec": {"migration": null}}"#;
    let removed = world.control.kubectl(&[
        "-n",
        &cluster.ns.name,
        "patch",
        "qc",
        "store",
        "--type=merge",
        "-p",
        remove,
    ]);
    assert!(removed.unwrap_err().contains("before it is complete"));

    let shown = page.run("Join");
    assert!(shown.contains("Joined") && shown.contains("Held version:   3.5"), "{shown}");
    assert_eq!(source.member_names(), ["etcd-0", "store-0"]);
    assert_eq!(cluster.list("quoratebackups")[0]["status"]["phase"], "Completed");

    let shown = page.run("Pause and roll back");
    assert!(shown.contains("RolledBack"), "{shown}");
    assert_eq!(source.member_names(), ["etcd-0"]);
    assert_eq!(service(&cluster)["spec"], old_service["spec"]);

    page.shell("kubectl quorate migrate store join");
    let shown = page.run("Replace");
    assert!(shown.contains("Replaced"), "{shown}");
    cluster.until_ready(1, STEP);
    assert!(is_taken(&service(&cluster)));
    assert_eq!(source.pods().returns, 0);
    // With the token from before the migration.
    clients.check();
    let version = || {
        let member = &cluster.endpoints()[0];
        crate::operator::get(member, "/version")
    };
    assert!(version().contains(r#""etcdcluster":"3.5.0""#));

    page.run("Finish");
    page.finish();
    cluster.until_ready(1, STEP);
    eventually("the new cluster version", STEP, || {
        let found = cluster.endpoints().first().map(|_| version()).unwrap_or_default();
        found.contains(r#""etcdcluster":"3.7.0""#).then_some(()).ok_or(found)
    });
    clients.check();
    assert_eq!(cluster.status()["migration"], Value::Null);

    // The operator logs in with the old password to set the new one.
    let secret = json!({"stringData": {"etcd-root-password": "other"}}).to_string();
    cluster.kubectl(&["patch", "secret", "store-root", "-p", &secret]);
    cluster.patch(&json!({"auth": {"roles": [{"name": "reader"}]}}));
    cluster.until_ready(1, STEP);
    let as_root = |password: &str| {
        cluster.etcdctl().flag("--dial-timeout", "30s").flag("--user", &format!("root:{password}"))
    };
    assert_eq!(as_root("other").ok(&["role", "list"]), "reader\n");
    assert!(!as_root(PASSWORD).run(&["role", "list"]).status.success());
    operator.assert_permissions_suffice();
}

#[test]
fn a_cluster_is_handed_over_with_the_commands_of_the_page() {
    let Some(world) = world("a_cluster_is_handed_over_with_the_commands_of_the_page") else {
        return;
    };
    let mut cluster = Cluster::planned(world, "hand-over");
    cluster.name = "store".to_owned();
    cluster.apply(&spec(1));
    let operator = Operator::start(world, &Options::of(&cluster.ns.name));
    let source = Source::start(&cluster, "etcd", 0, Access::Open);
    source.pods().is_manual = true;
    source.pods().add_machine();
    cluster.until_ready(1, STEP);
    cluster.etcdctl().ok(&["put", "kept", "yes"]);

    let mut page = open(&cluster, "migrate/hand-over-to-etcd.md");
    page.replace("http://etcd-0.example:2380", &source.pods().members[0].peer_url);
    let shown = page.run("Add the members of etcd");
    assert!(shown.contains("start etcd on an empty data directory"), "{shown}");
    assert!(shown.contains(" --max-learners=2 ") && shown.contains("(etcd 3.7)"), "{shown}");
    start_requested_members(&cluster, &source);
    page.run("Remove the members of the operator");
    let object = cluster.until_waiting("HandedOver", STEP);
    assert_eq!((reasons(&object).len(), names(&cluster.list("quoratemembers")).len()), (1, 0));
    page.run("Remove the members of the operator");
    page.finish();
    assert_eq!(source.member_names(), ["etcd-0"]);
    assert_eq!(source.pods().etcdctl().ok(&["get", "kept"]), "kept\nyes\n");
    operator.assert_permissions_suffice();
}
