//! The validation of flags, of additions to Pods, of Services and of storage.

use std::process::Command;

use serde_json::{Value, json};

use super::{CreationRule, cluster, create, with};
use crate::cluster::{Cluster, STEP, spec};
use crate::operator::{Operator, Options};
use crate::world::world;

/// A rule with one accepted and one rejected value of the field at this path in the spec.
fn rule(text: &'static str, path: &str, accepted: Value, rejected: Value) -> CreationRule {
    let change = |value| {
        let names = path.rsplit_terminator('.').chain(["spec"]);
        vec![names.fold(value, |inner, name| json!({name: inner}))]
    };
    CreationRule { text, accepted: change(accepted), rejected: change(rejected) }
}

pub(super) fn creation_rules() -> Vec<CreationRule> {
    // A number that the operator cannot parse would stop its watch of all clusters.
    let probed = |port: Value| json!({"name": "a", "livenessProbe": {"tcpSocket": {"port": port}}});
    let listens = |port: i64| json!({"name": "a", "ports": [{"containerPort": port}]});
    let mut rules = vec![
        rule(
            "options.maxRequestBytes must be between",
            "options.maxRequestBytes",
            json!("10Mi"),
            json!(33 << 20),
        ),
        rule(
            "spec.options.advertisedClientAddresses",
            "options.advertisedClientAddresses",
            json!(["{member}.a.example:1", "[::1]:2"]),
            json!(["http://a:1"]),
        ),
        rule(
            "options.extraArgs must not have this flag",
            "options.extraArgs",
            json!(["--max-wals=3"]),
            json!(["--force-new-cluster"]),
        ),
        rule(
            "options.extraArgs must not have a flag that has",
            "options.extraArgs",
            json!(["--cors=a,b"]),
            json!(["--log-level=info"]),
        ),
        rule(
            "options.extraArgs has an unknown flag",
            "options.extraArgs",
            json!(["--corrupt-check-time=1h"]),
            json!(["--corrupt-check-time=1"]),
        ),
        rule(
            "options.extraArgs has an unknown flag",
            "options.extraArgs",
            json!(["--metrics=extensive"]),
            json!(["-force-new-cluster=true"]),
        ),
        rule(
            "podTemplate.env must not set flags",
            "podTemplate.env",
            json!([{"name": "TZ"}]),
            json!([{"name": "ETCD_WAL_DIR"}]),
        ),
        rule(
            "podTemplate.volumes must not have",
            "podTemplate.volumes",
            json!([{"name": "a"}]),
            json!([{"name": "tls"}]),
        ),
        rule(
            "podTemplate.volumeMounts must not hide",
            "podTemplate.volumeMounts",
            json!([{"name": "a", "mountPath": "/a"}]),
            json!([{"name": "a", "mountPath": "/var/lib/quorate/data"}]),
        ),
        rule(
            "podTemplate.initContainers must not have",
            "podTemplate.initContainers",
            json!([{"name": "a"}]),
            json!([{"name": "recover"}]),
        ),
        rule(
            "podTemplate.sidecars must not have",
            "podTemplate.sidecars",
            json!([{"name": "a"}]),
            json!([{"name": "quorate"}]),
        ),
        rule(
            "tcpSocket.port",
            "podTemplate.sidecars",
            json!([probed(json!("http"))]),
            json!([probed(json!(1_i64 << 40))]),
        ),
        rule(
            "containerPort",
            "podTemplate.sidecars",
            json!([listens(80)]),
            json!([listens(1 << 40)]),
        ),
        rule(
            "service.loadBalancerClass and",
            "service",
            json!({"type": "LoadBalancer", "loadBalancerClass": "a"}),
            json!({"loadBalancerClass": "a"}),
        ),
        rule(
            "service.nodePort and",
            "service",
            json!({"type": "NodePort", "nodePort": 30000}),
            json!({"nodePort": 30000}),
        ),
        rule(
            "storage.type EmptyDir and Memory keep no data",
            "",
            json!({"storage": {"type": "Memory"}}),
            json!({"storage": {"type": "Memory"}, "replicas": 0}),
        ),
    ];
    for path in [
        "service.labels",
        "service.annotations",
        "peerService.labels",
        "peerService.annotations",
        "storage.labels",
        "storage.annotations",
    ] {
        rules.push(rule(path, path, json!({"a": "b"}), json!({"quorate.dev/cluster": "b"})));
    }
    let digest = format!("sha256:{}", "a".repeat(64));
    for (text, accepted, rejected) in [
        ("version must be", json!("0.1.0"), json!("v0.1.0")),
        ("image.repository must be", json!("a.b/c"), json!("a.b/c@d")),
        ("image.tag must be", json!("a"), json!(":a")),
        ("image.digest must be", json!(digest), json!("abc")),
        ("storage.size must be a number", json!("1.5Gi"), json!("10GB")),
        ("options.quotaBackendBytes must be a number", json!("0.5G"), json!("500mb")),
        ("options.maxRequestBytes must be a number", json!(1 << 20), json!("1 Mi")),
        ("options.heartbeatInterval must be whole", json!("50ms"), json!("50")),
        ("options.electionTimeout must be whole", json!("1s500ms"), json!("1.5s")),
        ("options.watchProgressNotifyInterval must be", json!("5s"), json!("5")),
        ("options.advertisedClientAddresses must be", json!(["a:1"]), json!(["a"])),
        ("membership.operationTimeout must be", json!("1d"), json!("1 h")),
        ("membership.replaceFailedAfter must be", json!("0s"), json!("never")),
        ("membership.domain must be", json!("a.b"), json!("a.b.")),
        ("service.ipFamilies must be", json!(["IPv6"]), json!(["ipv6"])),
    ] {
        let (path, _) = text.split_once(' ').expect("a sentence");
        rules.push(rule(text, path, accepted, rejected));
    }
    rules
}

