//! Runs the commands of docs/kubernetes/backup.md and docs/kubernetes/restore.md, and applies the schedule of
//! docs/start/on-kubernetes.md.

use serde_json::json;
use testkit::pages;

use super::assert_contains;
use super::data::Data;
use super::s3::{CREDENTIALS, S3};
use super::tool::text;
use crate::cluster::{Cluster, STEP, spec};
use crate::operator::{Operator, Options};
use crate::pages::Page;
use crate::world::world;

const ENDPOINT: &str = "https://s3.example.com";

/// With `--nocapture`, this prints the output for the page.
fn run(page: &mut Page, heading: &str) -> String {
    let output = page.run(heading);
    eprintln!("## {heading}\n{output}");
    output
}

#[test]
fn the_commands_of_the_page_work() {
    let Some((world, s3)) = world("backup::page").zip(S3::start("backup::page", "http")) else {
        return;
    };
    let mut cluster = Cluster::planned(world, "shop");
    cluster.name = "orders".to_owned();
    let operator = Operator::start(world, &Options::of(&cluster.ns.name));
    let mut page =
        Page::open(world, &cluster.ns.name, "kubernetes/backup.md").and("kubernetes/restore.md");
    // Without the pause, the restore of a point in time has to wait for the next upload.
    page.replace("sleep 10", "true");
    page.replace(ENDPOINT, &s3.url);
    let manifest = json!({"apiVersion": "quorate.dev/v1alpha1", "kind": "QuorateCluster",
        "metadata": {"name": "orders"}, "spec": spec(1)});
    page.shell(&format!("echo '{manifest}' > orders.yaml; kubectl apply -f orders.yaml"));
    page.shell(&CREDENTIALS.map(|(name, value)| format!("{name}={value}")).join("\n"));
    cluster.until_ready(1, STEP);
    let endpoint = |member: &str| format!("{}:2379", cluster.address(member));
    let keys =
        |member: &str| -> Vec<_> { Data::of(&endpoint(member)).all().map(|kv| kv.key).collect() };
    page.shell(&format!("ETCDCTL_ENDPOINTS={}; etcdctl put first 1", endpoint("orders-0")));

    assert_contains(&run(&mut page, "Schedule backups"), "BackupCompleted");
    assert_contains(&run(&mut page, "Back up now"), "schedule nightly: BackupCompleted");
    assert_contains(&run(&mut page, "Back up to a volume"), "pvc://backups/");
    page.shell("etcdctl put second 2");
    assert_contains(&run(&mut page, "Restore a backup"), "restored revision 2, the state at 2");
    assert_eq!(keys("copy-0"), ["first"]);
    assert_contains(&run(&mut page, "Restore a point in time"), "restored revision 4, ");
    assert_eq!(keys("earlier-0"), ["/stock/apples", "first", "second"]);
    run(&mut page, "Restore without a QuorateBackup");
    page.shell(&format!("cp etcd.db '{}'", s3.file("etcd.db").display()));
    run(&mut page, "Restore without a QuorateBackup");
    assert_eq!(keys("imported-0"), ["first", "second"]);
    page.shell("kubectl wait --for=jsonpath={.status.archive.revision}=5 --timeout=2m qbs/nightly");
    assert_contains(
        &run(&mut page, "Restore after the loss of the cluster"),
        "restored revision 5, ",
    );
    assert_eq!(keys(text(&cluster.status()["leader"])), ["first", "second"]);
    assert_eq!(s3.files("before-upgrade").len(), 2);
    run(&mut page, "Delete backups");
    assert!(s3.files("before-upgrade").is_empty());
    assert_contains(&run(&mut page, "When something fails"), "create the bucket");

    let mut examples = pages::blocks_of("start/on-kubernetes.md", "yaml").into_iter();
    let schedule =
        examples.find(|block| block.text.contains("QuorateBackupSchedule")).unwrap().text;
    page.shell(&format!("kubectl apply -f - <<YAML\n{}YAML", schedule.replace(ENDPOINT, &s3.url)));
    page.shell("kubectl wait --for=condition=Ready --timeout=2m qbs/orders qbs/nightly");
    page.finish();
    operator.assert_permissions_suffice();
}
