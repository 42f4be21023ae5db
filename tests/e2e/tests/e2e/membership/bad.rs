//! Invalid URLs and IDs: Quorate returns the same code and text as etcd.

use api::etcdserverpb as pb;
use api::etcdserverpb::cluster_client::ClusterClient;
use testkit::{Cluster, Kind, Spec, report_skipped_test};
use tonic::Status;
use tonic::transport::{Channel, Endpoint};

use super::MISSING;

#[test]
fn invalid_urls_and_ids_return_the_errors_of_etcd() {
    let etcd = Cluster::start(&Spec::of(Kind::Etcd, 1));
    let quorate = Cluster::start(&Spec::of(Kind::Quorate, 1));
    let (Some(etcd), Some(quorate)) = (etcd, quorate) else {
        return report_skipped_test("membership_bad", MISSING);
    };
    let runtime = tokio::runtime::Runtime::new().expect("the runtime can be created");
    runtime.block_on(async {
        let mut etcd = connect(&etcd).await;
        let mut quorate = connect(&quorate).await;
        let thousand: Vec<String> = (1..=1000).map(|n| format!("http://a:{n}")).collect();
        let twice = ["http://a:1", "http://a:1"].map(str::to_owned).to_vec();
        let mixed = ["http://a:1", "https://b:1"].map(str::to_owned).to_vec();
        let mut lists = vec![vec![], thousand, twice, mixed];
        for url in [
            "",
            " ",
            "a",
            "a:1",
            "//a:1",
            "http://",
            "http://a",
            "http://:1",
            "http://a:1/path",
            "http://a:1?x",
            "ftp://a:1",
            "http://a:x",
            "http://a:99999",
            "http://[::1:1",
            "http://a b:1",
            "http://%zz:1",
            "\0",
        ] {
            lists.push(vec![url.to_owned()]);
        }
        lists.push(vec![format!("http://{}:1", "a".repeat(100_000))]);
        let mut differences = Vec::new();
        for urls in lists {
            let shown = format!("{:.60}", format!("{urls:?}"));
            let results = [add(&mut etcd, urls.clone()).await, add(&mut quorate, urls).await];
            if results[0] != results[1] {
                differences
                    .push(format!("add {shown}\n  etcd {}\n  quorate {}", results[0], results[1]));
            }
        }
        for id in [0, 1, u64::MAX] {
            for (call, results) in [
                ("remove", [remove(&mut etcd, id).await, remove(&mut quorate, id).await]),
                ("promote", [promote(&mut etcd, id).await, promote(&mut quorate, id).await]),
                ("update", [update(&mut etcd, id).await, update(&mut quorate, id).await]),
            ] {
                if results[0] != results[1] {
                    differences.push(format!(
                        "{call} {id}\n  etcd {}\n  quorate {}",
                        results[0], results[1]
                    ));
                }
            }
        }
        assert!(differences.is_empty(), "{}", differences.join("\n"));
    });
}

async fn connect(cluster: &Cluster) -> ClusterClient<Channel> {
    let endpoint =
        Endpoint::try_from(cluster.members[0].client_url.clone()).expect("the URL is valid");
    ClusterClient::new(endpoint.connect().await.expect("the member serves"))
}

fn result_text<T>(result: Result<T, Status>) -> String {
    match result {
        Ok(_) => "ok".to_owned(),
        Err(status) => format!("{:?} {}", status.code(), status.message()),
    }
}

/// Removes a member that was added unexpectedly, so that the next URLs are tested under the same
/// conditions.
async fn add(client: &mut ClusterClient<Channel>, peer_urls: Vec<String>) -> String {
    let request = pb::MemberAddRequest { peer_urls, is_learner: true };
    let added = client.member_add(request).await;
    if let Ok(added) = &added {
        let id = added.get_ref().member.as_ref().expect("the response has the added member").id;
        let removed = client.member_remove(pb::MemberRemoveRequest { id }).await;
        removed.expect("a learner can always be removed");
    }
    result_text(added)
}

async fn remove(client: &mut ClusterClient<Channel>, id: u64) -> String {
    result_text(client.member_remove(pb::MemberRemoveRequest { id }).await)
}

async fn promote(client: &mut ClusterClient<Channel>, id: u64) -> String {
    result_text(client.member_promote(pb::MemberPromoteRequest { id }).await)
}

async fn update(client: &mut ClusterClient<Channel>, id: u64) -> String {
    let peer_urls = vec!["http://a:1".to_owned()];
    result_text(client.member_update(pb::MemberUpdateRequest { id, peer_urls }).await)
}
