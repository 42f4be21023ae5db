//! TLS on the client port and between members, next to real etcd members and with etcdctl.

pub(crate) mod hostile;
mod senders;

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use testkit::pki::{Authority, Files, Request};
use testkit::{Cluster, Etcdctl, Kind, Member, Spec, eventually, ports, report_skipped_test, tool};

use crate::api::wire::http1;
use crate::start::dns::Zone;

const MISSING: &str = "etcd or etcdctl is missing; run `make tools`";

/// The certificates of a cluster.
struct Pki {
    _dir: tempfile::TempDir,
    ca: Authority,
    /// For all members, on both ports.
    member: Files,
    client: Files,
}

impl Pki {
    fn new() -> Pki {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let ca = Authority::new(dir.path(), "ca");
        let issue = |file, serial| {
            ca.issue(&Request { file, common_name: file, serial, ..Request::default() })
        };
        let member = issue("member", 2);
        let client = issue("client", 3);
        Pki { _dir: dir, ca, member, client }
    }

    /// Flags for mutual TLS on the client port.
    fn client_port(&self) -> Vec<String> {
        vec![
            format!("--cert-file={}", self.member.cert()),
            format!("--key-file={}", self.member.key()),
            format!("--trusted-ca-file={}", self.ca.cert()),
            "--client-cert-auth".to_owned(),
        ]
    }

    /// Flags for mutual TLS on the peer port.
    fn peer_port(&self) -> Vec<String> {
        vec![
            format!("--peer-cert-file={}", self.member.cert()),
            format!("--peer-key-file={}", self.member.key()),
            format!("--peer-trusted-ca-file={}", self.ca.cert()),
            "--peer-client-cert-auth=1".to_owned(),
        ]
    }

    fn etcdctl(&self, member: &Member) -> Etcdctl {
        self.etcdctl_with(member.endpoint(), &self.client)
    }

    fn etcdctl_with(&self, endpoint: String, files: &Files) -> Etcdctl {
        Etcdctl::new(&[endpoint])
            .expect("etcdctl was found before")
            .flag("--cacert", self.ca.cert())
            .flag("--cert", files.cert())
            .flag("--key", files.key())
    }
}

/// Changes the URLs of the client port, or of both ports, to https, and adds flags.
pub(crate) fn secure(cluster: &mut Cluster, only_clients: bool, flags: &[String]) {
    for member in &mut cluster.members {
        member.client_url = member.client_url.replace("http:", "https:");
        for flag in &mut member.flags {
            if !only_clients || flag.contains("-client-urls=") {
                *flag = flag.replace("http:", "https:");
            }
        }
        member.flags.extend_from_slice(flags);
    }
}

fn start(kind: Kind, pki: &Pki, more: &[String]) -> Option<Cluster> {
    let mut cluster = Cluster::prepare(&Spec::of(kind, 1))?;
    secure(&mut cluster, true, &[pki.client_port(), more.to_vec()].concat());
    cluster.start_all();
    Some(cluster)
}

/// Writes a key as soon as the cluster has a leader.
fn put(etcdctl: &Etcdctl, key: &str) {
    eventually("a put", Duration::from_secs(20), || {
        let output = etcdctl.run(&["--command-timeout=3s", "put", key, "v"]);
        if output.status.success() {
            Ok(())
        } else {
            Err(String::from_utf8_lossy(&output.stderr).into_owned())
        }
    });
}

