//! Sends the same raw requests to etcd and to Quorate. Status code, error text and every byte of
//! every response must be identical.
//!
//! Each cluster has one member. Both members advertise the same peer URL, on which no process
//! listens, so their IDs are equal and only file sizes need a mask. The requests are sent in one
//! order, so that revisions are equal too.

pub(crate) mod calls;
pub(crate) mod wire;

use std::collections::{BTreeMap, BTreeSet};

use testkit::{Cluster, Kind, Spec, eventually, report_skipped_test};

use self::calls::{Call, Tokens};
use self::wire::{Response, Wire, http1};
use crate::load::runtime;

/// Small limits, so that the tests of limits need only small requests.
const FLAGS: &[&str] = &["--max-request-bytes=20000", "--max-txn-ops=8"];

/// The peer and client URLs that both members advertise.
const SHARED_PEER_URL: &str = "http://127.0.0.1:1";
const SHARED_CLIENT_URL: &str = "http://127.0.0.1:2";

/// Starts a cluster of one member, whose IDs do not depend on the program, and waits for its
/// cluster version.
pub(crate) fn start(kind: Kind, flags: &[&str]) -> Option<Cluster> {
    let mut spec = Spec::of(kind, 1);
    for flag in flags {
        spec = spec.flag(flag);
    }
    let mut cluster = Cluster::prepare(&spec)?;
    for flag in &mut cluster.members[0].flags {
        for (name, value) in [
            ("--initial-advertise-peer-urls=", SHARED_PEER_URL.to_owned()),
            ("--advertise-client-urls=", SHARED_CLIENT_URL.to_owned()),
            ("--initial-cluster=", format!("m0={SHARED_PEER_URL}")),
        ] {
            if flag.starts_with(name) {
                *flag = format!("{name}{value}");
            }
        }
    }
    cluster.start_all();
    until_version(&cluster.members[0].endpoint());
    Some(cluster)
}

/// Waits for the cluster version, which is decided some seconds after a start or the end of a
/// downgrade.
pub(crate) fn until_version(endpoint: &str) {
    let within = std::time::Duration::from_secs(20);
    eventually("the cluster version", within, || {
        let version = http1(endpoint, "GET", "/version");
        if version.contains(r#""etcdcluster":"3.7.0","storage":"3.7.0""#) {
            Ok(())
        } else {
            Err(version)
        }
    });
}

/// Starts etcd and Quorate with the same flags.
pub(crate) fn start_both(flags: &[&str]) -> Option<(Cluster, Cluster)> {
    let (etcd, quorate) = std::thread::scope(|scope| {
        let etcd = scope.spawn(|| start(Kind::Etcd, flags));
        let quorate = scope.spawn(|| start(Kind::Quorate, flags));
        (etcd.join().expect("etcd starts"), quorate.join().expect("quorate starts"))
    });
    Some((etcd?, quorate?))
}

#[test]
fn responses_are_identical_to_those_of_etcd() {
    let calls = calls::all();
    let mut may_repeat = true;
    let (mut etcd_cluster, mut quorate_cluster, mut differences) = loop {
        let Some((etcd, quorate)) = start_both(FLAGS) else {
            return report_skipped_test("api", "etcd or etcdctl is missing; run `make tools`");
        };
        let differences =
            run_calls(&etcd.members[0].endpoint(), &quorate.members[0].endpoint(), &calls);
        // etcd checks its versions every four seconds. If that falls between the begin of the downgrade
        // and its cancellation, it reads its log, and panics at the unknown enums of earlier calls.
        let has_read_log = etcd.members[0].log_text().contains("could not visit EnumNumber");
        if !(has_read_log && std::mem::take(&mut may_repeat)) {
            break (etcd, quorate, differences);
        }
    };
    let etcd = etcd_cluster.members[0].endpoint();
    let quorate = quorate_cluster.members[0].endpoint();
    assert_running([&mut etcd_cluster, &mut quorate_cluster], &differences);
    differences.extend(run_quorate_only(&quorate));
    for endpoint in [&etcd, &quorate] {
        until_version(endpoint);
    }
    differences.extend(compare_http(&etcd, &quorate));
    differences.extend(compare_metrics(&etcd, &quorate));
    assert!(
        differences.is_empty(),
        "{} of {} calls differ:\n\n{}",
        differences.len(),
        calls.len(),
        differences.join("\n\n")
    );
}

