//! Clusters whose members find each other through the discovery service or SRV records, and the
//! ways in which that fails.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use testkit::{Cluster, Etcdctl, Kind, Member, Spec, eventually, ports, report_skipped_test, tool};

use super::dns::Zone;
use super::{Attempt, MISSING, Outputs, compare_with_document, lines};
use crate::documented;

const HEADING: &str = "## Discovery";

const NO_DNS: &str =
    "a DNS server on port 53 or a mount namespace is not permitted here; run as root";

/// A discovery service: a cluster of one member.
struct Service {
    cluster: Cluster,
    etcdctl: Etcdctl,
}

impl Service {
    fn start(kind: Kind) -> Option<Service> {
        let cluster = Cluster::start(&Spec::of(kind, 1))?;
        let etcdctl = cluster.etcdctl();
        Some(Service { cluster, etcdctl })
    }

    fn endpoint(&self) -> String {
        self.cluster.members[0].endpoint()
    }

    /// Writes a key of a token.
    fn put(&self, token: &str, key: &str, value: &str) {
        let key = format!("/_etcd/registry/{token}/{key}");
        self.etcdctl.ok(&["put", &key, value]);
    }

    fn flags(&self, token: &str) -> [String; 2] {
        [
            format!("--discovery-endpoints=http://{}", self.endpoint()),
            format!("--discovery-token={token}"),
        ]
    }
}

/// Removes the flags that name the members.
fn forget_members(cluster: &mut Cluster) {
    for member in &mut cluster.members {
        member.flags.retain(|flag| !flag.starts_with("--initial-cluster"));
    }
}

/// Checks that all members belong to one cluster that accepts writes.
fn check_cluster(cluster: &Cluster) {
    eventually("all members are started", Duration::from_secs(30), || {
        let output = cluster.etcdctl().run(&["member", "list"]);
        let list = String::from_utf8_lossy(&output.stdout).into_owned();
        let is_started = |name: &str| list.contains(&format!(", started, {name}, "));
        let names = cluster.members.iter().map(|member| member.name.as_str());
        let all = list.lines().count() == cluster.members.len() && names.clone().all(is_started);
        if all { Ok(()) } else { Err(list) }
    });
    for (index, member) in cluster.members.iter().enumerate() {
        member.etcdctl().ok(&["put", &format!("k{index}"), "v"]);
    }
    let keys = cluster.etcdctl().ok(&["get", "k", "--prefix", "--keys-only"]);
    assert_eq!(keys.split_whitespace().count(), cluster.members.len());
}

#[test]
fn members_find_each_other_through_the_discovery_service() {
    for (service, members) in [
        (Kind::Etcd, [Kind::Quorate; 3]),
        (Kind::Quorate, [Kind::Quorate, Kind::Etcd, Kind::Quorate]),
    ] {
        let Some(mut service) = Service::start(service) else {
            return report_skipped_test("discovery", MISSING);
        };
        let spec = Spec { kinds: members.to_vec(), flags: Vec::new() };
        let Some(mut cluster) = Cluster::prepare(&spec) else {
            return report_skipped_test("discovery", MISSING);
        };
        service.put("t", "_config/size", "3");
        forget_members(&mut cluster);
        let endpoint = service.endpoint();
        for member in &mut cluster.members[..2] {
            member.flags.extend(service.flags("t"));
        }
        let last = &mut cluster.members[2];
        let variables = [("ENDPOINTS", endpoint.as_str()), ("TOKEN", "t")];
        last.env = variables
            .map(|(name, value)| (format!("ETCD_DISCOVERY_{name}"), value.into()))
            .to_vec();
        cluster.start_all();
        check_cluster(&cluster);

        // A member with data does not need the service.
        service.cluster.members[0].kill();
        cluster.members[0].kill();
        cluster.members[0].start();
        check_cluster(&cluster);
    }
}

