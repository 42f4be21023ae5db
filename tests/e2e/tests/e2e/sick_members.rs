//! Members that are half alive: their verdict, what their clients get, and the leases of the others.
//! `make bench-faults` has the same with etcd's Go client, and with faults of the network.

mod relay;

use std::time::{Duration, Instant};

use api::etcdserverpb as pb;
use api::etcdserverpb::lease_client::LeaseClient;
use api::etcdserverpb::watch_client::WatchClient;
use api::health::health_check_response::ServingStatus;
use api::health::{HealthCheckRequest, HealthCheckResponse};
use futures::StreamExt as _;
use pb::watch_request::RequestUnion;
use testkit::{
    Cluster, Etcdctl, Kind, Member, Spec, SyncDelay, eventually, metric, report_skipped_test,
};
use tonic::{Code, Streaming};

use crate::api::wire::http1;
use crate::leases::move_leader;
use crate::load::{Load, client, runtime};
use crate::model::{Caller, Client};
use crate::watches::channel;

const MISSING: &str = "etcd or etcdctl is missing; run `make tools`";

const HANGS: Duration = Duration::from_secs(3600);
const TIMEOUT: Duration = Duration::from_secs(30);

/// Starts members, those of Quorate with a delay for the syncs of their logs. The first one leads.
fn start(spec: &Spec) -> Option<(Cluster, Vec<SyncDelay>)> {
    let mut cluster = Cluster::prepare(spec)?;
    let dir = cluster.dir().to_owned();
    let delays = cluster.members.iter_mut().map(|member| SyncDelay::of(member, ".wal", &dir));
    let delays = delays.collect();
    cluster.start_all();
    move_leader(&cluster, 0);
    Some((cluster, delays))
}

fn wait_for_metric(member: &Member, name: &str, value: f64) {
    eventually(name, TIMEOUT, || {
        let seen = metric(&member.endpoint(), name);
        if seen == value { Ok(()) } else { Err(format!("{seen}\n{}", member.log_text())) }
    });
}

fn wait_for_finding(member: &Member, cause: &str) {
    wait_for_metric(member, &format!("quorate_health_finding{{cause=\"{cause}\"}}"), 1.0);
}

fn has_ever_withdrawn(member: &Member) -> bool {
    member.log_text().contains("sends its clients to the others")
}

fn assert_probe(member: &Member, path: &str, status: u16, text: &str) {
    let response = http1(&member.endpoint(), "GET", path);
    assert!(response.contains(&status.to_string()) && response.contains(text), "{response}");
}

fn grpc_health(member: &Member) -> ServingStatus {
    let response: HealthCheckResponse = runtime().block_on(async {
        let mut connection =
            client::Connection::open(&member.endpoint()).await.expect("it listens");
        let request = HealthCheckRequest::default();
        connection.unary("/grpc.health.v1.Health/Check", &request).await.expect("it answers")
    });
    response.status()
}

fn put(member: &Member, key: &'static str) -> Result<(), tonic::Status> {
    let request = pb::PutRequest { key: key.into(), value: "v".into(), ..Default::default() };
    runtime().block_on(client(&[member.endpoint()]).put(request)).map(drop)
}

fn count(member: &Member, key: &'static str, serializable: bool) -> Result<i64, tonic::Status> {
    let request = pb::RangeRequest { key: key.into(), serializable, ..Default::default() };
    let response = runtime().block_on(client(&[member.endpoint()]).range(request))?;
    Ok(response.into_inner().count)
}

fn grant(member: &Member, ttl: i64) -> i64 {
    let mut leases = LeaseClient::new(channel(&member.endpoint()));
    let granted = runtime().block_on(leases.lease_grant(pb::LeaseGrantRequest { ttl, id: 0 }));
    granted.expect("the lease is granted").into_inner().id
}

/// Returns the new TTL, which is 0 if the lease has expired.
fn renew(member: &Member, id: i64) -> Result<i64, tonic::Status> {
    let mut leases = LeaseClient::new(channel(&member.endpoint()));
    runtime().block_on(async {
        let requests = futures::stream::iter([pb::LeaseKeepAliveRequest { id }]);
        let mut responses = leases.lease_keep_alive(requests).await?.into_inner();
        Ok(responses.message().await?.expect("a response").ttl)
    })
}

fn create_watch(start_revision: i64) -> pb::WatchRequest {
    let create = pb::WatchCreateRequest {
        key: "watched".into(),
        start_revision,
        prev_kv: true,
        ..Default::default()
    };
    pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }
}

