//! Membership changes with real members. Where etcd rejects a change, Quorate returns the same
//! error; where only Quorate rejects it, the error states the reason.

mod bad;
mod calls;
mod digest;
mod hung_disks;
mod identity;
mod learners;
mod mixed;
mod table;

use std::time::Duration;

use api::etcdserverpb as pb;
use testkit::{Cluster, Etcdctl, Kind, Member, Spec, eventually, report_skipped_test};

const MISSING: &str = "etcd or etcdctl is missing; run `make tools`";

/// A member counts as connected after five seconds without an interruption (etcd's
/// `HealthInterval`), which a test can only wait for.
const HEALTH_INTERVAL: Duration = Duration::from_millis(5300);

/// A peer URL on which no process listens.
const UNUSED_URL: &str = "http://127.0.0.1:1";

const REASONS: &str = "### The reason behind etcd's texts";

/// The heading of the table of errors. Its cases `situation: step` are those of `table.rs`; the
/// others are those of `calls.rs`.
const REFUSALS: &str = "## What is refused, and what to do";

const NOT_ENOUGH_STARTED: &str =
    "etcdserver: re-configuration failed due to not enough started members";

/// Waits until all running members are connected to each other, and then for the health interval.
pub(crate) fn wait_connected(cluster: &Cluster) {
    let running: Vec<&Member> = cluster.members.iter().filter(|m| m.is_running()).collect();
    for member in &running {
        eventually("connections", Duration::from_secs(30), || {
            let metrics = http_get(&member.endpoint(), "/metrics");
            let active = metrics
                .lines()
                .filter(|line| line.starts_with("etcd_network_active_peers{"))
                .filter(|line| !line.ends_with(" 0"))
                .count();
            if active + 1 >= running.len() { Ok(()) } else { Err(format!("{active} peers")) }
        });
    }
    if running.len() > 1 {
        std::thread::sleep(HEALTH_INTERVAL);
    }
}

/// Checks that an error has the text of this situation in `docs/on-call/membership-errors.md`.
fn assert_documented(error: &str, situation: &str) {
    if let Err(wrong) = check_documented(error, situation) {
        panic!("{wrong}");
    }
}

/// Checks the documented reason of an error, which etcdctl does not print.
fn assert_reason(refusal: &tonic::Status, situation: &str) {
    if let Err(wrong) = check_documented_below(REASONS, reason(refusal), situation) {
        panic!("{wrong}");
    }
}

fn reason(refusal: &tonic::Status) -> &str {
    let reason = refusal.metadata().get("quorate-reason");
    reason.map_or("", |reason| reason.to_str().expect("printable ASCII"))
}

fn check_documented(error: &str, situation: &str) -> Result<(), String> {
    let error = error.rsplit_once(" desc = ").map_or(error, |(_, text)| text);
    check_documented_below(REFUSALS, error, situation)
}

fn check_documented_below(heading: &str, error: &str, situation: &str) -> Result<(), String> {
    let rows = crate::documented::cases("on-call/membership-errors.md", heading);
    let row = rows.iter().find(|row| row[0] == situation);
    let row = row.unwrap_or_else(|| panic!("{situation:?} is not in the document"));
    if crate::documented::matches(error, &row[1]) {
        return Ok(());
    }
    Err(format!("{situation}: expected\n  {}\ngot\n  {error}", row[1]))
}

pub(crate) fn http_get(endpoint: &str, path: &str) -> String {
    use std::io::{Read as _, Write as _};
    let mut text = String::new();
    if let Ok(mut stream) = std::net::TcpStream::connect(endpoint) {
        let request = format!("GET {path} HTTP/1.0\r\nHost: {endpoint}\r\n\r\n");
        let _ = stream.write_all(request.as_bytes());
        let _ = stream.read_to_string(&mut text);
    }
    text
}

/// Runs `etcdctl member` and returns `ok` or the error text.
fn member_command(etcdctl: &Etcdctl, arguments: &[&str]) -> String {
    let output = etcdctl.run(&[&["--command-timeout=6s", "member"], arguments].concat());
    if output.status.success() {
        return "ok".to_owned();
    }
    let stderr = String::from_utf8_lossy(&output.stderr);
    let error = stderr.lines().find_map(|line| line.strip_prefix("Error: "));
    error.unwrap_or(&stderr).trim_end().to_owned()
}

/// Requests a promotion until it is rejected for this reason.
fn refused_promotion(cluster: &Cluster, id: &str, expected: &str) -> tonic::Status {
    let id = u64::from_str_radix(id, 16).expect("an ID in hexadecimal");
    eventually("the reason", Duration::from_secs(20), || {
        let response = crate::load::runtime().block_on(async {
            let mut client = calls::client(cluster, 0).await;
            client.member_promote(pb::MemberPromoteRequest { id }).await
        });
        let refusal = response.expect_err("the promotion of this learner is rejected");
        if reason(&refusal).contains(expected) { Ok(refusal) } else { Err(format!("{refusal:?}")) }
    })
}