#[test]
fn discovery_passes_over_endpoints_that_do_not_serve() {
    let Some(service) = Service::start(Kind::Quorate) else {
        return report_skipped_test("discovery_failover", MISSING);
    };
    service.put("t", "_config/size", "1");
    // Endpoints are sorted, and an address comes before `localhost`.
    let working = service.endpoint().replace("127.0.0.1", "localhost");
    let paused = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let paused = paused.local_addr().expect("an address");
    let mut without_quorum = Cluster::start(&Spec::of(Kind::Quorate, 2)).expect("found before");
    without_quorum.members[1].kill();
    let without_quorum = without_quorum.members[0].endpoint();

    let mut cluster = Cluster::prepare(&Spec::of(Kind::Quorate, 1)).expect("found before");
    forget_members(&mut cluster);
    cluster.members[0].flags.extend([
        format!("--discovery-endpoints={paused},{without_quorum},{working}"),
        "--discovery-token=t".to_owned(),
        "--discovery-dial-timeout=0".to_owned(),
    ]);
    cluster.start_all();
    check_cluster(&cluster);
}

/// A power failure can stop all members of a new cluster before their logs have entries.
#[test]
fn an_interrupted_first_start_uses_discovery_again() {
    let Some(service) = Service::start(Kind::Quorate) else {
        return report_skipped_test("interrupted_discovery", MISSING);
    };
    service.put("t", "_config/size", "2");
    let mut cluster =
        Cluster::prepare(&Spec::of(Kind::Quorate, 2)).expect("the programs were found before");
    forget_members(&mut cluster);
    for member in &mut cluster.members {
        member.flags.extend(service.flags("t"));
    }
    cluster.start_all();
    for member in &mut cluster.members {
        member.kill();
        std::fs::remove_file(member.database()).expect("the member has created it");
        remove_entries(&member.data_dir.join("member/wal"));
    }
    cluster.start_all();
    check_cluster(&cluster);
}

/// Keeps only the records with which a log is created: checksum, metadata and first snapshot.
fn remove_entries(wal: &Path) {
    let path = wal.join(format!("{:016x}-{:016x}.wal", 0, 0));
    let file = File::options().read(true).write(true).open(path);
    let file = file.expect("the first segment exists");
    let length = file.metadata().expect("the file is open").len();
    let mut end = 0;
    for _ in 0..3 {
        let mut head = [0; 8];
        file.read_exact_at(&mut head, end).expect("a record");
        // 56 bits of length, then the number of padding bytes.
        let head = u64::from_le_bytes(head);
        end += 8 + (head & (u64::MAX >> 8)) + ((head >> 56) & 7);
    }
    file.set_len(end).expect("the file is writable");
    file.set_len(length).expect("the file is writable");
}

/// Each error starts with the text of etcd, so that a search finds it.
#[test]
fn invalid_flags_have_the_errors_of_etcd() {
    let Some(etcd) = Kind::Etcd.program() else {
        return report_skipped_test("discovery_flags", MISSING);
    };
    let endpoint = "--discovery-endpoints=127.0.0.1:1";
    let token = "--discovery-token=t";
    let domain = "--discovery-srv=none.test";
    let members = "--initial-cluster=joiner=http://127.0.0.1:1";
    let dir = tempfile::tempdir().expect("the directory can be created");
    for flags in [
        &[endpoint][..],
        &[token],
        &[endpoint, token, members],
        &[endpoint, token, domain],
        &[domain, members],
        &["--discovery-endpoints=,127.0.0.1:1", token],
        &[endpoint, token, "--initial-cluster-state=existing"],
    ] {
        let mut attempt = Attempt::new(dir.path());
        attempt.flags = flags.iter().map(|&flag| flag.to_owned()).collect();
        let client = format!("http://127.0.0.1:{}", ports::free());
        let output = Command::new(&etcd)
            .arg(format!("--data-dir={}", dir.path().join("etcd").display()))
            .arg(format!("--listen-peer-urls={}", attempt.peer))
            .arg(format!("--listen-client-urls={client}"))
            .arg(format!("--advertise-client-urls={client}"))
            .args(flags)
            .output()
            .expect("etcd starts");
        let log = String::from_utf8_lossy(&output.stderr);
        let error = log.lines().rev().find_map(|line| {
            let line: serde_json::Value = serde_json::from_str(line).ok()?;
            Some(line["error"].as_str()?.to_owned())
        });
        let error = error.unwrap_or_else(|| panic!("{flags:?}: etcd has no error:\n{log}"));
        let ours = attempt.run().expect("the start fails");
        assert!(
            ours.iter().any(|line| line.starts_with(&error)),
            "{flags:?}: expected {error}, found {ours:?}"
        );
    }
}

