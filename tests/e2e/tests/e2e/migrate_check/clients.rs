//! How clients can connect to real etcd, and the causes of rejected logins and certificates.

use std::time::Duration;

use serde_json::Value;
use testkit::pki::{Authority, Request};

use super::{etcdctl, finding, prepare, run, start, string, text, until};
use crate::tls::secure;

const YEAR: Duration = Duration::from_secs(365 * 24 * 3600);
const HTTPS: &str = "--listen-client-urls=https://0.0.0.0:2379";

fn refusals(report: &Value) -> Vec<&str> {
    let findings = report["findings"].as_array().expect("findings").iter();
    let refusals = findings.filter(|finding| finding["code"] == "clients_refused");
    refusals.map(|finding| string(&finding["message"])).collect()
}

#[test]
fn a_new_member_must_admit_each_client_of_the_old_ones() {
    // Only with TLS 1.2 does the handshake fail for a client without a certificate.
    for (needs_certificate, version) in [(false, "TLS1.3"), (true, "TLS1.3"), (true, "TLS1.2")] {
        let Some(mut cluster) = prepare("etcd", 1, &[&format!("--tls-max-version={version}")])
        else {
            return;
        };
        let own = Authority::new(cluster.dir(), "own");
        let foreign = Authority::new(cluster.dir(), "foreign");
        let issue = |authority: &Authority, file, hosts: &[&str]| {
            authority.issue(&Request { file, hosts, valid_for: YEAR, ..Request::default() })
        };
        let old = issue(&own, "old", &["127.0.0.1", "*.example"]);
        let unnamed = issue(&own, "unnamed", &["127.0.0.1"]);
        let strange = issue(&foreign, "strange", &["127.0.0.1", "etcd.example"]);
        let mut flags =
            vec![format!("--cert-file={}", old.cert()), format!("--key-file={}", old.key())];
        flags.extend(needs_certificate.then(|| format!("--trusted-ca-file={}", own.cert())));
        secure(&mut cluster, true, &flags);
        cluster.start_all();
        let both = cluster.dir().join("both.pem");
        let read = |path| std::fs::read(path).expect("the file of an authority");
        std::fs::write(&both, [read(own.cert()), read(foreign.cert())].concat()).expect("writable");
        let both = both.to_str().expect("a path in UTF-8");

        let client = ["--method=join", "--cacert", both, "--cert", old.cert(), "--key", old.key()];
        let report = until(&cluster, &client, "0 ready: client_tls_unchecked settings_to_copy");
        let way =
            if needs_certificate { "a certificate of \"own\"" } else { "without a certificate" };
        assert!(string(&finding(&report, "client_tls_unchecked")["message"]).contains(way));

        let fitting: &[&str] = if needs_certificate { &["--trusted-ca-file", both] } else { &[] };
        let fitting =
            [&client, &[HTTPS, "--client-names=etcd.example,other"][..], fitting].concat();
        until(
            &cluster,
            &[&fitting[..], &["--cert-file", old.cert()]].concat(),
            "0 ready: settings_to_copy",
        );
        let assert_refuses = |flags: &[&str], part: &str| {
            let report = until(&cluster, flags, "3 not_yet: clients_refused settings_to_copy");
            let found = refusals(&report);
            assert!(found.len() == 1 && found[0].contains(part), "{part}: {found:?}");
        };
        let distrustful = [HTTPS, "--cert-file", old.cert(), "--trusted-ca-file", foreign.cert()];
        let part = if needs_certificate { "certificates of \"own\"" } else { "would require one" };
        assert_refuses(&[&client[..], &distrustful].concat(), part);
        if !needs_certificate {
            assert_refuses(
                &[&fitting[..], &["--cert-file", strange.cert()]].concat(),
                "trust \"own\"",
            );
            assert_refuses(
                &[&fitting[..], &["--cert-file", unnamed.cert()]].concat(),
                "name etcd.example,",
            );
            assert_refuses(
                &[&client[..], &["--listen-client-urls=http://0.0.0.0:2379"]].concat(),
                "not serve",
            );
        }
    }
}

#[test]
fn plain_clients_next_to_auto_tls_of_the_peers_have_their_own_next_steps() {
    let Some(mut cluster) = prepare("etcd", 1, &["--peer-auto-tls"]) else {
        return;
    };
    let member = &mut cluster.members[0];
    let secure_url = member.peer_url.replace("http:", "https:");
    for flag in &mut member.flags {
        *flag = flag.replace(&member.peer_url, &secure_url);
    }
    cluster.start_all();
    let authority = Authority::new(cluster.dir(), "own");
    let flags = [HTTPS, "--peer-trusted-ca-file", authority.cert()];
    let expected = "3 not_yet: peer_untrusted clients_refused peer_tls_unchecked settings_to_copy";
    let report = until(&cluster, &flags, expected);
    assert!(refusals(&report)[0].contains("without TLS"), "{report:#}");
    assert!(string(&finding(&report, "peer_untrusted")["next_step"]).contains("--peer-auto-tls"));
}

#[test]
fn a_compacted_history_and_the_cause_of_a_rejected_login_are_named() {
    let Some(cluster) = start("etcd-3.5.35", 1, &["--bcrypt-cost=4"]) else {
        return;
    };
    let etcdctl = etcdctl(&cluster);
    etcdctl.ok(&["put", "key", "value"]);
    etcdctl.ok(&["compact", "2"]);
    etcdctl.ok(&["user", "add", "root", "--no-password"]);
    etcdctl.ok(&["user", "add", "admin:SECRET"]);
    for user in ["root", "admin"] {
        etcdctl.ok(&["user", "grant-role", user, "root"]);
    }
    etcdctl.ok(&["auth", "enable"]);
    for (user, password, part) in [
        ("admin", "SECRET", "warning compaction_unseen"),
        ("admin", "SECRET", "blocker version_applies_differently"),
        ("admin", "SECRET\n", "a line break"),
        ("root", "SECRET", "created with --no-password"),
    ] {
        let variables = [("ETCDCTL_USER", user), ("ETCDCTL_PASSWORD", password)];
        let output = text(&run(&cluster, &[], &variables));
        assert!(output.contains(part), "{output}");
    }
}