#[test]
fn etcdctl_works_over_mutual_tls() {
    let pki = Pki::new();
    let metrics = format!("127.0.0.1:{}", ports::free());
    let plain = [format!("--listen-metrics-urls=http://{metrics}")];
    let Some(ours) = start(Kind::Quorate, &pki, &plain) else {
        return report_skipped_test("tls_clients", MISSING);
    };
    let member = &ours.members[0];
    let etcdctl = pki.etcdctl(member);
    etcdctl.ok(&["put", "k", "v"]);
    assert_eq!(etcdctl.ok(&["get", "k"]), "k\nv\n");
    assert!(http1(&metrics, "GET", "/health").starts_with("HTTP/1.1 200 "));
    let log = member.log_text();
    assert!(log.contains("serving client traffic securely"), "{log}");
    assert!(!log.contains("PRIVATE KEY"), "{log}");

    // Quorate's own tools have the same flags.
    for command in [&["explain"][..], &["bench", "put", "--total=10"]] {
        let output = Command::new(testkit::quorate())
            .args(command)
            .args(["--endpoints", &member.endpoint(), "--cacert", pki.ca.cert()])
            .args(["--cert", pki.client.cert(), "--key", pki.client.key()])
            .output()
            .expect("quorate starts");
        let text = format!("{output:?}");
        assert!(output.status.success(), "{text}");
        assert!(!text.contains("could not be asked"), "{text}");
    }

    // The same clients are rejected as by etcd, with the same words.
    let revoked = pki.ca.issue(&Request { file: "revoked", serial: 77, ..Request::default() });
    let expired = pki.ca.issue(&Request { file: "expired", expired: true, ..Request::default() });
    let crl = pki.ca.cert.with_extension("crl");
    pki.ca.revoke(&crl, &[77]);
    let flags = [format!("--client-crl-file={}", crl.display())];
    let (Some(etcd), Some(ours)) =
        (start(Kind::Etcd, &pki, &flags), start(Kind::Quorate, &pki, &flags))
    else {
        return report_skipped_test("tls_clients", MISSING);
    };
    for cluster in [&etcd, &ours] {
        let member = &cluster.members[0];
        pki.etcdctl(member).ok(&["put", "k", "v"]);
        for (files, reason) in [
            (&revoked, "transport: certificate serial 4d revoked"),
            (&expired, "certificate has expired or is not yet valid"),
        ] {
            let etcdctl = pki.etcdctl_with(member.endpoint(), files);
            let output = etcdctl.run(&["--command-timeout=2s", "get", "k"]);
            assert!(!output.status.success(), "{:?}", member.kind);
            let log = member.log_text();
            let logged = log.lines().any(|line| {
                line.contains("rejected connection on client endpoint")
                    && line.contains("\"remote-addr\":\"127.0.0.1:")
                    && line.contains(reason)
            });
            assert!(logged, "{:?}: {reason}:\n{log}", member.kind);
        }
        // A client without TLS learns the reason from Quorate.
        let plain = Etcdctl::new(&[member.endpoint().replace("https://", "")]);
        let output =
            plain.expect("etcdctl was found before").run(&["--command-timeout=2s", "get", "k"]);
        assert!(!output.status.success(), "{:?}", member.kind);
        let text = String::from_utf8_lossy(&output.stderr);
        assert!(
            member.kind == Kind::Etcd || text.contains("looked like an HTTP/1.1 header"),
            "{text}"
        );
    }
}

#[test]
fn a_mixed_cluster_works_over_mutual_tls() {
    let pki = Pki::new();
    let spec = Spec {
        kinds: vec![Kind::Etcd, Kind::Quorate, Kind::Quorate],
        flags: vec!["--snapshot-count=50".to_owned(), "--snapshot-catchup-entries=10".to_owned()],
    };
    let Some(mut cluster) = Cluster::prepare(&spec) else {
        return report_skipped_test("tls_peers", MISSING);
    };
    secure(&mut cluster, false, &[pki.client_port(), pki.peer_port()].concat());
    cluster.start_all();
    // Each member misses entries and receives a snapshot.
    for index in 0..cluster.members.len() {
        cluster.members[index].kill();
        let other = pki.etcdctl(&cluster.members[(index + 1) % 3]);
        put(&other, "begin");
        for number in 0..70 {
            other.ok(&["put", &format!("{index}/{number}"), "v"]);
        }
        cluster.members[index].start();
        let count = pki.etcdctl(&cluster.members[index]).ok(&[
            "get",
            "",
            "--prefix",
            "--count-only",
            "--write-out=fields",
        ]);
        let expected = format!("\"Count\" : {}", 70 * (index + 1) + 1);
        assert!(count.contains(&expected), "{count}");
    }
}