#[test]
fn members_find_each_other_through_srv_records() {
    let spec = Spec {
        kinds: vec![Kind::Quorate, Kind::Etcd, Kind::Quorate],
        flags: vec!["--discovery-srv=cluster.test".to_owned()],
    };
    let Some(mut cluster) = Cluster::prepare(&spec) else {
        return report_skipped_test("discovery_srv", MISSING);
    };
    let mut zone = Zone::default();
    for member in &cluster.members {
        let host = format!("{}.cluster.test", member.name);
        zone =
            zone.srv("_etcd-server._tcp.cluster.test", &host, port(&member.peer_url)).host(&host);
    }
    zone.truncates = true;
    let Some(launcher) = zone.serve(cluster.dir()) else {
        return report_skipped_test("discovery_srv", NO_DNS);
    };
    forget_members(&mut cluster);
    for member in &mut cluster.members {
        member.launcher.clone_from(&launcher);
    }
    cluster.start_all();
    check_cluster(&cluster);
}

fn port(url: &str) -> u16 {
    let port = url.rsplit_once(':').and_then(|(_, port)| port.parse().ok());
    port.expect("the URL has a port")
}

#[test]
fn promise_01_a_failed_discovery_reports_the_documented_error_and_writes_nothing() {
    if tool("etcdctl").is_none() {
        return report_skipped_test("failed_discovery", MISSING);
    }
    let mut outputs = Outputs::new();
    let dir = tempfile::tempdir().expect("the directory can be created");
    registrations(&mut outputs, dir.path());
    unreachable(&mut outputs);
    login(&mut outputs, dir.path());
    srv_records(&mut outputs, dir.path());
    compare_with_document(&[(super::JOIN_PAGE, HEADING)], outputs);
}

/// Tokens and registrations with which a member cannot start.
fn registrations(outputs: &mut Outputs, dir: &Path) {
    let service = Service::start(Kind::Quorate).expect("the programs were found before");
    let attempt = |token: &str| {
        let mut attempt = Attempt::new(dir);
        attempt.flags.extend(service.flags(token));
        attempt
    };
    let size = |token: &str, size: &str| service.put(token, "_config/size", size);

    let lease = service.etcdctl.json(&["lease", "grant", "600"]);
    let lease = format!("{:x}", lease["ID"].as_u64().expect("the ID of a lease"));
    let key = "/_etcd/registry/expired/_config/size";
    service.etcdctl.ok(&["put", key, "1", &format!("--lease={lease}")]);
    service.etcdctl.ok(&["lease", "revoke", &lease]);
    outputs.insert("an unknown or expired token", attempt("expired").run());

    service.put("deleted", "members/1", "b=http://127.0.0.1:1");
    outputs.insert("the size of the cluster is missing", attempt("deleted").run());
    size("bad", "three");
    outputs.insert("the size of the cluster is not a number", attempt("bad").run());
    size("full", "1");
    service.put("full", "members/1", "b=http://127.0.0.1:1");
    outputs.insert("the cluster is full", attempt("full").run());
    size("name", "2");
    service.put("name", "members/1", "joiner=http://127.0.0.1:1");
    outputs.insert("two members register with one name", attempt("name").run());
    let url = attempt("url");
    size("url", "2");
    service.put("url", "members/1", &format!("b={}", url.peer));
    outputs.insert("two members register one URL in different lists", url.run());
    outputs
        .insert("a discovery service, and the state is `existing`", attempt("t").existing().run());

    // Another member registers with the same URL while this one waits.
    size("replaced", "2");
    let output = std::thread::scope(|scope| {
        let waiting = scope.spawn(|| attempt("replaced").run());
        let prefix = "/_etcd/registry/replaced/members/";
        let key = eventually("a registration", Duration::from_secs(20), || {
            let list = ["get", "--prefix", "--keys-only", prefix];
            let key = service.etcdctl.ok(&list).trim().to_owned();
            if key.is_empty() { Err("none".to_owned()) } else { Ok(key) }
        });
        service.etcdctl.ok(&["put", &key, "b=http://127.0.0.1:1"]);
        waiting.join().expect("the attempt ends")
    });
    outputs.insert("two members register with the same URLs", output);
}

