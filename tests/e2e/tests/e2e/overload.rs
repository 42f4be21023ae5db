//! One prefix takes neither the whole quota nor the whole log, and a quiet store commits rarely.

use std::process::Command;
use std::time::Duration;

use api::etcdserverpb as pb;
use testkit::{Cluster, Kind, Member, Spec, eventually, metric, quorate, report_skipped_test};
use tonic::{Code, Status};

use crate::load::{client, runtime};

const MISSING: &str = "etcdctl is missing; run `make tools`";
const PATIENCE: Duration = Duration::from_secs(60);
const QUOTA: &str = "--quota-backend-bytes=16000000";
const REPORTS: &str = "/registry/example.com/reports/";
const LEASE: &str = "/registry/leases/kube-node-lease/a";

fn start(members: usize, flags: &[&str]) -> Option<Cluster> {
    let spec = flags.iter().fold(Spec::of(Kind::Quorate, members), |spec, flag| spec.flag(flag));
    let cluster = Cluster::start(&spec);
    if cluster.is_none() {
        report_skipped_test("overload", MISSING);
    }
    cluster
}

/// Puts values of one size from several clients, until the keys end or each client has had an error.
fn put_all(
    endpoints: &[String],
    clients: usize,
    bytes: usize,
    keys: impl Iterator<Item = String>,
) -> Result<(), Box<Status>> {
    let keys = std::cell::RefCell::new(keys);
    let next_key = || keys.borrow_mut().next();
    let write = async |_| {
        let mut client = client(endpoints);
        while let Some(key) = next_key() {
            let value = vec![0; bytes].into();
            client.put(pb::PutRequest { key: key.into(), value, ..Default::default() }).await?;
        }
        Ok(())
    };
    runtime().block_on(futures::future::join_all((0..clients).map(write))).into_iter().collect()
}

fn put(member: &Member, key: &str, bytes: usize) -> Result<(), Box<Status>> {
    put_all(&[member.endpoint()], 1, bytes, [key.to_owned()].into_iter())
}

fn reports() -> impl Iterator<Item = String> {
    (0..).map(|number| format!("{REPORTS}{number}"))
}

fn compact(member: &Member) {
    let etcdctl = member.etcdctl();
    let revision = etcdctl.json(&["get", "none"])["header"]["revision"].to_string();
    etcdctl.ok(&["compact", "--physical", &revision]);
}