fn watch(member: &Member) -> Streaming<pb::WatchResponse> {
    let requests = futures::stream::iter([create_watch(0)]).chain(futures::stream::pending());
    let mut watches = WatchClient::new(channel(&member.endpoint()));
    runtime().block_on(async {
        let mut responses = watches.watch(requests).await.expect("it opens").into_inner();
        responses.message().await.expect("the watch is created");
        responses
    })
}

/// The next response of a stream that must stay open.
fn next(events: &mut Streaming<pb::WatchResponse>) -> pb::WatchResponse {
    let next = runtime().block_on(async { tokio::time::timeout(TIMEOUT, events.message()).await });
    next.expect("a response in time").expect("no error").expect("the stream is open")
}

/// A connection with the metadata of etcd's Go client, but without its repetitions.
async fn as_go_client(member: &Member) -> client::Connection {
    let security = client::Security::default();
    let endpoint = member.endpoint();
    let opened = client::Connection::open_as_go_client(&endpoint, &security, TIMEOUT);
    opened.await.expect("it listens")
}

fn compact_all(member: &Member) -> i64 {
    let revision = member.etcdctl().json(&["get", "k"])["header"]["revision"].as_i64();
    let revision = revision.expect("a revision");
    member.etcdctl().ok(&["compact", &revision.to_string(), "--command-timeout=30s"]);
    revision
}