/// Every supported flag of `quorate help flags`, as `--NAME=DEFAULT`.
fn flags_of_the_program() -> Vec<String> {
    let output = Command::new(testkit::quorate())
        .args(["help", "flags"])
        .output()
        .expect("the program starts");
    let help = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    let supported = help.lines().take_while(|line| !line.starts_with("Flags of etcd"));
    supported
        .filter_map(|line| line.strip_prefix("  --"))
        .map(|line| line.split_once(' ').unwrap_or((line, "")))
        // The member ignores it with a warning.
        .filter(|(name, _)| *name != "backend-bbolt-freelist-type")
        .map(|(name, default)| format!("--{name}={}", default.trim_matches('\'')))
        .collect()
}

#[test]
fn every_flag_of_the_member_is_allowed_or_rejected_with_its_reason() {
    let Some(world) = world("every_flag_of_the_member_is_allowed_or_rejected_with_its_reason")
    else {
        return;
    };
    let running = Cluster::planned(world, "flags");
    let validate = |flag: &str| {
        let change = json!({"spec": {"options": {"extraArgs": [flag]}}});
        create(world, &running.ns.name, &with(cluster("a"), &change))
    };
    let mut allowed = flags_of_the_program();
    allowed.retain(|flag| match validate(flag) {
        Ok(()) => true,
        Err(error) => {
            assert!(
                error.contains("extraArgs must not have"),
                "the row of {flag} in the table of flags does not allow its default: {error}"
            );
            false
        }
    });
    assert!(allowed.len() > 30, "{allowed:?}");

    // A member starts with all of them, and none replaces a flag of the operator.
    let change = json!({"options": {"extraArgs": allowed}, "tls": {"enabled": true}});
    running.apply(&with(spec(1), &change));
    let _operator = Operator::start(world, &Options::of(&running.ns.name));
    running.until_ready(1, STEP);
    let arguments = running.list("pods")[0]["spec"]["containers"][0]["args"].clone();
    let arguments: Vec<String> = serde_json::from_value(arguments).expect("a list of strings");
    for flag in allowed {
        let name = flag.split('=').next();
        let same = arguments.iter().filter(|argument| argument.split('=').next() == name);
        assert_eq!(same.count(), 1, "{flag} in {arguments:?}");
    }
}