#[test]
fn a_peer_needs_an_allowed_name_and_its_own_address() {
    let pki = Pki::new();
    let wrong = |file, common_name, hosts| {
        pki.ca.issue(&Request { file, common_name, hosts, ..Request::default() })
    };
    for (files, reason) in [
        (wrong("name", "other", &["127.0.0.1"]), "client certificate authentication failed"),
        (
            wrong("address", "member", &["10.0.0.1"]),
            "certificate is valid for 10.0.0.1, not 127.0.0.1",
        ),
    ] {
        let spec = Spec::of(Kind::Quorate, 2).flag("--peer-cert-allowed-cn=member");
        let Some(mut cluster) = Cluster::prepare(&spec) else {
            return report_skipped_test("tls_peer_names", MISSING);
        };
        secure(&mut cluster, false, &[pki.client_port(), pki.peer_port()].concat());
        let [good, bad] = &mut cluster.members[..] else {
            panic!("two members");
        };
        // Without these flags, a member dials with the certificate of its peer port.
        bad.flags.extend([
            format!("--peer-client-cert-file={}", files.cert()),
            format!("--peer-client-key-file={}", files.key()),
        ]);
        good.spawn();
        bad.spawn();
        eventually("the rejection", Duration::from_secs(20), || {
            let log = good.log_text();
            let rejected = log.lines().any(|line| {
                line.contains("rejected connection on peer endpoint") && line.contains(reason)
            });
            if rejected { Ok(()) } else { Err(log) }
        });
    }
}

/// etcd and Quorate accept each other by the second name of their address.
#[test]
fn a_wildcard_is_compared_with_all_names_of_an_address() {
    let pki = Pki::new();
    let wildcard = pki.ca.issue(&Request {
        file: "wildcard",
        hosts: &["*.members.test"],
        ..Request::default()
    });
    let spec = Spec {
        kinds: vec![Kind::Etcd, Kind::Quorate],
        flags: vec![
            format!("--peer-client-cert-file={}", wildcard.cert()),
            format!("--peer-client-key-file={}", wildcard.key()),
        ],
    };
    let Some(mut cluster) = Cluster::prepare(&spec) else {
        return report_skipped_test("tls_wildcards", MISSING);
    };
    let zone = Zone::default().pointer("host.test");
    let Some(mut launcher) = zone.pointer("a.members.test").serve(cluster.dir()) else {
        let reason = "no permission to listen on port 53 and to mount files; run it as root";
        return report_skipped_test("tls_wildcards", reason);
    };
    // Otherwise the names come from this file.
    let hosts = cluster.dir().join("hosts");
    std::fs::write(&hosts, "").expect("a directory of the test");
    let script = "mount --bind \"$0\" /etc/hosts && exec \"$@\"";
    launcher.extend(["sh", "-c", script, &hosts.display().to_string()].map(str::to_owned));
    for member in &mut cluster.members {
        member.launcher.clone_from(&launcher);
    }
    let flags = [pki.client_port(), pki.peer_port()].concat();
    secure(&mut cluster, false, &flags);
    cluster.start_all();
    for member in &cluster.members {
        pki.etcdctl(member).ok(&["put", "k", "v"]);
        let log = member.log_text();
        assert!(!log.contains("does not match any of DNSNames"), "{log}");
    }
}

#[test]
fn certificates_are_replaced_under_load() {
    const REPLACEMENTS: u64 = 10;
    let pki = Pki::new();
    let Some(cluster) = start(Kind::Quorate, &pki, &[]) else {
        return report_skipped_test("tls_replaced", MISSING);
    };
    let member = &cluster.members[0];
    // A connection that stays open.
    let mut watch = Command::new(tool("etcdctl").expect("it was found before"))
        .args(["--endpoints", &member.endpoint(), "--cacert", pki.ca.cert()])
        .args(["--cert", pki.client.cert(), "--key", pki.client.key()])
        .args(["watch", "last"])
        .stdout(Stdio::piped())
        .spawn()
        .expect("etcdctl starts");
    let done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            let mut count = 0;
            while !done.load(Ordering::Relaxed) {
                pki.etcdctl(member).ok(&["put", "k", "v"]);
                count += 1;
            }
            count
        });
        for serial in 0..REPLACEMENTS {
            // Half of the time the key is new, and the certificate not yet.
            pki.ca.issue(&Request {
                file: "member",
                common_name: "member",
                serial: 100 + serial,
                ..Request::default()
            });
            pki.etcdctl(member).ok(&["get", "k"]);
        }
        done.store(true, Ordering::Relaxed);
        assert!(writer.join().expect("every put succeeds") > 0);
    });
    let served = Command::new("openssl")
        .args(["s_client", "-connect"])
        .arg(member.endpoint().replace("https://", ""))
        .args(["-cert", pki.client.cert(), "-key", pki.client.key()])
        .stdin(Stdio::null())
        .output();
    // Where openssl is installed, the served certificate is the last one.
    if let Ok(served) = served {
        let text = String::from_utf8_lossy(&served.stdout).into_owned();
        let last = std::fs::read_to_string(&pki.member.cert).expect("a certificate");
        let line = last.lines().nth(3).expect("a line of base64");
        assert!(text.contains(line), "{text}");
    }
    pki.etcdctl(member).ok(&["put", "last", "v"]);
    let output = watch.stdout.take().expect("it is piped");
    let first = BufReader::new(output).lines().next();
    watch.kill().expect("it runs");
    watch.wait().expect("it was killed");
    assert_eq!(first.expect("an event").expect("a line"), "PUT");
}