/// Panics with the log of a member that has crashed, and with the differences so far.
pub(crate) fn assert_running(clusters: [&mut Cluster; 2], differences: &[String]) {
    for cluster in clusters {
        let member = &mut cluster.members[0];
        // A member that is crashing refuses connections.
        if std::net::TcpStream::connect(member.endpoint()).is_err() {
            let ended = std::time::Duration::from_secs(10);
            let status =
                eventually("exit of the member", ended, || member.exited().ok_or_else(String::new));
            let log = member.log_text();
            let log = log.find("panic").map_or("", |at| &log[at..]);
            panic!("{:?} ended with {status}:\n{log}\n{}", member.kind, differences.join("\n\n"));
        }
    }
}

/// Sends the calls to both members, one after the other, and describes each difference.
///
/// With `QUORATE_BIN=target/tools/etcd` both members run etcd. A difference then shows that a call
/// depends on timing or on random values.
pub(crate) fn run_calls(etcd: &str, quorate: &str, calls: &[Call]) -> Vec<String> {
    let mut differences = Vec::new();
    let mut etcd_tokens = Tokens::new();
    let mut quorate_tokens = Tokens::new();
    let reference = testkit::quorate().ends_with("etcd");
    runtime().block_on(async {
        let (to_etcd, to_ours) = tokio::join!(Wire::connect(etcd), Wire::connect(quorate));
        for call in calls {
            let (mut etcd, mut quorate) = tokio::join!(
                call.run(&to_etcd, &mut etcd_tokens),
                call.run(&to_ours, &mut quorate_tokens)
            );
            if etcd.headers.iter().any(|header| header.starts_with("failed: ")) {
                differences
                    .push(format!("{}: {:?}, {:?}", call.name, etcd.headers, quorate.headers));
                return;
            }
            let as_sent = quorate.messages.clone();
            call.mask(&mut etcd);
            call.mask(&mut quorate);
            if call.path == calls::ALARM && quorate.messages != as_sent {
                differences.push(format!("{}: the alarms of quorate are not sorted", call.name));
            }
            let differs = call.differs.filter(|_| !reference);
            if (etcd == quorate) == differs.is_some() {
                let note = if differs.is_some() {
                    "the responses should differ but are equal"
                } else {
                    ""
                };
                differences.push(format!(
                    "{} {note}\n--- etcd\n{}--- quorate\n{}",
                    call.name,
                    show(&etcd),
                    show(&quorate)
                ));
            }
            if let Some(expected) = differs
                && !show(&quorate).contains(expected)
            {
                differences.push(format!(
                    "{}: the response of quorate lacks {expected:?}\n{}",
                    call.name,
                    show(&quorate)
                ));
            }
            if let Some(expected) = call.expected
                && !show(&etcd).contains(expected)
            {
                differences.push(format!(
                    "{}: the response of etcd lacks {expected:?}\n{}",
                    call.name,
                    show(&etcd)
                ));
            }
        }
    });
    differences
}

/// Runs the calls that are sent to Quorate only.
fn run_quorate_only(quorate: &str) -> Vec<String> {
    runtime().block_on(async {
        let wire = Wire::connect(quorate).await;
        let mut differences = Vec::new();
        for call in calls::quorate_only() {
            let shown = show(&call.run(&wire, &mut Tokens::new()).await);
            let expected = call.differs.expect("the call has an expected response");
            if !shown.contains(expected) {
                differences.push(format!(
                    "{}: the response of quorate lacks {expected:?}\n{shown}",
                    call.name
                ));
            }
        }
        differences
    })
}

