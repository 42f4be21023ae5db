//! `quorate top` on the store of an API server, compared with a full scan and with a known load.

use std::process::Command;
use std::time::Duration;

use api::etcdserverpb as pb;
use api::etcdserverpb::kv_client::KvClient;
use serde_json::Value;
use testkit::{Cluster, Kind, Spec, eventually, quorate};
use tonic::transport::Endpoint;

use crate::control::Control;

const NOISY_READS: u32 = 20_000;
const CONFIG_MAPS: u32 = 30;

pub(crate) fn run() {
    let cluster = Cluster::start(&Spec::of(Kind::Quorate, 1)).expect("the tools were found before");
    let url = &cluster.members[0].client_url;
    let flags = vec![format!("--etcd-servers={url}")];
    let control = Control::start_api_server(&cluster.dir().join("control"), flags);
    let file = cluster.dir().join("large.yaml");
    let object = |number| {
        let data = "x".repeat(100_000);
        format!(
            "---\napiVersion: v1\nkind: ConfigMap\nmetadata: {{name: large-{number}}}\ndata: {{a: {data}}}\n"
        )
    };
    std::fs::write(&file, (0..CONFIG_MAPS).map(object).collect::<String>()).expect("written");
    let create = ["create", "--validate=false", "-f", file.to_str().expect("UTF-8")];
    control.kubectl(&create).expect("created");

    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let endpoint = Endpoint::from_shared(url.clone()).expect("a URL");
    let endpoint = endpoint.local_address(Some([127, 0, 0, 77].into()));
    let client = KvClient::new(runtime.block_on(endpoint.connect()).expect("connected"));
    let range = |request| {
        let mut client = client.clone().max_decoding_message_size(usize::MAX);
        async move { client.range(request).await.expect("read").into_inner() }
    };
    let hot = pb::RangeRequest {
        key: "/registry/pods/default/hot".into(),
        serializable: true,
        ..Default::default()
    };
    for _ in 0..NOISY_READS / 50 {
        let reads = (0..50).map(|_| range(hot.clone()));
        runtime.block_on(futures::future::join_all(reads));
    }

    let (report, pairs) = eventually("a scan", Duration::from_secs(30), || {
        let mut top = Command::new(quorate());
        let output = top.args(["top", "--json", "--window=300", "--endpoints", url]).output();
        let report: Value = serde_json::from_slice(&output.expect("started").stdout).expect("JSON");
        let all = pb::RangeRequest {
            key: "/registry/".into(),
            range_end: "/registry0".into(),
            revision: report["space"]["revision"].as_i64().expect("a revision"),
            ..Default::default()
        };
        let mut client = client.clone().max_decoding_message_size(usize::MAX);
        // The API server may have compacted the revision.
        let all = runtime.block_on(client.range(all));
        Ok((report, all.map_err(|error| error.to_string())?.into_inner().kvs))
    });
    let prefixes = report["space"]["prefixes"].as_array().expect("prefixes");
    assert_eq!(prefixes[0]["prefix"], "/registry/configmaps/");
    let mut counted = 0;
    for row in prefixes {
        let prefix = row["prefix"].as_str().expect("a name");
        if prefix.starts_with("/registry/") {
            let below = pairs.iter().filter(|pair| pair.key.starts_with(prefix.as_bytes()));
            let sizes: Vec<_> = below.map(|pair| pair.key.len() + pair.value.len()).collect();
            assert_eq!(row["keys"], sizes.len(), "{prefix}");
            assert_eq!(row["live_bytes"], sizes.iter().sum::<usize>(), "{prefix}");
            counted += sizes.len();
        }
    }
    assert!(counted == pairs.len() && prefixes.len() > 8, "{report:#}");

    let load = &report["load"];
    let assert_rate = |row: &Value, name: &str, expected: u32| {
        let count = row["requests_per_second"].as_f64().zip(load["seconds"].as_f64());
        let count = count.map_or(0.0, |(rate, seconds)| rate * seconds);
        eprintln!("{name}: {count:.0} requests of {expected}");
        // Keys are sampled, with a standard deviation of about 4 %.
        let tolerance = if row == &load["keys"][0] { 0.2 } else { 0.1 };
        let is_near = (count / f64::from(expected) - 1.0).abs() <= tolerance;
        assert!(row["name"] == name && is_near, "{name}: {count} in {load:#}");
    };
    assert_rate(&load["clients"][0], "127.0.0.77", NOISY_READS);
    assert_rate(&load["prefixes"][0], "/registry/pods/", NOISY_READS);
    assert_rate(&load["keys"][0], "/registry/pods/default/hot", NOISY_READS);
    let name = "127.0.0.1 Txn /registry/configmaps/";
    let mut flows = load["flows"].as_array().expect("flows").iter();
    let writes = flows.find(|flow| flow["name"] == name).expect("the writes");
    // The API server also creates two ConfigMaps of its own.
    assert_rate(writes, name, CONFIG_MAPS + 2);
    assert!(report["watchers"][0]["watchers"].as_u64() > Some(20));
}
