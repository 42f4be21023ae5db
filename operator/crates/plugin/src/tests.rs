//! Situations, each with the objects of a real API server (`testdata/<situation>.json`) and the expected output
//! (`testdata/<situation>.txt`).
//!
//! `QUORATE_BLESS=1 cargo test -p kubectl-quorate` updates the texts; review the diff like code.

use std::fs;
use std::path::{Path, PathBuf};

use k8s_openapi::jiff::Timestamp;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::commands::{Command, Plugin};
use crate::kubectl::{Cluster, Member};
use crate::query::Report;
use crate::recover::{self, Progress};
use crate::status;

/// The input of one command.
#[derive(Deserialize)]
struct Situation {
    now: Timestamp,
    cluster: Cluster,
    members: Vec<Member>,
    /// the report of `quorate explain --json`, if the members were queried
    explain: Option<Report>,
}

fn testdata() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata")
}

fn situation(name: &str) -> Situation {
    let path = testdata().join(format!("{name}.json"));
    let text = fs::read_to_string(&path).expect("a file of the workspace");
    serde_json::from_str(&text).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

#[test]
fn the_output_for_each_situation_matches_the_recorded_text() {
    let mut count = 0;
    for entry in fs::read_dir(testdata()).expect("a folder of the workspace") {
        let path = entry.expect("it can be read").path();
        if path.extension().is_none_or(|kind| kind != "json") {
            continue;
        }
        let name = path.file_stem().expect("a file").to_string_lossy().into_owned();
        let Situation { now, cluster, members, explain } = situation(&name);
        let mut text = format!(
            "$ kubectl quorate status {}\n{}",
            cluster.metadata.name,
            status::as_text(&cluster, &members, now)
        );
        if recover::check_quorum_is_lost(&cluster, None).is_ok() {
            let report = explain.and_then(|report| report.clusters.into_iter().next());
            text.push_str(&format!(
                "\n$ kubectl quorate recover {}\n{}",
                cluster.metadata.name,
                recover::overview(&cluster, &members, report.as_ref())
            ));
        }
        let recorded = path.with_extension("txt");
        if std::env::var("QUORATE_BLESS").is_ok_and(|value| value == "1") {
            fs::write(&recorded, &text).expect("the workspace can be written");
        }
        let expected = fs::read_to_string(&recorded).unwrap_or_default();
        assert!(
            expected == text,
            "{} does not match the output; `cargo xtask bless kubectl-quorate` updates it. Now:\n{text}",
            recorded.display()
        );
        count += 1;
    }
    assert!(count >= 5, "only {count} situations");
}

#[test]
fn json_contains_everything_that_the_text_contains() {
    let Situation { cluster, members, .. } = situation("blocked");
    let output = status::as_json(&cluster, &members);
    assert_eq!(output["ready"], false);
    assert_eq!(output["blocked"]["reason"], "QuorumUnsafe");
    assert_eq!(output["quorum"]["tolerance"], 0);
    assert_eq!(output["members"].as_array().map(Vec::len), Some(3));
    let down: Vec<&Value> = output["members"]
        .as_array()
        .into_iter()
        .flatten()
        .filter(|member| member["health"] != "Healthy")
        .collect();
    assert_eq!(down.len(), 1, "{output:#}");
    assert!(down[0]["memberID"].is_string());
}

#[test]
fn a_status_that_the_pods_contradict_is_shown_as_outdated() {
    let Situation { now, cluster, members, .. } = situation("healthy");
    let text = |ready: [&str; 3], since: &str| {
        let pods = members.iter().zip(ready).filter(|(_, ready)| !ready.is_empty());
        let pods = pods.map(|(member, ready)| {
            let meta = &member.metadata;
            json!({"metadata": {"name": meta.name, "namespace": meta.namespace},
                "status": {"conditions": [{"type": "Ready", "status": ready, "lastTransitionTime": since}]}})
        });
        let pods: Vec<_> = serde_json::from_value(pods.collect()).expect("Pods");
        let mut cluster = cluster.clone();
        crate::outdated::correct(&mut cluster, &pods);
        status::as_text(&cluster, &members, now)
    };
    let unchanged = status::as_text(&cluster, &members, now);
    let later = now.to_string();
    assert_eq!(text(["True"; 3], &later), unchanged);
    // The member has served since, and its first probe is still to come.
    assert_eq!(text(["False"; 3], "2000-01-01T00:00:00Z"), unchanged);
    let lost = text(["True", "False", ""], &later);
    for part in ["not ready, StatusOutdated", "3 voters, 1 healthy", "the operator is running"] {
        assert!(lost.contains(part), "{lost}");
    }
}

/// An object of a later version, with unknown values and fields.
#[test]
fn objects_of_another_version_are_shown() {
    let cluster: Cluster = serde_json::from_value(json!({
        "metadata": {"name": "orders", "namespace": "shop", "generation": 2},
        "spec": {"replicas": 3, "version": "9.0.0", "storage": {"retention": "Burn"}, "new": {}},
        "status": {
            "observedGeneration": 1, "novelty": true,
            "operation": {"id": 4, "type": "Levitate", "startedAt": "2026-01-01T00:00:00Z"},
            "members": [{"name": "orders-0", "role": "Emperor", "health": "Glowing"}],
        },
    }))
    .expect("it loads");
    let now = "2026-01-01T01:00:05Z".parse().expect("a time");
    let text = status::as_text(&cluster, &[], now);
    assert!(text.contains("operation  4, Unknown, for 1h"), "{text}");
    assert!(
        text.contains("for generation 1 of the spec, and the current generation is 2"),
        "{text}"
    );
    assert!(text.contains("orders-0   -    unknown   unknown"), "{text}");
}

fn rejection(cluster: &Cluster) -> String {
    recover::check_quorum_is_lost(cluster, None).expect_err("the recovery is rejected").to_string()
}

#[test]
fn no_recovery_is_requested_while_there_is_a_quorum() {
    for name in ["healthy", "blocked", "joining"] {
        let error = rejection(&situation(name).cluster);
        assert!(error.contains("is not reported as lost; nothing was changed"), "{error}");
    }
    assert!(rejection(&situation("new").cluster).contains("never had a quorum"));
    let mut lost = situation("quorum_lost");
    recover::check_quorum_is_lost(&lost.cluster, None).expect("the quorum is lost");
    // A recovery in progress continues, and accepts the same request again.
    let mut recovering = lost.cluster.clone();
    let operation = json!({"id": 3, "type": "RecoverQuorum", "member": "q-0"});
    if let Some(status) = &mut recovering.status {
        status.operation = serde_json::from_value(operation).expect("an operation");
    }
    recover::check_quorum_is_lost(&recovering, Some("q-0")).expect("the same survivor");
    let other = recover::check_quorum_is_lost(&recovering, Some("q-1"));
    let other = other.expect_err("another survivor");
    assert!(other.to_string().contains("from q-0 is in progress"), "{other}");
    lost.cluster.spec.paused = true;
    assert!(rejection(&lost.cluster).contains("is paused"));
}

#[test]
fn members_that_form_a_quorum_have_precedence_over_the_operators_status() {
    let report = |can_commit: bool, answers: &[bool]| {
        let member = |answers: &bool| {
            let answer =
                answers.then(|| json!({"term": 2, "committed": 9, "applied": 9, "revision": 5}));
            json!({"name": "x", "role": "voter", "answer": answer})
        };
        let members: Vec<Value> = answers.iter().map(member).collect();
        serde_json::from_value(
            json!({"cluster_id": "c1", "can_commit": can_commit, "members": members}),
        )
        .expect("a report")
    };
    let check = |report| {
        recover::check_members_have_no_quorum("x", &report).map_err(|error| error.to_string())
    };
    assert_eq!(check(report(false, &[true, false, false])), Ok(()));
    assert!(
        check(report(true, &[true, false, false]))
            .is_err_and(|error| error.contains("have a leader"))
    );
    assert!(
        check(report(false, &[true, true, false]))
            .is_err_and(|error| error.contains("2 voters of x answer, 2 are a quorum"))
    );
}

#[test]
fn the_progress_of_a_recovery_is_reported_until_it_is_complete() {
    const REQUEST: &str = "00000000000000c1/orders-0";
    let cluster = |annotation: Option<&str>, status: Value| -> Cluster {
        serde_json::from_value(json!({
            "metadata": {"name": "orders", "annotations": annotation.map(|value| json!({"quorate.dev/recover-from": value}))
                .unwrap_or_else(|| json!({}))},
            "spec": {},
            "status": status,
        }))
        .expect("a cluster")
    };
    let before = cluster(None, json!({"recovery": {"count": 1}}));
    let progress =
        |annotation, status| recover::progress(&before, &cluster(annotation, status), REQUEST);
    let in_progress = |expected: &str, progress: Progress| match progress {
        Progress::Running(state) => assert!(state.contains(expected), "{state}"),
        other => panic!("{other:?}"),
    };
    let count = |count: i32| json!({"count": count});
    in_progress("waiting for the operator", progress(Some(REQUEST), json!({"recovery": count(1)})));
    let operation = |recovered: bool| json!({"type": "RecoverQuorum", "member": "orders-0", "order": REQUEST, "recovered": recovered});
    in_progress(
        "stopping the other members",
        progress(Some(REQUEST), json!({"recovery": count(1), "operation": operation(false)})),
    );
    let waiting =
        json!([{"reason": "OthersMayDecide", "message": "orders-1, orders-2 may come back"}]);
    in_progress(
        "--others-are-gone",
        progress(
            Some(REQUEST),
            json!({"recovery": count(1), "operation": operation(false), "waiting": waiting}),
        ),
    );
    in_progress(
        "cluster of one",
        progress(Some(REQUEST), json!({"recovery": count(1), "operation": operation(true)})),
    );
    let adding = json!({"type": "AddMembers", "joining": ["orders-3", "orders-4"]});
    in_progress(
        "adding orders-3, orders-4",
        progress(None, json!({"recovery": count(2), "operation": adding})),
    );
    let ready = json!([{"type": "Ready", "status": "True", "reason": "QuorumHealthy", "message": "",
        "lastTransitionTime": "2026-01-01T00:00:00Z"}]);
    let quorum = json!({"voters": 3, "healthyVoters": 3, "needed": 2, "tolerance": 1});
    assert_eq!(
        progress(None, json!({"recovery": count(2), "conditions": ready, "quorum": quorum})),
        Progress::Done("3 voters, 3 healthy, 2 needed: tolerates 1 failure".to_owned())
    );
    let rejected = json!([{"reason": "RecoveryRefused", "message": "orders-0 has no volume"}]);
    assert_eq!(
        progress(Some(REQUEST), json!({"recovery": count(1), "waiting": rejected})),
        Progress::Rejected("orders-0 has no volume".to_owned())
    );
    assert!(matches!(progress(None, json!({"recovery": count(1)})), Progress::Rejected(_)));
}

#[test]
fn the_operator_can_parse_the_recovery_request() {
    assert_eq!(recover::annotation_value("c1", "orders-0", false), "c1/orders-0");
    assert_eq!(recover::annotation_value("c1", "orders-0", true), "c1/orders-0/others-are-gone");
}

#[test]
fn flags_are_accepted_in_the_same_places_as_by_kubectl() {
    let words = |text: &str| -> Vec<String> { text.split(' ').map(str::to_owned).collect() };
    for text in [
        "-n shop status orders -o json",
        "status -nshop -ojson orders",
        "--namespace=shop status orders --output json",
        "status orders -n=shop --output=json",
    ] {
        let plugin: Plugin = cli::parse(&words(text)).expect(text);
        let Some(Command::Status(status)) = plugin.command else {
            panic!("{text}: {plugin:?}");
        };
        assert_eq!(status.name.as_deref(), Some("orders"), "{text}");
        assert!(status.output.is_json(), "{text}");
        assert_eq!(status.kubectl.given(), ["--namespace=shop"], "{text}");
    }
}

#[test]
fn an_error_names_the_invalid_argument() {
    let error = |text: &str| {
        let words: Vec<String> = text.split(' ').map(str::to_owned).collect();
        crate::run(&words).expect_err("invalid").to_string()
    };
    for (text, named) in [
        ("stauts", "'stauts'"),
        ("status --colour", "'--colour'"),
        ("promote orders", "<MEMBER>"),
        ("status -o yaml", "'yaml' for '--output <json>'"),
        ("completion tcsh", "[possible values: bash, zsh, fish]"),
    ] {
        let error = error(text);
        assert!(error.contains(named), "{text}: {error}");
    }
}
