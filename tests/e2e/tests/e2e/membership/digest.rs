//! The request header `quorate-expected-membership`, which makes a change conditional on the
//! current membership.

use std::time::Duration;

use api::etcdserverpb as pb;
use api::etcdserverpb::cluster_client::ClusterClient;
use testkit::pages::{self, Shell};
use testkit::{Cluster, Kind, Member, Spec, eventually, report_skipped_test, tool};
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status};

use super::{MISSING, UNUSED_URL};

const METADATA: &str = "quorate-expected-membership";

#[test]
fn a_change_with_an_expected_membership_is_rejected_if_it_differs() {
    let Some(cluster) = Cluster::start(&Spec::of(Kind::Quorate, 3)) else {
        return report_skipped_test("membership_digest", MISSING);
    };
    super::wait_connected(&cluster);
    let leader = cluster.leader();
    let follower = (leader + 1) % 3;

    // A Quorate follower sends the call to a Quorate leader on the peer port. It does not check the
    // change itself, and does not forward the proposal as an etcd follower would.
    let etcdctl = cluster.members[follower].etcdctl();
    // An ID is a hash of URL and time in seconds, and a removed ID cannot be added again, so use
    // another URL than below.
    let other = "http://127.0.0.1:2";
    let url = format!("--peer-urls={other}");
    assert_eq!(super::member_command(&etcdctl, &["add", "l", "--learner", &url]), "ok");
    let id = super::id_of(&etcdctl, other);
    assert_eq!(super::member_command(&etcdctl, &["remove", &id]), "ok");
    let of_leader = cluster.members[leader].log_text();
    let checked = |step: &str| {
        let mut lines = of_leader.lines();
        lines.any(|line| line.contains(step) && line.contains("\"how\":\"as leader\""))
    };
    assert!(checked("add a learner: allowed"), "{of_leader}");
    assert!(checked(&format!("remove {id}: allowed")), "{of_leader}");
    assert!(!of_leader.contains("forwarded-by"), "{of_leader}");
    let of_follower = cluster.members[follower].log_text();
    assert!(!of_follower.contains("as follower"), "{of_follower}");
    // The field by which a follower recognizes a Quorate leader.
    let peer = cluster.members[leader].peer_url.trim_start_matches("http://");
    let version = super::http_get(peer, "/version");
    assert!(version.contains("\"quorate\":"), "{version}");

    let runtime = tokio::runtime::Runtime::new().expect("the runtime can be created");
    runtime.block_on(async {
        let mut clients =
            [connect(&cluster.members[leader]).await, connect(&cluster.members[follower]).await];
        let first = digest(&mut clients[0]).await;
        assert_eq!(digest(&mut clients[1]).await, first);
        assert_eq!(digest_by_documented_command(&cluster.members[follower]), first);

        let bad = add(&mut clients[1], "something else")
            .await
            .expect_err("an invalid digest is rejected");
        assert_eq!(bad.code(), Code::InvalidArgument);
        assert!(bad.message().contains("16 hexadecimal digits"), "{}", bad.message());

        // Through the follower, which passes the condition on, and through the leader.
        for client in &mut clients {
            let stale = add(client, "0123456789abcdef")
                .await
                .expect_err("the expected membership is stale");
            assert_eq!(stale.code(), Code::FailedPrecondition);
            let text = format!("the membership is {first}, expected 0123456789abcdef");
            assert!(stale.message().contains(&text), "{}", stale.message());
        }

        // Of two clients that expect the same membership, only one succeeds.
        let [one, two] = &mut clients;
        let (one, two) = tokio::join!(add(one, &first), add(two, &first));
        let (added, refused) = match (one, two) {
            (Ok(added), Err(refused)) | (Err(refused), Ok(added)) => (added, refused),
            both => panic!("one of them must succeed: {both:?}"),
        };
        assert_eq!(refused.code(), Code::FailedPrecondition);
        assert!(
            refused.message().contains("list the members and check the change again"),
            "{refused:?}"
        );

        let second = digest(&mut clients[1]).await;
        assert_ne!(second, first);
        assert_eq!(digest_by_documented_command(&cluster.members[leader]), second);

        let id = added.member.expect("the response has the added member").id;
        let mut remove = Request::new(pb::MemberRemoveRequest { id });
        set_expected_membership(&mut remove, &second);
        clients[1].member_remove(remove).await.expect("the membership has not changed since");
        assert_eq!(digest(&mut clients[0]).await, first);
    });
}