/// The ID of every member in hexadecimal, with its first peer URL.
fn ids(etcdctl: &Etcdctl) -> Vec<(String, String)> {
    // A serializable read, because this must work without a quorum too.
    let json = etcdctl.json(&["member", "list", "--consistency=s"]);
    let members = json["members"].as_array().expect("the member list is returned");
    members
        .iter()
        .map(|member| {
            let id = member["ID"].as_u64().expect("the member has an ID");
            (
                format!("{id:x}"),
                member["peerURLs"][0].as_str().expect("the URL is valid").to_owned(),
            )
        })
        .collect()
}

pub(crate) fn id_of(etcdctl: &Etcdctl, peer_url: &str) -> String {
    let ids = ids(etcdctl);
    let found = ids.iter().find(|(_, url)| url == peer_url);
    found.unwrap_or_else(|| panic!("{peer_url} is not listed: {ids:?}")).0.clone()
}

/// Adds a learner with a call to the member `contacted` and starts it. Returns its index.
fn add_learner(cluster: &mut Cluster, kind: Kind, flags: &[String], contacted: usize) -> usize {
    let etcdctl = cluster.members[contacted].etcdctl();
    let member = cluster.add_member(kind, flags);
    let url = member.peer_url.clone();
    let name = member.name.clone();
    etcdctl.ok(&["member", "add", &name, "--learner", &format!("--peer-urls={url}")]);
    member.start();
    cluster.members.len() - 1
}

/// Promise 13: a started member must not be removed if only unstarted ones with wrong peer URLs
/// would remain, because no further change could be committed.
#[test]
fn promise_13_a_started_member_is_not_removed_if_only_unstarted_ones_would_remain() {
    const NAME: &str = "promise_13_seed";
    let spec = Spec::of(Kind::Quorate, 1);
    let Some(cluster) = Cluster::start(&spec) else {
        return report_skipped_test(NAME, MISSING);
    };
    let started = &cluster.members[0];
    let etcdctl = started.etcdctl();
    etcdctl.ok(&["member", "add", "wrong", &format!("--peer-urls={UNUSED_URL}")]);
    let id = id_of(&etcdctl, &started.peer_url);
    assert_eq!(member_command(&etcdctl, &["remove", &id]), NOT_ENOUGH_STARTED);
    // Adding another member is rejected too, because only one of three voters would have started.
    let more = member_command(&etcdctl, &["add", "more", "--peer-urls=http://127.0.0.1:2"]);
    assert_eq!(more, NOT_ENOUGH_STARTED);
    assert!(ids(&etcdctl).iter().any(|(listed, _)| *listed == id));
}

/// While a voter is dead, adding or removing a member could cost the quorum.
#[test]
fn promise_13_a_change_that_could_cost_the_quorum_is_rejected() {
    const NAME: &str = "promise_13_quorum";
    let spec = Spec::of(Kind::Quorate, 3);
    let Some(mut cluster) = Cluster::start(&spec) else {
        return report_skipped_test(NAME, MISSING);
    };
    wait_connected(&cluster);
    let leader = cluster.leader();
    let dead = (leader + 1) % 3;
    let follower = (leader + 2) % 3;
    cluster.members[dead].kill();
    let unhealthy = "etcdserver: unhealthy cluster";
    for contacted in [leader, follower] {
        let etcdctl = cluster.members[contacted].etcdctl();
        let healthy = id_of(&etcdctl, &cluster.members[follower].peer_url);
        assert_eq!(member_command(&etcdctl, &["remove", &healthy]), unhealthy);
        let add = ["add", "more", &format!("--peer-urls={UNUSED_URL}")];
        assert_eq!(member_command(&etcdctl, &add), unhealthy);
    }
    // The dead member can be removed, and then the cluster is healthy again.
    let etcdctl = cluster.members[follower].etcdctl();
    let dead_id = id_of(&etcdctl, &cluster.members[dead].peer_url);
    assert_eq!(member_command(&etcdctl, &["remove", &dead_id]), "ok");
    assert_eq!(ids(&etcdctl).len(), 2);
    // The leader logs the rejected changes with the numbers.
    let log = cluster.members[leader].log_text();
    for text in ["too few voters are connected", "3 voters, 2 healthy, 2 needed"] {
        assert!(log.contains(text), "{text:?} is not in the leader's log:\n{log}");
    }
}

/// After a second voter is added, the first member has no quorum until the second one runs. So the
/// cluster version, which the second member needs, must be set before.
#[test]
fn a_cluster_of_one_can_grow_as_soon_as_it_serves_clients() {
    let Some(mut cluster) = Cluster::prepare(&Spec::of(Kind::Quorate, 1)) else {
        return report_skipped_test("immediate_growth", MISSING);
    };
    cluster.members[0].spawn();
    let second = cluster.add_member(Kind::Quorate, &[]);
    let name = second.name.clone();
    let url = format!("--peer-urls={}", second.peer_url);
    let etcdctl = cluster.members[0].etcdctl();
    eventually("an addition", Duration::from_secs(30), || {
        let output = etcdctl.run(&["member", "add", &name, &url]);
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        output.status.success().then_some(()).ok_or(stderr)
    });
    cluster.members[1].start();
    etcdctl.ok(&["put", "two", "voters"]);
}