fn show(response: &Response) -> String {
    let mut text = format!("HTTP {} {:?}\n", response.http_status, response.headers);
    for (flag, payload) in &response.messages {
        text.push_str(&format!("  {flag} {} bytes: {}\n", payload.len(), payload.escape_ascii()));
    }
    text.push_str(&format!("  trailers {:?}\n", response.trailers));
    text
}

/// Compares the HTTP endpoints with their parameters and methods.
fn compare_http(etcd: &str, quorate: &str) -> Vec<String> {
    let targets = [
        "/version",
        "/health",
        "/livez",
        "/readyz",
        "/health?serializable=true",
        "/health?exclude=NOSPACE",
        "/health?exclude=",
        "/livez?verbose",
        "/livez?verbose=true",
        "/livez?exclude=serializable_read",
        "/livez?exclude=nosuch",
        "/livez/serializable_read",
        "/livez/serializable_read?verbose",
        "/readyz?exclude=data_corruption",
        "/readyz?verbose&exclude=data_corruption&exclude=serializable_read&exclude=non_learner",
        "/readyz/data_corruption",
        "/readyz/serializable_read",
        "/readyz/linearizable_read",
        "/readyz/non_learner",
        "/readyz/non_learner?verbose",
        "/livez/nosuch",
        "/readyz/nosuch",
        "/nosuch",
        "/",
        "/healthz",
        "/health/",
    ];
    let mut requests: Vec<(&str, &str)> = targets.iter().map(|target| ("GET", *target)).collect();
    for method in ["POST", "PUT", "DELETE", "HEAD"] {
        for target in ["/version", "/health", "/livez", "/readyz", "/readyz/non_learner"] {
            requests.push((method, target));
        }
    }
    let mut differences = Vec::new();
    for (method, target) in requests {
        let etcd = http1(etcd, method, target);
        let quorate = http1(quorate, method, target);
        if etcd != quorate {
            differences
                .push(format!("{method} {target}\n--- etcd\n{etcd}\n--- quorate\n{quorate}"));
        }
    }
    // The order of the checks in a verbose /readyz is random.
    let sorted = |endpoint: &str| {
        let text = http1(endpoint, "GET", "/readyz?verbose");
        let mut lines: Vec<String> = text.lines().map(str::to_owned).collect();
        lines.sort();
        lines
    };
    if sorted(etcd) != sorted(quorate) {
        differences.push(format!("/readyz?verbose\n{:?}\n{:?}", sorted(etcd), sorted(quorate)));
    }
    differences
}

/// Every metric on etcd's client port must exist with the same type, except those of the Go
/// runtime.
fn compare_metrics(etcd: &str, quorate: &str) -> Vec<String> {
    let types = |endpoint: &str| -> BTreeMap<String, String> {
        http1(endpoint, "GET", "/metrics")
            .lines()
            .filter_map(|line| line.strip_prefix("# TYPE "))
            .filter_map(|line| line.split_once(' '))
            .map(|(name, kind)| (name.to_owned(), kind.to_owned()))
            .collect()
    };
    let etcd = types(etcd);
    let quorate = types(quorate);
    let of_go = |name: &String| name.starts_with("go_");
    assert!(etcd.keys().any(of_go), "etcd has metrics of the Go runtime");
    assert!(!quorate.keys().any(of_go), "quorate has metrics of the Go runtime");
    let missing: BTreeSet<String> = etcd
        .iter()
        .filter(|(name, _)| !of_go(name))
        .filter(|(name, kind)| quorate.get(*name) != Some(*kind))
        .map(|(name, kind)| format!("{name} ({kind}; quorate: {:?})", quorate.get(name)))
        .collect();
    if missing.is_empty() {
        return Vec::new();
    }
    vec![format!("metrics:\n  {}", missing.into_iter().collect::<Vec<_>>().join("\n  "))]
}