/// A call that waits for an earlier change keeps its condition even if its client disconnects. Here
/// the earlier change makes the condition false, so nothing is appended.
#[test]
fn the_expected_membership_is_checked_when_the_change_is_appended() {
    let spec =
        Spec::of(Kind::Quorate, 1).flag("--strict-reconfig-check=false").flag("--max-learners=2");
    let Some(mut cluster) = Cluster::start(&spec) else {
        return report_skipped_test("membership_held", MISSING);
    };
    let second = cluster.add_member(Kind::Quorate, &spec.flags);
    let name = second.name.clone();
    let url = format!("--peer-urls={}", second.peer_url);
    let etcdctl = cluster.members[0].etcdctl();
    etcdctl.ok(&["member", "add", &name, &url]);
    let runtime = tokio::runtime::Runtime::new().expect("the runtime can be created");
    let first = "http://127.0.0.1:1";
    let late = "http://127.0.0.1:2";
    let mut client = runtime.block_on(connect(&cluster.members[0]));
    let request = pb::MemberListRequest { linearizable: false };
    let list = runtime.block_on(client.member_list(request));
    let list = list.expect("the member list is returned");
    let seen = list.metadata().get(METADATA).expect("the response has the digest");
    let seen = seen.to_str().expect("hexadecimal digits").to_owned();
    // One of two voters has not started, so the first call cannot be committed.
    let mut other = client.clone();
    let waiting = runtime.spawn(async move { add_at(&mut other, first, None).await });
    eventually("the first call", Duration::from_secs(10), || {
        let log = cluster.members[0].log_text();
        let checked = log.contains("add a learner: allowed");
        checked.then_some(()).ok_or(log)
    });
    runtime.block_on(async {
        let call = add_at(&mut client, late, Some(&seen));
        let given_up = tokio::time::timeout(Duration::from_millis(300), call).await;
        assert!(given_up.is_err(), "the call returned: {given_up:?}");
    });
    cluster.members[1].start();
    let added = runtime.block_on(waiting).expect("the task does not panic");
    if let Err(late) = &added {
        // The second member started too late for this call, but the change is committed
        // nevertheless.
        assert!(late.message().contains("timed out"), "{late:?}");
    }
    // All pending changes are processed before a later one.
    let id = eventually("the first change", Duration::from_secs(10), || {
        let ids = super::ids(&etcdctl);
        let found = ids.iter().find(|(_, url)| url == first);
        found.map(|(id, _)| id.clone()).ok_or(format!("{ids:?}"))
    });
    assert_eq!(super::member_command(&etcdctl, &["remove", &id]), "ok");
    let urls: Vec<String> = super::ids(&etcdctl).into_iter().map(|(_, url)| url).collect();
    assert!(!urls.iter().any(|url| url == late), "{urls:?}");
}

/// With `quorate-promote-when-ready` the learner is promoted without a further call as soon as it
/// is ready.
#[test]
fn a_learner_is_promoted_automatically_on_request() {
    let Some(mut cluster) = Cluster::start(&Spec::of(Kind::Quorate, 1)) else {
        return report_skipped_test("membership_promote_when_ready", MISSING);
    };
    let peer_url = cluster.add_member(Kind::Quorate, &[]).peer_url.clone();
    let runtime = tokio::runtime::Runtime::new().expect("the runtime can be created");
    runtime.block_on(async {
        let mut client = connect(&cluster.members[0]).await;
        let mut request =
            Request::new(pb::MemberAddRequest { peer_urls: vec![peer_url], is_learner: true });
        let metadata = request.metadata_mut();
        metadata.insert("quorate-promote-when-ready", "true".parse().expect("the value is ASCII"));
        client.member_add(request).await.expect("the learner is added");
        cluster.members[1].start();
    });
    let etcdctl = cluster.members[0].etcdctl();
    eventually("the promotion", Duration::from_secs(20), || {
        let json = etcdctl.json(&["member", "list"]);
        let learners = json["members"].as_array().into_iter().flatten();
        let learners = learners.filter(|member| member["isLearner"] == true).count();
        if learners == 0 { Ok(()) } else { Err(json.to_string()) }
    });
}

async fn connect(member: &Member) -> ClusterClient<Channel> {
    let endpoint = Endpoint::try_from(member.client_url.clone()).expect("the URL is valid");
    ClusterClient::new(endpoint.connect().await.expect("the member serves"))
}

async fn digest(client: &mut ClusterClient<Channel>) -> String {
    let request = pb::MemberListRequest { linearizable: true };
    let response = client.member_list(request).await.expect("the member list is returned");
    let digest = response.metadata().get(METADATA).expect("the response has the digest");
    digest.to_str().expect("hexadecimal digits").to_owned()
}

async fn add(
    client: &mut ClusterClient<Channel>,
    expected: &str,
) -> Result<pb::MemberAddResponse, Status> {
    add_at(client, UNUSED_URL, Some(expected)).await
}

async fn add_at(
    client: &mut ClusterClient<Channel>,
    url: &str,
    expected: Option<&str>,
) -> Result<pb::MemberAddResponse, Status> {
    let mut request =
        Request::new(pb::MemberAddRequest { peer_urls: vec![url.to_owned()], is_learner: true });
    if let Some(expected) = expected {
        set_expected_membership(&mut request, expected);
    }
    Ok(client.member_add(request).await?.into_inner())
}

/// Adds a learner through a member.
pub(super) async fn add_expecting(
    member: &Member,
    expected: &str,
) -> Result<pb::MemberAddResponse, Status> {
    add(&mut connect(member).await, expected).await
}

fn set_expected_membership<T>(request: &mut Request<T>, digest: &str) {
    let value = digest.parse().expect("the digest is ASCII");
    request.metadata_mut().insert(METADATA, value);
}

/// Runs the command in `docs/machines/conditional-changes.md`.
fn digest_by_documented_command(member: &Member) -> String {
    let blocks = pages::blocks_of("machines/conditional-changes.md", "sh");
    let command = blocks.first().expect("the document has a code block");
    let tools = tool("etcdctl").expect("etcdctl was found before the cluster was created");
    let folder = tools.parent().expect("the path has a parent").to_owned();
    let path = std::env::var("PATH").unwrap_or_default();
    let variables = [
        ("PATH", format!("{}:{path}", folder.display())),
        ("ETCDCTL_ENDPOINTS", member.endpoint()),
    ];
    let output = Shell::new("sh", &[]).envs(variables).ok(&command.text, "");
    output.trim_end().to_owned()
}