#[test]
fn unix_sockets_and_both_protocols_on_one_port_are_served() {
    let pki = Pki::new();
    let Some(mut cluster) = Cluster::prepare(&Spec::of(Kind::Quorate, 1)) else {
        return report_skipped_test("tls_unix", MISSING);
    };
    let socket = |name| cluster.dir().join(name);
    // Clients expect a certificate for the name of the file.
    let plain: PathBuf = socket("plain");
    let secure: PathBuf = socket("localhost");
    let member = &mut cluster.members[0];
    let url = member.client_url.clone();
    let urls = format!(
        "--listen-client-urls={url},{},unix://{},unixs://{}",
        url.replace("http:", "https:"),
        plain.display(),
        secure.display()
    );
    member.flags.push(urls);
    member.flags.extend(pki.client_port());
    member.start();
    let check = |member: &Member| {
        member.etcdctl().ok(&["put", "k", "v"]);
        let https = member.client_url.replace("http:", "https:");
        let https = pki.etcdctl_with(https, &pki.client);
        assert_eq!(https.ok(&["get", "k"]), "k\nv\n");
        let unix = Etcdctl::new(&[format!("unix://{}", plain.display())]);
        let unix = unix.expect("etcdctl was found before");
        assert_eq!(unix.ok(&["get", "k"]), "k\nv\n");
        let unixs = pki.etcdctl_with(format!("unixs://{}", secure.display()), &pki.client);
        assert_eq!(unixs.ok(&["get", "k"]), "k\nv\n");
    };
    check(member);
    // The files are left, and are replaced by the next start.
    member.kill();
    assert!(plain.exists() && secure.exists());
    member.start();
    check(member);
    assert_eq!(member.terminate(), Some(0));
    assert!(!plain.exists() && !secure.exists());
}

/// `--auto-tls` and `--peer-auto-tls`, with the data directories of etcd members.
#[test]
fn generated_certificates_survive_a_change_of_the_program() {
    let spec = Spec::of(Kind::Etcd, 3);
    let Some(mut cluster) = Cluster::prepare(&spec) else {
        return report_skipped_test("tls_auto", MISSING);
    };
    let auto = ["--auto-tls=T", "--peer-auto-tls=true"].map(str::to_owned);
    secure(&mut cluster, false, &auto);
    cluster.start_all();
    let put = |member: &Member| {
        let etcdctl = member.etcdctl();
        put(&etcdctl.flag("--insecure-skip-tls-verify", "true"), "k");
    };
    for member in &mut cluster.members[..2] {
        put(member);
        let certificate = member.data_dir.join("fixtures/peer/cert.pem");
        let before = std::fs::read(&certificate).expect("etcd's certificate");
        member.terminate();
        member.kind = Kind::Quorate;
        member.start();
        put(member);
        assert_eq!(std::fs::read(&certificate).ok(), Some(before));
    }
    put(&cluster.members[2]);
}

/// Go dials with its defaults, as clients and members of etcd do.
#[test]
fn every_port_negotiates_the_post_quantum_key_exchange_of_etcd() {
    let Some(go) = tool("certificates") else {
        return report_skipped_test("post_quantum", "run `cargo xtask tools certificates`");
    };
    let pki = Pki::new();
    let cases = [("", "X25519MLKEM768"), ("tlsmlkem=0", "CurveP384")];
    let cases = cases.into_iter().flat_map(|case| [(Kind::Etcd, case), (Kind::Quorate, case)]);
    for (kind, (settings, group)) in cases {
        let Some(mut cluster) = Cluster::prepare(&Spec::of(kind, 1)) else {
            return report_skipped_test("post_quantum", MISSING);
        };
        let metrics = format!("https://127.0.0.1:{}", ports::free());
        let more = vec![format!("--listen-metrics-urls={metrics}")];
        secure(&mut cluster, false, &[pki.client_port(), pki.peer_port(), more].concat());
        cluster.members[0].env.push(("GODEBUG".to_owned(), settings.into()));
        cluster.start_all();
        let member = &cluster.members[0];
        put(&pki.etcdctl(member), "k");
        for url in [&member.client_url, &member.peer_url, &metrics] {
            let (_, address) = url.split_once("://").expect("a URL");
            let mut dial = Command::new(&go);
            dial.args([".", address]).stdin(Stdio::piped()).stdout(Stdio::piped());
            let mut dial = dial.spawn().expect("the program starts");
            let mut input = dial.stdin.take().expect("a pipe");
            writeln!(input, "groups client {}", 0x304).expect("the program runs");
            drop(input);
            let output = dial.wait_with_output().expect("the program ends");
            let groups: serde_json::Value = serde_json::from_slice(&output.stdout).expect("JSON");
            assert_eq!(groups["with_address"], group, "{kind:?} at {url}");
        }
    }
}

