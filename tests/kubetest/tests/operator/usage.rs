//! The largest prefixes in the status of a full cluster, and `kubectl quorate console`.

use serde_json::json;

use crate::cluster::{Cluster, STEP, spec};
use crate::operator::{Operator, Options};
use crate::plugin::User;
use crate::world::world;

/// Reads the API of the console at the address that the plugin prints, then ends the plugin.
const OPEN: &str = r##"
out=$(mktemp -u); mkfifo "$out"
ETCDCTL_PASSWORD=secret kubectl-quorate console q --login=root > "$out" & plugin=$!
trap 'kill $plugin; rm "$out"' EXIT
read -r address < "$out"
curl -sS --max-time 30 -H "Authorization: Bearer ${address#*#}" "${address%#*}api/keys?prefix=/full/"
"##;

#[test]
fn a_full_cluster_names_its_largest_prefix_and_has_a_console() {
    let Some(world) = world("a_full_cluster_names_its_largest_prefix_and_has_a_console") else {
        return;
    };
    let mut spec = spec(1);
    spec["options"] = json!({"quotaBackendBytes": "16Mi"});
    let cluster = Cluster::create(world, "usage", &spec);
    let _operator = Operator::start(world, &Options::of(&cluster.ns.name));
    cluster.until_ready(1, STEP * 2);
    let etcdctl = cluster.etcdctl();
    let value = "x".repeat(100_000);
    let put = |number| etcdctl.run(&["put", &format!("/full/{number}"), &value]);
    assert!((0..1000).any(|number| !put(number).status.success()));
    cluster.until("the largest prefix", STEP * 2, |object| {
        put(0);
        let conditions = object["status"]["conditions"].to_string();
        conditions.contains("the largest prefixes are /full/ (100 %)")
    });

    crate::auth::set_password(&cluster, "root", "secret");
    let auth = json!({"enabled": true, "allowWithoutTLS": true, "rootPasswordSecretName": "root"});
    cluster.patch(&json!({ "auth": auth }));
    cluster.until("auth", STEP, |object| object["status"]["auth"]["enabled"] == true);
    let output = User::of(world, &cluster.ns.name).shell("sh").run(OPEN, "");
    let (Ok(text) | Err(text)) = &output;
    assert!(text.contains(r#"{"key":"/full/0"}"#), "{output:?}");
}
