//! Rejected calls: the errors are those of etcd, also for thousands of calls and for concurrent
//! callers.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use api::etcdserverpb as pb;
use api::etcdserverpb::cluster_client::ClusterClient;
use testkit::{Cluster, Kind, Spec, report_skipped_test};
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status};

use super::{MISSING, REFUSALS, UNUSED_URL, wait_connected};
use crate::documented;

/// Row of the document: another client was faster.
const ADDED_BY_ANOTHER: &str = "add a member that another caller has just added";

/// Row of the document: the quorum is lost.
const QUORUM_LOST: &str =
    "remove a dead one of three before a leader without a quorum has stepped down";

/// Timeout of a call.
const CALL_TIMEOUT: Duration = Duration::from_secs(8);

pub(super) async fn client(cluster: &Cluster, index: usize) -> ClusterClient<Channel> {
    let url = cluster.members[index].client_url.clone();
    let endpoint = Endpoint::from_shared(url).expect("the URL is valid");
    // In etcd a membership call never returns if raft dropped its proposal because of another
    // change.
    let endpoint = endpoint.timeout(CALL_TIMEOUT);
    ClusterClient::new(endpoint.connect().await.expect("the member serves clients"))
}

fn result_text<T>(result: Result<T, Status>) -> String {
    match result {
        Ok(_) => "ok".to_owned(),
        Err(status) => format!("{:?} {}", status.code(), status.message()),
    }
}

async fn add(client: &mut ClusterClient<Channel>, url: &str) -> Result<pb::Member, Status> {
    let request = pb::MemberAddRequest { peer_urls: vec![url.to_owned()], is_learner: true };
    let response = client.member_add(request).await?.into_inner();
    Ok(response.member.expect("the response has the added member"))
}