/// Each start fails in etcd and in Quorate, with the same words.
#[test]
fn invalid_settings_have_the_errors_of_etcd() {
    let pki = Pki::new();
    let cert = pki.member.cert();
    let key = pki.member.key();
    let client = "--listen-client-urls=https://127.0.0.1:0";
    let peer = "--listen-peer-urls=https://127.0.0.1:0";
    let given = format!("--cert-file={cert} --key-file={key}");
    let peers = format!("--peer-cert-file={cert} --peer-key-file={key}");
    let other = pki.client.key();
    for (flags, words) in [
        (
            client.to_owned(),
            "TLS key/cert (--cert-file, --key-file) must be provided for client url",
        ),
        (
            "--listen-metrics-urls=https://127.0.0.1:0".to_owned(),
            "client TLS key/cert (--cert-file, --key-file) must be provided for metrics secure url",
        ),
        (peer.to_owned(), "cannot listen on TLS for"),
        (
            format!("{peer} --peer-cert-file={cert}"),
            "KeyFile and CertFile must both be present[key: ",
        ),
        (
            format!("{peer} {peers} --peer-client-cert-file={cert}"),
            "ClientKeyFile and ClientCertFile must both be present or both absent: ",
        ),
        (
            format!("--peer-cert-file={cert} --peer-key-file=/none"),
            "open /none: no such file or directory",
        ),
        (
            format!("{peer} --peer-cert-file={cert} --peer-key-file={other}"),
            "tls: private key does not match public key",
        ),
        (format!("{peer} --peer-cert-file={key} --peer-key-file={key}"), "tls: failed to find"),
        (
            format!("{peer} {peers} --peer-cert-allowed-cn=a --peer-cert-allowed-hostname=b"),
            "AllowedCNs and AllowedHostnames are mutually exclusive (cns=[\\\"a\\\"], hostnames=[\\\"b\\\"])",
        ),
        ("--tls-min-version=TLS1.1".to_owned(), "(must be one of: TLS1.2, TLS1.3)"),
        (
            "--tls-min-version=TLS1.3 --tls-max-version=TLS1.2".to_owned(),
            "min version (TLS1.3) is greater than max version (TLS1.2)",
        ),
        (
            "--tls-min-version=TLS1.3 --cipher-suites=TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"
                .to_owned(),
            "cipher suites cannot be configured when only TLS1.3 is enabled",
        ),
        (format!("{client} {given} --cipher-suites=TLS_NOPE"), "unexpected TLS cipher suite"),
        (
            format!("{client} --auto-tls --self-signed-cert-validity=0"),
            "selfSignedCertValidity is invalid,it should be greater than 0",
        ),
        ("--client-cert-auth=maybe".to_owned(), "-client-cert-auth: "),
    ] {
        for kind in [Kind::Etcd, Kind::Quorate] {
            let Some(mut cluster) = Cluster::prepare(&Spec::of(kind, 1)) else {
                return report_skipped_test("tls_errors", MISSING);
            };
            let member = &mut cluster.members[0];
            member.flags.extend(flags.split(' ').map(str::to_owned));
            member.spawn();
            let status = eventually("the end of the start", Duration::from_secs(20), || {
                member
                    .exited()
                    .ok_or_else(|| format!("{kind:?} runs with {flags}:\n{}", member.log_text()))
            });
            let log = member.log_text();
            assert!(!status.success(), "{kind:?} {flags}:\n{log}");
            // The log is JSON, the last line of Quorate is plain text.
            let found = log.contains(words) || log.contains(&words.replace('\\', ""));
            assert!(found, "{kind:?} {flags}: {words:?} is not in\n{log}");
        }
    }
}
