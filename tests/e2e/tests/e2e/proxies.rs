//! etcd's own `grpc-proxy` and `gateway` in front of a Quorate member.

use std::net::TcpStream;
use std::time::Duration;

use api::etcdserverpb as pb;
use client::{Connection, Error};
use testkit::{Cluster, Kind, Member, Spec, eventually, ports, report_skipped_test};

use crate::load::runtime;

const TIMEOUT: Duration = Duration::from_secs(30);

#[test]
fn keys_watches_and_leases_work_through_the_proxies_of_etcd() {
    let cluster = Kind::Etcd.program();
    let Some(cluster) = cluster.and_then(|_| Cluster::start(&Spec::of(Kind::Quorate, 1))) else {
        return report_skipped_test("proxies", "etcd or etcdctl is missing; run `make tools`");
    };
    for command in ["grpc-proxy", "gateway"] {
        let address = format!("127.0.0.1:{}", ports::free());
        let url = format!("http://{address}");
        let mut proxy = Member::new(Kind::Etcd, command, url, String::new(), cluster.dir());
        proxy.flags = vec![
            command.to_owned(),
            "start".to_owned(),
            format!("--endpoints={}", cluster.members[0].endpoint()),
            format!("--listen-addr={address}"),
        ];
        proxy.spawn();
        eventually("the start of the proxy", TIMEOUT, || {
            TcpStream::connect(&address).map_err(|error| error.to_string())
        });
        let used = async { tokio::time::timeout(TIMEOUT, use_leased_key(&address, command)).await };
        runtime().block_on(used).expect(command).expect(command);
    }
}

/// Writes, reads and watches a key, and renews and revokes its lease.
async fn use_leased_key(address: &str, key: &'static str) -> Result<(), Error> {
    let mut connection = Connection::open(address).await?;
    let grant = pb::LeaseGrantRequest { ttl: 600, id: 0 };
    let grant =
        connection.unary::<pb::LeaseGrantResponse>("/etcdserverpb.Lease/LeaseGrant", &grant);
    let id = grant.await?.id;

    let put = pb::PutRequest {
        key: key.into(),
        value: "v".into(),
        lease: id,
        ..pb::PutRequest::default()
    };
    let put: pb::PutResponse = connection.unary("/etcdserverpb.KV/Put", &put).await?;
    let range = pb::RangeRequest { key: key.into(), ..pb::RangeRequest::default() };
    let range: pb::RangeResponse = connection.unary("/etcdserverpb.KV/Range", &range).await?;
    assert_eq!((&range.kvs[0].value[..], range.kvs[0].lease), (&b"v"[..], id));

    let mut watch = connection.exchange("/etcdserverpb.Watch/Watch").await?;
    let create = pb::WatchCreateRequest {
        key: key.into(),
        start_revision: put.header.unwrap_or_default().revision,
        ..pb::WatchCreateRequest::default()
    };
    watch.send(&pb::WatchRequest {
        request_union: Some(pb::watch_request::RequestUnion::CreateRequest(create)),
    })?;

    let mut renewals = connection.exchange("/etcdserverpb.Lease/LeaseKeepAlive").await?;
    renewals.send(&pb::LeaseKeepAliveRequest { id })?;
    let renewed = renewals.next::<pb::LeaseKeepAliveResponse>().await?;
    assert_eq!(renewed.map(|renewed| renewed.ttl), Some(600));
    let revoke = pb::LeaseRevokeRequest { id };
    let _: pb::LeaseRevokeResponse =
        connection.unary("/etcdserverpb.Lease/LeaseRevoke", &revoke).await?;

    let mut events = Vec::new();
    while events.len() < 2 {
        let response = watch.next::<pb::WatchResponse>().await?;
        let response = response.expect("the watch is open");
        events.extend(response.events.iter().map(|event| event.r#type().as_str_name()));
    }
    assert_eq!(events, ["PUT", "DELETE"]);
    Ok(())
}