/// Creates a watch as etcd's Go client does after each error, and returns its first response.
async fn resume_watch(member: &Member, mut start_revision: i64) -> pb::WatchResponse {
    loop {
        let mut connection = as_go_client(member).await;
        if let Ok(mut stream) = connection.exchange("/etcdserverpb.Watch/Watch").await {
            let _ = stream.send(&create_watch(start_revision));
            while let Ok(Some(response)) = stream.next::<pb::WatchResponse>().await {
                if response.canceled || !response.events.is_empty() {
                    return response;
                }
                if !response.created {
                    start_revision = response.header.expect("a header").revision + 1;
                }
            }
        }
        // The pause of that client.
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Its peers are etcd, which accepts no relayed calls.
#[test]
fn a_member_without_a_relay_sends_only_go_clients_away_and_returns() {
    let spec = Spec { kinds: vec![Kind::Etcd, Kind::Quorate, Kind::Etcd], flags: Vec::new() };
    let Some((cluster, delays)) = start(&spec) else {
        return report_skipped_test("withdrawal", MISSING);
    };
    let healthy = &cluster.members[0];
    let sick = &cluster.members[1];
    put(sick, "before").expect("it serves");
    let lease = grant(sick, 300);
    assert_eq!(renew(sick, lease).expect("it serves"), 300);
    let mut events = watch(sick);
    let mut go_events = runtime().block_on(async {
        let mut go = as_go_client(sick).await;
        let mut stream = go.exchange("/etcdserverpb.Watch/Watch").await.expect("it opens");
        stream.send(&create_watch(0)).expect("it is open");
        stream.next::<pb::WatchResponse>().await.expect("the watch is created");
        stream
    });
    put(sick, "other").expect("it serves");
    let quiet_until = compact_all(sick);

    delays[1].set(HANGS);
    put(healthy, "watched").expect("the others are a quorum");
    let last = runtime().block_on(go_events.next::<pb::WatchResponse>());
    let progress = last.expect("no error").expect("a progress notification");
    assert_eq!(progress.header.expect("a header").revision, quiet_until);
    let ended = runtime().block_on(go_events.next::<pb::WatchResponse>());
    assert!(ended.expect_err("no event").is(&api::Error::Withdrawn));
    wait_for_finding(sick, "DiskHangs");

    runtime().block_on(async {
        let put = pb::PutRequest { key: "rejected".into(), ..Default::default() };
        let mut go = as_go_client(sick).await;
        let began = Instant::now();
        let rejected = go.unary::<pb::PutResponse>("/etcdserverpb.KV/Put", &put).await;
        assert!(rejected.expect_err("it has withdrawn").is(&api::Error::NotExecuted));
        // The client's 100 attempts must outlast the request timeout.
        assert!(began.elapsed() >= Duration::from_millis(70));
        let path = "/etcdserverpb.Lease/LeaseLeases";
        let listed = go.unary::<pb::LeaseLeasesResponse>(path, &pb::LeaseLeasesRequest {}).await;
        assert!(listed.expect_err("it has withdrawn").is(&api::Error::Withdrawn));
    });
    assert_probe(sick, "/health", 503, "DiskHangs");
    assert_probe(sick, "/readyz", 503, "DiskHangs");
    assert_probe(sick, "/livez", 200, "ok");
    assert_eq!(grpc_health(sick), ServingStatus::NotServing);

    // What a client with only this endpoint keeps.
    assert_eq!(count(sick, "before", true).expect("a serializable read"), 1);
    eventually("a renewal", TIMEOUT, || renew(sick, lease).map_err(|error| error.to_string()));
    let error = crate::status_errors::errors(sick, &[]).concat();
    assert!(error.starts_with("DiskHangs: ") && error.contains("replace the disk"), "{error}");

    put(healthy, "other").expect("the others are a quorum");
    put(healthy, "other").expect("the others are a quorum");
    compact_all(healthy);
    std::thread::scope(|scope| {
        let resumed = scope.spawn(|| runtime().block_on(resume_watch(sick, quiet_until + 1)));
        let refused = r#"grpc_server_handled_total{grpc_code="Unavailable",grpc_method="Watch",grpc_service="etcdserverpb.Watch",grpc_type="bidi_stream"}"#;
        eventually("attempts to resume", TIMEOUT, || {
            let count = metric(&sick.endpoint(), refused);
            if count > 2.0 { Ok(()) } else { Err(count.to_string()) }
        });
        let waiting = scope.spawn(|| put(sick, "waiting"));
        wait_for_metric(sick, "etcd_server_proposals_pending", 1.0);
        delays[1].set(Duration::ZERO);
        waiting.join().expect("no panic").expect("other clients wait, as with etcd");
        let resumed = resumed.join().expect("no panic");
        assert_eq!(resumed.events.len(), 1, "the compaction has waited: {resumed:?}");
    });
    assert_eq!(next(&mut events).events.len(), 1);
    wait_for_metric(sick, "quorate_withdrawn", 0.0);
    put(sick, "after").expect("it has returned");
    assert_eq!(count(sick, "rejected", false).expect("it has returned"), 0);
    assert_probe(sick, "/readyz", 200, "ok");
    assert_eq!(grpc_health(sick), ServingStatus::Serving);
}

/// etcdctl logs in at a healthy member, so the sick one does not know its token.
#[test]
fn a_go_client_with_a_login_and_two_endpoints_is_not_kept_by_the_sick_one() {
    let Some((cluster, delays)) = start(&Spec::of(Kind::Quorate, 3).flag("--bcrypt-cost=4")) else {
        return report_skipped_test("withdrawal_with_auth", MISSING);
    };
    let leader = cluster.members[0].etcdctl();
    let lease = format!("{:x}", grant(&cluster.members[0], 300));
    leader.ok(&["user", "add", "root:secret"]);
    leader.ok(&["auth", "enable"]);
    delays[2].set(HANGS);
    let leader = leader.flag("--user", "root:secret");
    leader.ok(&["put", "k", "v"]);
    wait_for_metric(&cluster.members[2], "quorate_withdrawn", 1.0);

    let etcdctl = Etcdctl::new(&cluster.endpoints()[1..]).expect("it was found");
    let etcdctl = etcdctl.flag("--user", "root:secret");
    let member = &cluster.members[1];
    let id = crate::membership::id_of(&leader, &member.peer_url);
    for _ in 0..4 {
        assert_eq!(etcdctl.ok(&["get", "k", "--consistency=s"]), "k\nv\n");
        assert!(etcdctl.ok(&["lease", "keep-alive", "--once", &lease]).contains("TTL(300)"));
        let updated = etcdctl.run(&["member", "update", &id, "--peer-urls", &member.peer_url]);
        let error = String::from_utf8_lossy(&updated.stderr);
        assert!(!error.contains("deadline exceeded"), "{error}");
    }
    delays[2].set(Duration::ZERO);
}

#[test]
fn a_deleted_user_renews_no_lease_at_a_member_that_has_withdrawn() {
    for leader in [Kind::Quorate, Kind::Etcd] {
        let spec = Spec { kinds: vec![leader, Kind::Quorate, Kind::Quorate], flags: Vec::new() };
        let Some((cluster, delays)) = start(&spec.flag("--bcrypt-cost=4")) else {
            return report_skipped_test("withdrawal_with_deleted_user", MISSING);
        };
        let sick = &cluster.members[2];
        let id = grant(sick, 300);
        let mut client = Client::connect(&sick.endpoint());
        client.add_users(&[]);
        client.enable_auth();
        let renew = || {
            let mut leases = LeaseClient::new(client.channel.clone());
            let requests = futures::stream::iter([pb::LeaseKeepAliveRequest { id }]);
            let requests = client.by(Caller::User, requests);
            runtime().block_on(async {
                leases.lease_keep_alive(requests).await?.into_inner().message().await
            })
        };
        renew().expect("it serves");

        let root = cluster.members[0].etcdctl().flag("--user", "root:root");
        delays[2].set(HANGS);
        root.ok(&["put", "k", "v"]);
        wait_for_metric(sick, "quorate_withdrawn", 1.0);
        renew().expect("it is relayed");
        root.ok(&["user", "delete", "user"]);
        assert_eq!(renew().expect_err("the user is deleted").code(), Code::Unauthenticated);
        delays[2].set(Duration::ZERO);
    }
}

#[test]
fn while_all_disks_hang_no_member_withdraws_and_reads_and_leases_go_on() {
    let Some((cluster, delays)) = start(&Spec::of(Kind::Quorate, 3)) else {
        return report_skipped_test("storage_outage", MISSING);
    };
    let lease = grant(&cluster.members[0], 300);
    for member in &cluster.members {
        put(member, "before").expect("it serves");
    }
    delays.iter().for_each(|delay| delay.set(HANGS));
    let load = Load::start(&cluster.endpoints(), "load", 3);
    for member in &cluster.members {
        wait_for_finding(member, "NothingCommits");
        assert_probe(member, "/health", 503, "DiskHangs");
        assert_probe(member, "/readyz", 503, "NothingCommits");
        assert_probe(member, "/livez", 200, "ok");
        assert_eq!(grpc_health(member), ServingStatus::Serving);
        assert_eq!(count(member, "before", false).expect("a linearizable read"), 1);
        assert_eq!(renew(member, lease).expect("a renewal"), 300);
        assert!(!has_ever_withdrawn(member), "{}", member.log_text());
    }
    // A request whose client gives up is in the percentiles.
    let member = &cluster.members[0];
    assert!(!member.etcdctl().run(&["del", "none", "--command-timeout=1s"]).status.success());
    let failed =
        r#"etcd_server_request_duration_seconds_count{success="false",type="DeleteRange"}"#;
    wait_for_metric(member, failed, 1.0);
    delays.iter().for_each(|delay| delay.set(Duration::ZERO));
    load.finish();
    for member in &cluster.members {
        wait_for_metric(member, "quorate_health_finding{cause=\"NothingCommits\"}", 0.0);
    }
}

/// The reads of the third member stall, while the others commit and serve theirs.
#[test]
fn a_member_does_not_send_its_clients_to_peers_whose_disks_are_slow_too() {
    let Some((cluster, delays)) = start(&Spec::of(Kind::Quorate, 3)) else {
        return report_skipped_test("all_slow", MISSING);
    };
    for (delay, ms) in delays.iter().zip([1500, 1500, 6000]) {
        delay.set(Duration::from_millis(ms));
    }
    let load = Load::start(&cluster.endpoints()[..1], "load", 1);
    wait_for_finding(&cluster.members[2], "Overloaded");
    assert!(!has_ever_withdrawn(&cluster.members[2]));
    delays.iter().for_each(|delay| delay.set(Duration::ZERO));
    load.finish();
}

#[test]
fn without_auto_withdraw_a_sick_member_has_a_verdict_and_keeps_its_clients() {
    let spec = Spec::of(Kind::Quorate, 3).flag("--auto-withdraw=false");
    let Some((cluster, delays)) = start(&spec) else {
        return report_skipped_test("no_withdrawal", MISSING);
    };
    let sick = &cluster.members[1];
    let mut events = watch(sick);
    delays[1].set(HANGS);
    put(&cluster.members[0], "watched").expect("the others are a quorum");
    wait_for_finding(sick, "FallsBehind");
    assert_probe(sick, "/readyz", 503, "DiskHangs");
    delays[1].set(Duration::ZERO);
    let response = runtime().block_on(events.message()).expect("the stream is open");
    assert_eq!(response.expect("an event").events.len(), 1);
    assert!(!has_ever_withdrawn(sick));
}

/// It still applies entries, and answers reads within the time of a stall.
#[test]
fn a_leader_that_alone_is_slow_hands_over_once_and_extends_no_lease() {
    let Some((cluster, delays)) = start(&Spec::of(Kind::Quorate, 3)) else {
        return report_skipped_test("slow_leader_hands_over", MISSING);
    };
    let healthy = cluster.members[1].endpoint();
    let changes = || metric(&healthy, "etcd_server_leader_changes_seen_total");
    put(&cluster.members[1], "before").expect("it serves");
    let before = changes();
    let lease = grant(&cluster.members[1], 300);
    let granted = Instant::now();
    delays[0].set(Duration::from_millis(1200));
    let load = Load::start(&cluster.endpoints()[1..], "load", 1);
    wait_for_finding(&cluster.members[0], "DiskSlow");
    wait_for_metric(&cluster.members[0], "etcd_server_is_leader", 0.0);
    load.writers.wait_for_more(100, TIMEOUT);
    assert_eq!(changes(), before + 1.0);
    eventually("the time of the lease before the hand-over", Duration::from_secs(10), || {
        let left_max = 300 - granted.elapsed().as_secs().cast_signed() + 1;
        let known =
            cluster.members[1].etcdctl().json(&["lease", "timetolive", &format!("{lease:x}")]);
        let left = known["ttl"].as_i64().expect("a number");
        if (left_max - 30..=left_max).contains(&left) { Ok(()) } else { Err(format!("{known}")) }
    });
    delays[0].set(Duration::ZERO);
    load.finish();
}

#[test]
fn a_leader_whose_disk_hangs_still_renews_leases_after_it_has_handed_over() {
    let Some((cluster, delays)) = start(&Spec::of(Kind::Quorate, 3)) else {
        return report_skipped_test("hung_leader", MISSING);
    };
    let sick = &cluster.members[0];
    let lease = grant(sick, 300);
    delays[0].set(HANGS);
    let load = Load::start(&cluster.endpoints()[1..], "load", 1);
    wait_for_metric(sick, "quorate_withdrawn", 1.0);
    wait_for_metric(sick, "etcd_server_is_leader", 0.0);
    let renewed = || renew(sick, lease).map_err(|error| error.to_string());
    assert_eq!(eventually("a renewal", TIMEOUT, renewed), 300);
    delays[0].set(Duration::ZERO);
    load.finish();
}

#[test]
fn a_renewal_that_waits_for_a_frozen_leader_follows_the_new_one() {
    let Some((cluster, _)) = start(&Spec::of(Kind::Quorate, 3)) else {
        return report_skipped_test("frozen_leader", MISSING);
    };
    let follower = &cluster.members[1];
    let lease = grant(follower, 10);
    assert_eq!(renew(follower, lease).expect("it serves"), 10);
    cluster.members[0].pause();
    let began = Instant::now();
    let renewed = renew(follower, lease);
    let took = began.elapsed();
    cluster.members[0].resume();
    assert_eq!(renewed.expect("the new leader renews it"), 10);
    // A Go client renews after a third of the TTL, and gives up at its end.
    assert!(took < Duration::from_millis(6600), "{took:?}");
}

/// For all that it knows, the others have elected a successor, which has granted that lease.
#[test]
fn a_leader_that_has_just_lost_its_quorum_reports_no_unknown_lease_as_expired() {
    const UNKNOWN: i64 = 7;
    let Some((mut cluster, _)) = start(&Spec::of(Kind::Quorate, 2)) else {
        return report_skipped_test("unknown_lease", MISSING);
    };
    assert_eq!(renew(&cluster.members[0], UNKNOWN).expect("a quorum confirms it"), 0);
    cluster.members[1].kill();
    let error = renew(&cluster.members[0], UNKNOWN).expect_err("nobody confirms it");
    assert_eq!(error.code(), Code::Unavailable, "{error}");
}

/// The first renewal under a leader waits until its member has caught up.
#[test]
fn a_renewal_whose_member_loses_its_leader_fails_with_no_leader() {
    let spec = Spec::of(Kind::Quorate, 2).flag("--auto-withdraw=false");
    let Some((cluster, _)) = start(&spec) else {
        return report_skipped_test("lost_leader", MISSING);
    };
    let lease = grant(&cluster.members[0], 300);
    move_leader(&cluster, 1);
    cluster.members[1].pause();
    let renewed = renew(&cluster.members[0], lease);
    cluster.members[1].resume();
    assert_eq!(renewed.expect_err("there is no quorum").message(), "etcdserver: no leader");
}

/// With one member, no election extends the lease.
#[test]
fn a_pause_of_the_whole_cluster_does_not_count_against_a_lease() {
    let Some(cluster) = Cluster::start(&Spec::of(Kind::Quorate, 1)) else {
        return report_skipped_test("paused_cluster", MISSING);
    };
    let member = &cluster.members[0];
    let lease = grant(member, 4);
    member.pause();
    // The length of the fault.
    std::thread::sleep(Duration::from_secs(5));
    member.resume();
    assert_eq!(renew(member, lease).expect("it serves"), 4);
}
