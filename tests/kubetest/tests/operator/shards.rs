//! The commands of docs/kubernetes/shards.md, and a second API server on its three clusters.

use serde_json::json;
use testkit::{report_skipped_test, tool};

use crate::cluster::{Cluster, STEP};
use crate::control::Control;
use crate::operator::{Operator, Options};
use crate::pages::Page;
use crate::tls::page::CertManager;
use crate::tls::{secret, secret_files, tls_of};
use crate::world::world;

const NAMES: [&str; 3] = ["main", "events", "leases"];

#[test]
fn an_api_server_keeps_its_events_and_leases_in_clusters_of_their_own() {
    let test = "an_api_server_keeps_its_events_and_leases_in_clusters_of_their_own";
    let Some(world) = world(test) else { return };
    if tool("cert-manager").is_none() {
        return report_skipped_test(test, "cert-manager is missing; run `make tools`");
    }
    let mut cluster = Cluster::planned(world, "shards");
    let _operator = Operator::start(world, &Options::of(&cluster.ns.name));
    let _cert_manager = CertManager::start(world, &cluster.ns.name);
    // Services have no addresses here, so the certificates need those of the Pods.
    let addresses = NAMES.map(|name| {
        cluster.name = name.to_owned();
        tls_of(&cluster, &json!({}))["extraNames"][0].clone()
    });
    let mut page = Page::open(world, &cluster.ns.name, "kubernetes/shards.md");
    let names = format!("enabled: true\n    extraNames: {}", json!(addresses));
    page.replace("enabled: true", &names);
    page.replace("replicas: 3", "replicas: 1");
    page.run("Create the clusters");
    let mut flags = page.run("Start the API server");
    page.finish();

    let url = |cluster: &Cluster, name: &str| {
        format!("https://{}:2379", cluster.address(&format!("{name}-0")))
    };
    for name in NAMES {
        cluster.name = name.to_owned();
        cluster.until_ready(1, STEP);
        let service = secret(&cluster, &format!("{name}-client"), "endpoints");
        flags = flags.replace(&service, &url(&cluster, name));
    }
    let [ca, cert, key] = secret_files(&cluster, "main-client");
    let flags = flags.replace("=/tls/", &format!("={}", ca.trim_end_matches("ca.crt")));
    let dir = world.dir().join(format!("api-{}", cluster.ns.name));
    let flags = flags.split_whitespace().map(str::to_owned).collect();
    let mut api = Control::start_api_server(&dir, flags);
    let metadata = json!({"name": "planted", "namespace": "planted"});
    let objects = json!({"apiVersion": "v1", "kind": "List", "items": [
        {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "planted"}},
        {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata},
        {"apiVersion": "v1", "kind": "Event", "metadata": metadata, "involvedObject": metadata},
        {"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": metadata},
    ]});
    let file = dir.join("objects.json");
    std::fs::write(&file, objects.to_string()).expect("the test directory is writable");
    let created = api.kubectl(&["create", &format!("--filename={}", file.display())]);
    created.expect("the objects are valid");

    for (name, resource) in NAMES.into_iter().zip(["configmaps", "events", "leases"]) {
        let etcdctl = testkit::Etcdctl::new(&[url(&cluster, name)]).expect("etcdctl exists");
        let etcdctl = etcdctl.flag("--cacert", &ca).flag("--cert", &cert);
        let all = ["get", "/registry/", "--prefix", "--keys-only"];
        let keys = etcdctl.flag("--key", &key).ok(&all);
        let planted = keys.lines().filter(|key| key.ends_with("/planted/planted"));
        let expected = format!("/registry/{resource}/planted/planted");
        assert_eq!(planted.collect::<Vec<_>>(), [expected], "in {name}");
    }
    api.assert_running();
}