/// A service that is down when the first member starts, and again while that member waits.
fn unreachable(outputs: &mut Outputs) {
    let mut service = Service::start(Kind::Quorate).expect("the programs were found before");
    service.put("t", "_config/size", "2");
    let flags = service.flags("t");
    service.cluster.members[0].kill();
    let mut cluster =
        Cluster::prepare(&Spec::of(Kind::Quorate, 2)).expect("the programs were found before");
    forget_members(&mut cluster);
    for member in &mut cluster.members {
        member.flags.extend_from_slice(&flags);
    }
    let first = &mut cluster.members[0];
    first.spawn();
    let messages = wait_for_log(first, "retry connecting to discovery service");
    assert!(!first.data_dir.exists(), "it created its directory");
    outputs.insert("the discovery service does not respond", Ok(messages));

    service.cluster.members[0].start();
    wait_for_log(first, "waiting for peers from discovery service");
    service.cluster.members[0].kill();
    service.cluster.members[0].start();
    assert!(!first.data_dir.exists(), "it created its directory");
    cluster.start_all();
    check_cluster(&cluster);
}

fn wait_for_log(member: &Member, text: &str) -> Vec<String> {
    eventually(text, Duration::from_secs(20), || {
        let log = member.log_text();
        if log.contains(text) { Ok(lines(&log)) } else { Err(log) }
    })
}

/// A service with authentication, which is an etcd member.
fn login(outputs: &mut Outputs, dir: &Path) {
    let case = "the password for the discovery service is wrong";
    let Some(service) = Service::start(Kind::Etcd) else {
        return as_documented(outputs, &[case], MISSING);
    };
    service.put("t", "_config/size", "1");
    service.etcdctl.ok(&["user", "add", "root:secret"]);
    service.etcdctl.ok(&["auth", "enable"]);
    let mut attempt = Attempt::new(dir);
    attempt.flags.extend(service.flags("t"));
    outputs.insert(case, attempt.flag("--discovery-user=root:wrong").run());

    let mut cluster = Cluster::prepare(&Spec::of(Kind::Quorate, 1)).expect("found before");
    forget_members(&mut cluster);
    let member = &mut cluster.members[0];
    member.flags.extend(service.flags("t"));
    let login = ["--discovery-user=root", "--discovery-password=secret"];
    member.flags.extend(login.map(str::to_owned));
    member.start();
    assert!(!member.log_text().contains("secret"), "{}", member.log_text());
}

/// SRV records with which a member cannot start.
fn srv_records(outputs: &mut Outputs, dir: &Path) {
    let none = "no SRV record";
    let others = "no SRV record for this member";
    let unresolved = "an SRV record for a host without an address";
    let zone = Zone::default()
        .srv("_etcd-server._tcp.others.test", "b.test", 1)
        .host("b.test")
        .srv("_etcd-server-blue._tcp.others.test", "c.test", 1);
    let Some(launcher) = zone.serve(dir) else {
        return as_documented(outputs, &[none, others, unresolved], NO_DNS);
    };
    let attempt = |domain: &str| {
        let mut attempt = Attempt::new(dir).flag(format!("--discovery-srv={domain}"));
        attempt.launcher.clone_from(&launcher);
        attempt
    };
    outputs.insert(none, attempt("none.test").run());
    outputs.insert(others, attempt("others.test").run());
    let blue = attempt("others.test").flag("--discovery-srv-name=blue");
    outputs.insert(unresolved, blue.run());
}

/// Reports cases that cannot run here, and gives them their documented messages.
fn as_documented(outputs: &mut Outputs, cases: &[&'static str], reason: &str) {
    report_skipped_test("failed_discovery", reason);
    for row in documented::cases(super::JOIN_PAGE, HEADING) {
        if let Some(case) = cases.iter().find(|case| **case == row[0]) {
            outputs.insert(*case, Ok(vec![row[1].clone()]));
        }
    }
}