/// Sends the same calls to etcd and Quorate, one for each row of the document that no other test
/// covers.
#[test]
fn invalid_calls_return_the_errors_of_etcd() {
    let spec = |kind| Spec::of(kind, 1).flag("--max-learners=2");
    let etcd = Cluster::start(&spec(Kind::Etcd));
    let quorate = Cluster::start(&spec(Kind::Quorate));
    let (Some(etcd), Some(quorate)) = (etcd, quorate) else {
        return report_skipped_test("membership_calls", MISSING);
    };
    let runtime = tokio::runtime::Runtime::new().expect("the runtime can be created");
    let (etcd, quorate) = runtime.block_on(async { (calls(&etcd).await, calls(&quorate).await) });
    let mut differences = Vec::new();
    let mut rows = documented::cases("on-call/membership-errors.md", REFUSALS);
    rows.retain(|row| !row[0].contains(": "));
    for (situation, result) in &quorate {
        let row = rows.iter().find(|row| row[0] == *situation);
        let Some(row) = row else {
            differences.push(format!("{situation}: not in the document"));
            continue;
        };
        let (_, text) = result.split_once(' ').unwrap_or(("", result));
        if !documented::matches(text, &row[1]) {
            differences.push(format!("{situation}: expected {}, got {result}", row[1]));
        }
        if !text.starts_with("quorate: ") && etcd[situation] != *result {
            differences.push(format!("{situation}: etcd {}, quorate {result}", etcd[situation]));
        }
    }
    // Rows that `learners.rs`, `mixed.rs` and other tests here cover.
    let elsewhere = [
        "promote a learner that was cut off",
        "promote a learner whose disk is full",
        super::mixed::HANGS,
        super::mixed::NOT_PROBED,
        super::mixed::JUST_BACK,
        super::hung_disks::VOTER_HANGS,
        super::hung_disks::LEARNER_HANGS,
        super::hung_disks::URLS,
        QUORUM_LOST,
        ADDED_BY_ANOTHER,
    ];
    for row in &rows {
        assert!(!row[2].is_empty(), "no remedy: {row:?}");
        if !quorate.contains_key(row[0].as_str()) && !elsewhere.contains(&row[0].as_str()) {
            differences.push(format!("{}: no call produces it", row[0]));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

async fn calls(cluster: &Cluster) -> BTreeMap<&'static str, String> {
    let mut client = client(cluster, 0).await;
    let mut seen = BTreeMap::new();
    let list = client.member_list(pb::MemberListRequest { linearizable: true });
    let voter = list.await.expect("the member list is returned").into_inner().members[0].clone();
    let removed = add(&mut client, "http://127.0.0.1:2").await.expect("the learner is added").id;
    let remove = pb::MemberRemoveRequest { id: removed };
    client.member_remove(remove).await.expect("the learner can be removed");
    for (situation, id) in [
        ("an ID that is unknown", 1),
        ("an ID that is zero", 0),
        ("an ID that was removed", removed),
    ] {
        let peer_urls = vec![UNUSED_URL.to_owned()];
        let results = [
            result_text(client.member_remove(pb::MemberRemoveRequest { id }).await),
            result_text(client.member_promote(pb::MemberPromoteRequest { id }).await),
            result_text(client.member_update(pb::MemberUpdateRequest { id, peer_urls }).await),
        ];
        assert!(results.iter().all(|result| *result == results[0]), "{situation}: {results:?}");
        seen.insert(situation, results[0].clone());
    }
    let id = voter.id;
    seen.insert(
        "promote a voter",
        result_text(client.member_promote(pb::MemberPromoteRequest { id }).await),
    );
    seen.insert(
        "remove the last voter",
        result_text(client.member_remove(pb::MemberRemoveRequest { id }).await),
    );
    seen.insert("invalid peer URLs", result_text(add(&mut client, "something").await));
    seen.insert(
        "a peer URL of another member",
        result_text(add(&mut client, &voter.peer_urls[0]).await),
    );
    let learner = add(&mut client, UNUSED_URL).await.expect("the learner is added").id;
    let promote = pb::MemberPromoteRequest { id: learner };
    seen.insert(
        "promote a learner that has not started",
        result_text(client.member_promote(promote).await),
    );
    add(&mut client, "http://127.0.0.1:3").await.expect("the learner is added");
    seen.insert(
        "more learners than the limit",
        result_text(add(&mut client, "http://127.0.0.1:4").await),
    );
    if cluster.members[0].kind == Kind::Quorate {
        for (situation, digest) in [
            ("an expected membership that differs", "0123456789abcdef"),
            ("an expected membership that is not a digest", "something"),
        ] {
            let mut request = Request::new(pb::MemberRemoveRequest { id: learner });
            let digest = digest.parse().expect("the value is ASCII");
            request.metadata_mut().insert("quorate-expected-membership", digest);
            seen.insert(situation, result_text(client.member_remove(request).await));
        }
    }
    seen
}

/// Sixteen clients add the same member at the same time. One call succeeds, and the others return
/// that the member exists.
#[test]
fn only_one_of_many_concurrent_additions_succeeds() {
    let etcd = Cluster::start(&Spec::of(Kind::Etcd, 1));
    let quorate = Cluster::start(&Spec::of(Kind::Quorate, 3));
    let (Some(etcd), Some(quorate)) = (etcd, quorate) else {
        return report_skipped_test("membership_same_millisecond", MISSING);
    };
    wait_connected(&quorate);
    let runtime = tokio::runtime::Runtime::new().expect("the runtime can be created");
    let etcd = runtime.block_on(at_once(&etcd));
    let quorate = runtime.block_on(at_once(&quorate));
    assert_eq!(quorate.get("ok"), Some(&1), "etcd {etcd:?}, quorate {quorate:?}");
    assert_eq!(etcd.get("ok"), Some(&1), "etcd {etcd:?}, quorate {quorate:?}");
    // The ID is a hash of URL and time in seconds, so calls in the next second get another ID with
    // the same URL.
    for result in quorate.keys().filter(|result| *result != "ok") {
        let text = result.strip_prefix("FailedPrecondition ");
        let text = text.unwrap_or_else(|| panic!("{result}; etcd returns {etcd:?}"));
        let accepted = [ADDED_BY_ANOTHER, "a peer URL of another member"];
        let accepted = accepted.map(|row| super::check_documented(text, row));
        assert!(accepted.iter().any(Result::is_ok), "{accepted:?}");
    }
}

async fn at_once(cluster: &Cluster) -> BTreeMap<String, usize> {
    let mut callers = tokio::task::JoinSet::new();
    for n in 0..16 {
        let mut client = client(cluster, n % cluster.members.len()).await;
        callers.spawn(async move { result_text(add(&mut client, UNUSED_URL).await) });
    }
    let mut results = BTreeMap::new();
    while let Some(result) = callers.join_next().await {
        *results.entry(result.expect("the task does not panic")).or_default() += 1;
    }
    results
}

/// Thousands of calls are rejected by the rule, by the leader's check of a learner, and by etcd's
/// checks at apply. Each gets a response, the log does not grow with them, and the cluster
/// continues to serve clients.
#[test]
fn thousands_of_rejected_calls_neither_block_the_cluster_nor_fill_the_log() {
    // As in etcd, each slow call is logged, and the machine's speed decides how many are slow.
    let spec = Spec::of(Kind::Quorate, 3).flag("--warning-unary-request-duration=1m");
    let Some(mut cluster) = Cluster::start(&spec) else {
        return report_skipped_test("membership_flood", MISSING);
    };
    wait_connected(&cluster);
    let leader = cluster.leader();
    let contacted = [leader, (leader + 2) % 3];
    let runtime = tokio::runtime::Runtime::new().expect("the runtime can be created");
    let taken = cluster.members[leader].peer_url.clone();
    runtime.block_on(async {
        let mut leader_client = client(&cluster, leader).await;
        let learner = add(&mut leader_client, UNUSED_URL).await.expect("the learner is added").id;
        let not_ready = "FailedPrecondition etcdserver: can only promote a learner member which is in sync with leader";
        flood(&cluster, contacted, not_ready, Call::Promote(learner)).await;
        let exists = "FailedPrecondition etcdserver: Peer URLs already exists";
        flood(&cluster, contacted, exists, Call::Add(taken)).await;
    });
    cluster.members[(leader + 1) % 3].kill();
    let unhealthy = "Unavailable etcdserver: unhealthy cluster";
    let url = "http://127.0.0.1:2";
    // The leader detects the failure when the connection breaks.
    testkit::eventually("detection of the dead member", Duration::from_secs(10), || {
        let result = runtime.block_on(async {
            let mut client = client(&cluster, leader).await;
            result_text(add(&mut client, url).await)
        });
        if result == unhealthy { Ok(()) } else { Err(result) }
    });
    let call = Call::Add(url.to_owned());
    runtime.block_on(flood(&cluster, contacted, unhealthy, call));
    let refusal = runtime.block_on(async {
        let mut client = client(&cluster, contacted[1]).await;
        let result = add(&mut client, url).await;
        result.expect_err("the request is rejected while one of three members is dead")
    });
    super::assert_reason(&refusal, "add a learner while one of three voters is dead");
}

#[derive(Clone)]
enum Call {
    Promote(u64),
    /// A learner.
    Add(String),
}

/// Sends many calls to two members at the same time. They must log only a few lines.
async fn flood(cluster: &Cluster, contacted: [usize; 2], expected: &'static str, call: Call) {
    const CALLERS: usize = 50;
    const EACH: usize = 20;
    let lines = || contacted.map(|index| cluster.members[index].log_text().lines().count());
    let before = lines();
    let began = Instant::now();
    let mut callers = tokio::task::JoinSet::new();
    for n in 0..CALLERS {
        let mut client = client(cluster, contacted[n % 2]).await;
        let call = call.clone();
        callers.spawn(async move {
            for _ in 0..EACH {
                let result = match &call {
                    Call::Promote(id) => {
                        let promote = pb::MemberPromoteRequest { id: *id };
                        result_text(client.member_promote(promote).await)
                    }
                    Call::Add(url) => result_text(add(&mut client, url).await),
                };
                assert_eq!(result, expected);
            }
        });
    }
    let put = cluster.members[contacted[1]].etcdctl();
    let served = tokio::task::spawn_blocking(move || put.ok(&["put", "still", "alive"]));
    served.await.expect("the task does not panic");
    callers.join_all().await;
    let took = began.elapsed();
    assert!(took < Duration::from_secs(20), "{expected}: {took:?}");
    for (before, after) in before.into_iter().zip(lines()) {
        let more = after - before;
        let calls = CALLERS * EACH;
        assert!(more < 80, "{expected}: {more} lines for {calls} calls");
    }
}

/// The removal of a dead voter could never be committed by one of three voters.
#[test]
fn without_a_quorum_a_removal_is_rejected_immediately() {
    // With these timeouts the leader steps down only five seconds after it has lost its quorum.
    let spec =
        |kind| Spec::of(kind, 3).flag("--heartbeat-interval=500").flag("--election-timeout=5000");
    let etcd = Cluster::start(&spec(Kind::Etcd));
    let quorate = Cluster::start(&spec(Kind::Quorate));
    let (Some(etcd), Some(quorate)) = (etcd, quorate) else {
        return report_skipped_test("membership_two_dead", MISSING);
    };
    let remove_dead_member = |mut cluster: Cluster| {
        wait_connected(&cluster);
        let leader = cluster.leader();
        let dead = (leader + 1) % 3;
        let etcdctl = cluster.members[leader].etcdctl();
        let id = super::id_of(&etcdctl, &cluster.members[dead].peer_url);
        cluster.members[dead].kill();
        cluster.members[(leader + 2) % 3].kill();
        let began = Instant::now();
        let output = etcdctl.run(&["--command-timeout=3s", "member", "remove", &id]);
        let text = String::from_utf8_lossy(&output.stderr).into_owned();
        (began.elapsed(), text)
    };
    let (etcd, quorate) = std::thread::scope(|scope| {
        let etcd = scope.spawn(|| remove_dead_member(etcd));
        let quorate = remove_dead_member(quorate);
        (etcd.join().expect("the call to etcd returns"), quorate)
    });
    // The deadline applies to the client and the server, and either may report it first.
    assert!(etcd.0 >= Duration::from_secs(2), "{etcd:?}");
    let (took, output) = quorate;
    assert!(took < Duration::from_secs(2), "{took:?}: {output}");
    let (_, text) = output.split_once("Error: ").unwrap_or(("", &output));
    super::assert_documented(text.trim_end(), QUORUM_LOST);
}
