//! `spec.options.audit` and `kubectl quorate audit`, as docs/on-call/audit.md has them.

use std::os::unix::fs::symlink;

use serde_json::{Value, json};
use testkit::{Etcdctl, eventually, pages};

use crate::cluster::{Cluster, STEP, spec};
use crate::operator::{Operator, Options};
use crate::plugin::User;
use crate::world::world;

const PAGE: &str = "on-call/audit.md";

#[test]
fn the_field_is_rolled_out_and_the_plugin_finds_a_deletion() {
    let Some(world) = world("the_field_is_rolled_out_and_the_plugin_finds_a_deletion") else {
        return;
    };
    let cluster = Cluster::create(world, "audit", &spec(3));
    for (size, text) in [("1Ki", "at least 1Mi"), ("257Mi", "a quarter of storage.size")] {
        let mut wanted = spec(3);
        wanted["options"] = json!({"audit": {"maxSize": size}});
        let error = cluster.try_apply(&wanted).expect_err(size);
        assert!(error.contains(text), "{error}");
    }
    let _operator = Operator::start(world, &Options::of(&cluster.ns.name));
    cluster.until_ready(3, STEP);
    let user = User::of(world, &cluster.ns.name);
    let error = user.expect_error(&["quorate", "audit", "q"]);
    assert!(error.contains("spec.options.audit") && error.contains("q-2: "), "{error}");

    // The operator must also see the members as healthy if each of its reads needs a line.
    let example = &pages::blocks_of(PAGE, "yaml")[0].text;
    let mut example: Value = serde_yaml::from_str(example).expect("the example is valid YAML");
    example["spec"]["options"]["audit"]["onFailure"] = json!("Refuse");
    example["spec"]["options"]["audit"]["reads"] = json!([""]);
    cluster.patch(&example["spec"]);
    eventually("the rollout", 3 * STEP, || {
        let pods = cluster.list("pods");
        let audits = |pod: &&Value| pod["spec"].to_string().contains("--audit-on-failure=refuse");
        let count = pods.iter().filter(audits).count();
        if count == 3 { Ok(()) } else { Err(format!("{count} Pods")) }
    });
    cluster.until_ready(3, STEP);
    for claim in cluster.list("persistentvolumeclaims") {
        let volume = world.kubelet.volume(claim["metadata"]["uid"].as_str().expect("a UID"));
        let name = claim["metadata"]["name"].as_str().expect("a name");
        let pod = ["q-0", "q-1", "q-2"].into_iter().find(|pod| name.contains(pod)).expect(name);
        symlink(volume, user.volume_of(pod)).expect("the test directory is writable");
    }

    let at = |pod| Etcdctl::new(&[format!("{}:2379", cluster.address(pod))]).expect("etcdctl");
    let lease = at("q-0").json(&["lease", "grant", "600"])["ID"].as_i64().expect("an ID");
    let lease = format!("{lease:x}");
    at("q-1").ok(&["put", "/orders/42", "a", "--lease", &lease]);
    at("q-2").ok(&["lease", "revoke", &lease]);
    let command = pages::blocks_of(PAGE, "sh")[1].text.replace("audit orders", "audit q");
    eventually("the answer", STEP, || {
        let answer = user.shell("sh").ok(&command, "");
        let parts =
            ["q-0 LeaseGrant OK", "q-1 Put OK", "Applied.LeaseEnd OK", "q-2 LeaseRevoke OK"];
        let is_complete = parts.iter().all(|part| answer.matches(part).count() == 1);
        if is_complete { Ok(()) } else { Err(answer) }
    });
}