fn explain(member: &Member) -> String {
    let output =
        Command::new(quorate()).args(["explain", "--endpoints", &member.endpoint()]).output();
    let text = String::from_utf8(output.expect("quorate starts").stdout).unwrap();
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[test]
fn a_runaway_is_stopped_at_every_member_and_nobody_else() {
    let Some(cluster) = start(3, &[QUOTA]) else { return };
    let first = &cluster.members[0];
    put(first, "/registry/namespaces/kube-system", 500).unwrap();
    let error = put_all(&cluster.endpoints(), 6, 50_000, reports()).unwrap_err();
    assert_eq!(error.code(), Code::ResourceExhausted);
    assert!(error.message().starts_with(&format!("quorate: the prefix {REPORTS} ")), "{error}");
    for member in &cluster.members {
        // The databases differ a little, so each member has its own last key.
        let endpoint = [member.endpoint()];
        let keys = reports().map(|key| format!("{key}-{}", member.name));
        let error = put_all(&endpoint, 1, 50_000, keys).unwrap_err();
        assert!(error.message().contains("accepts no new keys"), "{error}");
        for key in [LEASE, "/registry/pods/default/new", "compact_rev_key"] {
            put(member, key, 500).unwrap();
        }
        member.etcdctl().ok(&["lease", "grant", "60"]);
    }
    let gone = format!("{REPORTS}gone");
    let update = pb::TxnRequest {
        compare: vec![pb::Compare {
            key: gone.clone().into(),
            target: pb::compare::CompareTarget::Mod.into(),
            target_union: Some(pb::compare::TargetUnion::ModRevision(2)),
            ..Default::default()
        }],
        success: vec![pb::RequestOp {
            request: Some(pb::request_op::Request::RequestPut(pb::PutRequest {
                key: gone.into(),
                ..Default::default()
            })),
        }],
        failure: Vec::new(),
    };
    let updated = runtime().block_on(client(&[first.endpoint()]).txn(update));
    assert!(!updated.expect("an update is no new key").into_inner().succeeded);
    let series = format!("quorate_prefix_stage{{prefix=\"{REPORTS}\",stage=\"limited\"}}");
    assert_eq!(metric(&first.endpoint(), &series), 1.0);
    assert_eq!(first.etcdctl().ok(&["alarm", "list"]), "");
    first.etcdctl().ok(&["del", "--prefix", REPORTS]);
    compact(first);
    for member in &cluster.members {
        eventually("the end of the limit", PATIENCE, || {
            put(member, &format!("{REPORTS}{}", member.name), 50_000)
                .map_err(|error| error.to_string())
        });
    }
}

#[test]
fn a_prefix_is_named_before_its_history_is_slowed() {
    let Some(cluster) = start(1, &[QUOTA]) else { return };
    let member = &cluster.members[0];
    put(member, "/app/config/a", 10).unwrap();
    let mut keys = std::iter::repeat("/app/secret-plan/a".to_owned());
    let named = "quorate_prefix_stage{prefix=\"(other)\",stage=\"filling\"}";
    while metric(&member.endpoint(), named) != 1.0 {
        put_all(&[member.endpoint()], 1, 50_000, keys.by_ref().take(10)).unwrap();
    }
    let text = explain(member);
    assert!(text.contains("the prefix /app/secret-plan/ is filling the database"), "{text}");
    let error = put_all(&[member.endpoint()], 2, 50_000, keys).unwrap_err();
    assert!(error.message().contains("accepts only few writes"), "{error}");
    put(member, "/app/config/a", 10).unwrap();
}

#[test]
fn the_only_prefix_reaches_the_quota_and_only_that_alarm_ends_by_itself() {
    let Some(cluster) = start(1, &[QUOTA]) else { return };
    let member = &cluster.members[0];
    let etcdctl = member.etcdctl();
    let error = put_all(&[member.endpoint()], 1, 200_000, reports()).unwrap_err();
    assert_eq!(error.message(), api::Error::NoSpace.text());
    let fence = pb::AlarmRequest {
        action: pb::alarm_request::AlarmAction::Activate.into(),
        member_id: 7,
        alarm: pb::AlarmType::Nospace.into(),
    };
    let raise = async {
        let url = format!("http://{}", member.endpoint());
        let channel = tonic::transport::Endpoint::from_shared(url).unwrap().connect_lazy();
        pb::maintenance_client::MaintenanceClient::new(channel).alarm(fence).await
    };
    runtime().block_on(raise).unwrap();
    assert_eq!(etcdctl.ok(&["alarm", "list"]).lines().count(), 2);
    etcdctl.ok(&["del", "--prefix", REPORTS]);
    compact(member);
    eventually("the end of the member's alarm", PATIENCE, || {
        let alarms = etcdctl.ok(&["alarm", "list"]);
        (alarms.lines().count() == 1 && alarms.starts_with("memberID:7 "))
            .then_some(())
            .ok_or(alarms)
    });
}

#[test]
fn a_budget_holds_after_a_restart_and_leaves_updates_and_other_prefixes_alone() {
    let budget = format!("--prefix-budgets={REPORTS}=1000000");
    let Some(mut cluster) = start(1, &[&budget]) else { return };
    let member = &mut cluster.members[0];
    put_all(&[member.endpoint()], 1, 100_000, reports().take(10)).unwrap();
    let error = put(member, &format!("{REPORTS}new"), 1).unwrap_err();
    assert!(error.message().contains("has reached its budget of 1.0 MB"), "{error}");
    member.terminate();
    member.start();
    eventually("the scan", PATIENCE, || {
        let text = explain(member);
        text.contains(&format!("{REPORTS} has reached its budget")).then_some(()).ok_or(text)
    });
    assert!(put(member, &format!("{REPORTS}new"), 1).is_err());
    put(member, LEASE, 500).unwrap();
    put(member, &format!("{REPORTS}0"), 100_000).unwrap();
    member.etcdctl().ok(&["del", &format!("{REPORTS}1")]);
    put(member, &format!("{REPORTS}new"), 1).unwrap();
}

#[test]
fn small_batches_are_committed_rarely_and_survive_a_forced_new_cluster() {
    let Some(mut cluster) = start(3, &[]) else { return };
    let follower = (cluster.leader() + 1) % 3;
    let member = &cluster.members[follower];
    let count =
        |name| metric(&member.endpoint(), &format!("etcd_disk_{name}_duration_seconds_count"));
    let began = std::time::Instant::now();
    let before = count("backend_commit");
    let keys = reports().take_while(|_| began.elapsed() < Duration::from_secs(2));
    for key in keys.take(200) {
        member.etcdctl().ok(&["put", &key, "v"]);
    }
    // The start has commits of its own. With etcd's interval there would be about twenty.
    assert!(count("backend_commit") - before <= 8.0 + began.elapsed().as_secs_f64() / 5.0);
    put(member, LEASE, 3).unwrap();
    // The commit index may also have been synced before this line.
    let with_entry = count("wal_fsync");
    let since = std::time::Instant::now();
    eventually("the commit index in the log", PATIENCE, || {
        let is_synced = count("wal_fsync") > with_entry || since.elapsed() > Duration::from_secs(2);
        is_synced.then_some(()).ok_or_else(String::new)
    });
    cluster.members.iter_mut().for_each(|member| member.kill());
    let member = &mut cluster.members[follower];
    member.flags.push("--force-new-cluster".to_owned());
    member.start();
    assert_eq!(member.etcdctl().ok(&["get", "--keys-only", LEASE]).trim(), LEASE);
}
