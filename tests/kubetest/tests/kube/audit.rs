//! The audit log under an API server: it has exactly the changes that a watch receives, and the
//! deletion that did not come from the API server.

use std::collections::BTreeSet;
use std::process::Command;
use std::time::Duration;

use api::etcdserverpb as pb;
use api::etcdserverpb::kv_client::KvClient;
use api::etcdserverpb::watch_client::WatchClient;
use api::etcdserverpb::watch_request::RequestUnion;
use api::mvccpb::event::EventType;
use futures::StreamExt as _;
use serde_json::Value;
use testkit::{Cluster, Kind, Spec, eventually, quorate};
use tonic::transport::Endpoint;

use crate::control::Control;

const PLANTED: &str = "/registry/configmaps/default/planted";
const SOON: Duration = Duration::from_secs(60);

/// The revision, whether it is a deletion, and the key.
type Change = (i64, bool, String);

pub(crate) fn run() {
    let mut cluster = Cluster::prepare(&Spec::of(Kind::Quorate, 3)).expect("the tools were found");
    let mut logs = Vec::new();
    for member in &mut cluster.members {
        logs.push(member.data_dir.with_extension("audit").display().to_string());
        member.set_flag("audit-log-path", logs.last().expect("added"));
    }
    cluster.start_all();
    let urls: Vec<_> = cluster.members.iter().map(|member| member.client_url.as_str()).collect();
    let flags = vec![
        format!("--etcd-servers={}", urls.join(",")),
        "--event-ttl=1s".to_owned(),
        // The watch at the end begins with the first revision.
        "--etcd-compaction-interval=0".to_owned(),
    ];
    let control = Control::start_api_server(&cluster.dir().join("control"), flags);
    let kubectl = |words: &[&str]| control.kubectl(words).unwrap_or_else(|error| panic!("{error}"));
    let event = cluster.dir().join("event.yaml");
    let text = "{apiVersion: v1, kind: Event, metadata: {name: brief}, involvedObject: {namespace: default}}";
    std::fs::write(&event, format!("---\n{text}")).expect("written");
    kubectl(&["create", "--validate=false", "-f", event.to_str().expect("UTF-8")]);
    for name in ["planted", "regular"] {
        kubectl(&["create", "configmap", name, "--from-literal=a=SECRET"]);
    }
    kubectl(&["label", "configmap", "regular", "a=b"]);
    kubectl(&["delete", "configmap", "regular"]);
    eventually("the end of the Event's lease", SOON, || {
        control.kubectl(&["get", "event", "brief"]).map_or(Ok(()), Err)
    });

    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let endpoint = Endpoint::from_shared(urls[2].to_owned()).expect("a URL");
    let endpoint = endpoint.local_address(Some([127, 0, 0, 77].into()));
    let channel = runtime.block_on(endpoint.connect()).expect("connected");
    let delete = pb::DeleteRangeRequest { key: PLANTED.into(), ..Default::default() };
    let deleted = runtime.block_on(KvClient::new(channel.clone()).delete_range(delete));
    let last = deleted.expect("deleted").into_inner().header.expect("a header").revision;

    let watched = runtime.block_on(async {
        let all = pb::WatchCreateRequest {
            key: "\0".into(),
            range_end: "\0".into(),
            start_revision: 1,
            ..Default::default()
        };
        let create = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(all)) };
        let requests = futures::stream::iter([create]).chain(futures::stream::pending());
        let mut stream =
            WatchClient::new(channel).watch(requests).await.expect("a watch").into_inner();
        let mut changes = BTreeSet::<Change>::new();
        while changes.last().is_none_or(|change| change.0 < last) {
            let response = tokio::time::timeout(SOON, stream.message()).await.expect("in time");
            let response = response.expect("events").expect("no end");
            assert!(!response.canceled, "{response:?}");
            for event in response.events {
                let is_deletion = event.r#type() == EventType::Delete;
                let kv = event.kv.expect("a pair");
                changes.insert((
                    kv.mod_revision,
                    is_deletion,
                    String::from_utf8_lossy(&kv.key).into(),
                ));
            }
        }
        changes.retain(|change| change.0 <= last);
        changes
    });
    assert!(watched.len() > 100, "{watched:?}");

    let search = |flags: &[&str]| {
        let output = Command::new(quorate()).arg("audit").args(flags).args(&logs).output();
        String::from_utf8(output.expect("started").stdout).expect("UTF-8")
    };
    eventually("the lines of all changes", SOON, || {
        let text = search(&["--json", "--limit=100000"]);
        assert!(!text.contains("SECRET"));
        let mut logged: BTreeSet<Change> = text.lines().flat_map(changes_in).collect();
        logged.retain(|change| change.0 <= last);
        let differences: Vec<_> = logged.symmetric_difference(&watched).collect();
        if differences.is_empty() { Ok(()) } else { Err(format!("{differences:?}")) }
    });
    eprintln!("{} changes agree with the watch", watched.len());
    let answer = search(&["--deleted", "--key", PLANTED]);
    let lines: Vec<_> = answer.lines().filter(|line| !line.starts_with("note: ")).collect();
    assert!(
        lines.len() == 1 && lines[0].contains("DeleteRange OK address=127.0.0.77:"),
        "{answer}"
    );
    let answer = search(&["--deleted", "--key", "/registry/events/default/brief"]);
    assert!(answer.contains(" LeaseExpired OK "), "{answer}");
}

fn changes_in(line: &str) -> Vec<Change> {
    let line: Value = serde_json::from_str(line).expect("JSON");
    let operations = line["ops"].as_array().into_iter().flatten();
    let changes =
        operations.filter(|operation| operation["op"] == "put" || operation["deleted"] == 1);
    let change = |operation: &Value| {
        let key = operation["key"].as_str()?.to_owned();
        Some((line["revision"].as_i64()?, operation["op"] == "delete", key))
    };
    changes.filter_map(change).collect()
}
