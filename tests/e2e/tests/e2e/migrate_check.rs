//! `quorate migrate check` on clusters of real etcd members.

mod clients;

use std::path::Path;
use std::process::{Command, Output};
use std::time::Duration;

use serde_json::{Value, json};
use testkit::pki::{Authority, Files, Request};
use testkit::ports::free;
use testkit::{Cluster, Etcdctl, Kind, Spec, eventually, quorate, report_skipped_test, tool};

use crate::tls::secure;

const MISSING: &str = "etcd or etcdctl is missing; run `make tools`";

/// For a busy machine; nothing waits that long if the test passes.
const DEADLINE: Duration = Duration::from_secs(120);
const TIMEOUT: &str = "--timeout=30000";

/// Findings that depend on the machine's load and disk, or that all members on loopback have.
const IGNORED: &[&str] = &[
    "round_trip_high",
    "disk_small",
    "disk_unchecked",
    "memory_unchecked",
    "peer_url_local",
    "variables_unseen",
    "requests_can_diverge",
];

/// Configures members of a version of etcd.
fn prepare(program: &str, members: usize, flags: &[&str]) -> Option<Cluster> {
    let prepared = tool(program).and_then(|program| prepare_with(&program, members, flags));
    if prepared.is_none() {
        report_skipped_test("migrate_check", MISSING);
    }
    prepared
}

fn prepare_with(program: &Path, members: usize, flags: &[&str]) -> Option<Cluster> {
    let mut spec = Spec::of(Kind::Etcd, members);
    spec.flags = flags.iter().map(|flag| (*flag).to_owned()).collect();
    let mut cluster = Cluster::prepare(&spec)?;
    for member in &mut cluster.members {
        member.program = Some(program.to_owned());
    }
    Some(cluster)
}

fn start(program: &str, members: usize, flags: &[&str]) -> Option<Cluster> {
    let mut cluster = prepare(program, members, flags)?;
    cluster.start_all();
    Some(cluster)
}

fn etcdctl(cluster: &Cluster) -> Etcdctl {
    let etcdctl = cluster.members[0].etcdctl();
    etcdctl.flag("--command-timeout", "60s").flag("--dial-timeout", "60s")
}

/// Checks the cluster through its first member.
fn run(cluster: &Cluster, arguments: &[&str], variables: &[(&str, &str)]) -> Output {
    let output = Command::new(quorate())
        .args(["migrate", "check", TIMEOUT])
        .args(arguments)
        .env_clear()
        .env("ETCDCTL_ENDPOINTS", &cluster.members[0].client_url)
        .envs(variables.iter().copied())
        .output();
    output.expect("quorate starts")
}

fn text(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned()
}

/// Repeats the check until it has this exit code, verdict and codes, because members notice changes
/// with a delay.
fn until(cluster: &Cluster, arguments: &[&str], expected: &str) -> Value {
    eventually(expected, DEADLINE, || {
        let output = run(cluster, &[arguments, &["--json"]].concat(), &[]);
        let report: Value = serde_json::from_slice(&output.stdout)
            .unwrap_or_else(|error| panic!("{error}: {}", text(&output)));
        let findings = report["findings"].as_array().expect("findings").iter();
        let codes = findings.map(|finding| string(&finding["code"]));
        let mut codes: Vec<&str> = codes.filter(|code| !IGNORED.contains(code)).collect();
        codes.dedup();
        let exit_code = output.status.code().expect("no signal");
        let found = format!("{exit_code} {}: {}", string(&report["verdict"]), codes.join(" "));
        if found.trim_end() == expected { Ok(report) } else { Err(format!("{found}\n{report:#}")) }
    })
}

fn string(value: &Value) -> &str {
    value.as_str().unwrap_or_else(|| panic!("{value} is no string"))
}

fn finding<'a>(report: &'a Value, code: &str) -> &'a Value {
    let mut findings = report["findings"].as_array().expect("findings").iter();
    findings.find(|finding| finding["code"] == code).expect(code)
}

/// Called by the suite that installs this version.
pub(crate) fn expect_too_old(etcd_3_4: &Path) {
    let mut cluster = prepare_with(etcd_3_4, 1, &[]).expect("etcdctl");
    cluster.start_all();
    let expected = "4 snapshot_only: version_too_old restart_costs_quorum v2_unchecked";
    let report = until(&cluster, &[], expected);
    assert_eq!(report["cluster"]["cluster_version"], "3.4");
    assert_eq!(report["procedure"], json!([]));
}

#[test]
fn each_version_can_move_and_is_not_changed_by_the_check() {
    for (program, series, codes) in [
        (
            "etcd-3.5.16",
            "3.5",
            "version_lacks_fixes version_differs_in_alarm restart_costs_quorum v2_unchecked",
        ),
        ("etcd-3.5.35", "3.5", "restart_costs_quorum v2_unchecked"),
        ("etcd-last-release", "3.6", "restart_costs_quorum"),
        ("etcd", "3.7", "restart_costs_quorum"),
    ] {
        let Some(cluster) = start(program, 1, &["--quota-backend-bytes=50000000"]) else {
            return;
        };
        let etcdctl = etcdctl(&cluster);
        // The last entry that a member appends by itself is the cluster version.
        eventually("the cluster version", DEADLINE, || {
            let log = cluster.members[0].log_text();
            log.contains("set initial cluster version").then_some(()).ok_or(log)
        });
        etcdctl.ok(&["put", "key", "value"]);
        let state = || {
            let status = &etcdctl.json(&["endpoint", "status"])[0]["Status"];
            (status["raftIndex"].clone(), status["header"].clone())
        };
        let before = state();
        let expected = format!("0 ready: {codes} settings_to_copy");
        let report = until(&cluster, &[], &expected);
        assert_eq!(state(), before, "{program}");

        assert_eq!(report["recommended"], "join");
        assert_eq!(report["auth"]["enabled"], false);
        let member = &report["cluster"]["members"][0];
        assert!(string(&member["version"]).starts_with(series), "{member}");
        assert_eq!(member["quota_bytes"], 50_000_000);
        assert!(member["round_trip_us"].is_u64(), "{member}");
        let hold = format!("--hold-cluster-version={series}");
        assert!(report["procedure"].to_string().contains(&hold), "{report:#}");
    }
}

#[test]
fn a_learner_a_moved_member_and_a_dead_one_are_found_through_one_endpoint() {
    let Some(mut cluster) = start("etcd-last-release", 3, &[]) else {
        return;
    };
    let report = until(&cluster, &[], "0 ready:");
    assert_eq!(report["recommended"], "in-place");

    let etcdctl = etcdctl(&cluster);
    let learner = cluster.add_member(Kind::Quorate, &[]);
    let url = format!("--peer-urls={}", learner.peer_url);
    // etcd adds no member in the first five seconds.
    eventually("the addition", DEADLINE, || {
        let output = etcdctl.run(&["member", "add", "m3", "--learner", &url]);
        let is_added = output.status.success() || text(&output).contains("already exist");
        is_added.then_some(()).ok_or_else(|| text(&output))
    });
    until(&cluster, &[], "3 not_yet: member_not_started");
    cluster.members[3].start();
    until(&cluster, &[], "0 ready: learner_present hold_missing partly_moved");
    cluster.members[3].kill();
    cluster.members[3].flags.push("--hold-cluster-version=3.6".to_owned());
    cluster.members[3].start();
    until(&cluster, &["--method=join"], "3 not_yet: learner_present partly_moved");

    cluster.members[2].kill();
    let expected = "3 not_yet: member_unreachable partly_moved";
    let dead = until(&cluster, &["--method=in-place"], expected);
    let id = &report["cluster"]["members"][2]["id"];
    let mut found = finding(&dead, "member_unreachable").clone();
    assert!(string(&found["message"].take()).contains(&cluster.members[2].client_url));
    assert!(string(&found["next_step"].take()).contains(string(id)));
    let expected = json!({
        "severity": "blocker", "code": "member_unreachable", "method": null, "members": [id],
        "message": null, "next_step": null,
    });
    assert_eq!(found, expected);
    assert_eq!(dead["methods"], json!([{"method": "in-place", "possible": false}]));

    // The kernel still accepts the connections of a stopped process.
    cluster.members[0].pause();
    let silent = until(&cluster, &["--timeout=200"], "1 unknown: no_answer");
    let message = string(&finding(&silent, "no_answer")["message"]);
    assert!(message.ends_with("no answer within 200ms"), "{message}");
}

#[test]
fn a_cluster_of_quorate_has_moved() {
    let Some(cluster) = Cluster::start(&Spec::of(Kind::Quorate, 1)) else {
        return report_skipped_test("migrate_check", MISSING);
    };
    until(&cluster, &[], "0 moved:");
}

#[test]
fn a_port_without_http_shows_the_program_and_the_hold() {
    let http = format!("--listen-client-http-urls=http://127.0.0.1:{}", free());
    let spec = Spec::of(Kind::Quorate, 1).flag("--hold-cluster-version=3.6");
    let Some(mut cluster) = Cluster::prepare(&spec.flag(&http)) else {
        return report_skipped_test("migrate_check", MISSING);
    };
    cluster.members[0].spawn();
    eventually("the cluster version", DEADLINE, || {
        let report = until(&cluster, &["--method=join"], "0 moved:");
        let is_held = report["cluster"]["cluster_version"] == "3.6";
        is_held.then_some(()).ok_or_else(|| report.to_string())
    });
    let output = text(&run(&cluster, &[], &[]));
    assert!(output.contains("without --hold-cluster-version"), "{output}");
}

#[test]
fn a_port_without_http_leaves_the_v2_api_unknown() {
    let http = format!("--listen-client-http-urls=http://127.0.0.1:{}", free());
    let Some(cluster) = start("etcd-3.5.35", 1, &[&http, "--enable-v2"]) else {
        return;
    };
    until(&cluster, &["--method=join"], "0 ready: metrics_unread v2_unknown flags_unseen");
}

#[test]
fn a_downgrade_and_an_alarm_are_blockers() {
    let Some(cluster) = start("etcd", 1, &["--quota-backend-bytes=1000000"]) else {
        return;
    };
    let etcdctl = etcdctl(&cluster);
    let join = ["--method=join"];
    until(&cluster, &join, "0 ready: settings_to_copy");
    eventually("the downgrade", DEADLINE, || {
        let output = etcdctl.run(&["downgrade", "enable", "3.6"]);
        output.status.success().then_some(()).ok_or_else(|| text(&output))
    });
    until(&cluster, &join, "3 not_yet: downgrade_enabled settings_to_copy");
    let value = "v".repeat(100_000);
    eventually("the alarm", DEADLINE, || {
        let output = text(&etcdctl.run(&["put", "key", &value]));
        output.contains("database space exceeded").then_some(()).ok_or(output)
    });
    let expected = "3 not_yet: downgrade_enabled alarm_nospace space_low settings_to_copy";
    until(&cluster, &join, expected);
}

#[test]
fn flags_and_v2_keys_are_reported_without_secrets_or_control_characters() {
    let flags = [
        "--enable-v2",
        "--experimental-initial-corrupt-check",
        "--max-txn-ops=512",
        "--initial-cluster-token=SECRET",
    ];
    let Some(mut cluster) = prepare("etcd-3.5.35", 1, &flags) else {
        return;
    };
    let member = &mut cluster.members[0];
    let name = "a\u{1b}[2J\nverdict\u{9b}";
    member.flags.push(format!("--name={name}"));
    let initial = format!("--initial-cluster={name}={}", member.peer_url);
    member.flags.push(initial);
    cluster.start_all();
    let codes = "flag_rejected settings_to_copy flag_warning";
    let dir = format!("--data-dir={}", cluster.dir().display());
    let report = until(&cluster, &["--method=join"], &format!("0 ready: v2_served {codes}"));
    assert_eq!(report["cluster"]["members"][0]["name"], name);
    assert_eq!(
        finding(&report, "settings_to_copy")["next_step"],
        "give each new member --feature-gates=InitialCorruptCheck=true --max-txn-ops=512"
    );
    assert!(!text(&run(&cluster, &["--json"], &[])).contains('\u{9b}'));
    let output = text(&run(&cluster, &[&dir], &[]));
    assert!(output.contains("--enable-v2: etcd has removed the v2 API"), "{output}");
    assert!(output.contains(r"a\x1b[2J\x0averdict"), "{output}");
    for hidden in ["SECRET", "\u{1b}", "disk_unchecked"] {
        assert!(!output.contains(hidden), "{output}");
    }

    let url = format!("{}/v2/keys/key", cluster.members[0].client_url);
    let put = ["--silent", "--fail", "--noproxy", "*", "-XPUT", "-dvalue=v", &url];
    assert!(Command::new("curl").args(put).output().expect("curl").status.success());
    until(&cluster, &["--method=join"], &format!("3 not_yet: v2_keys {codes}"));
}

#[test]
fn auth_needs_the_password_of_root_and_shows_its_tokens() {
    // etcd 3.5.16 returns its status to everyone.
    let blocked = ("version_applies_differently ", "version_lacks_fixes ", 3, "not_yet");
    for (program, token, (blocker, warning, exit_code, verdict)) in
        [("etcd-3.5.16", "simple", blocked), ("etcd", "jwt", ("", "", 0, "ready"))]
    {
        let Some(mut cluster) = prepare(program, 1, &["--bcrypt-cost=4"]) else {
            return;
        };
        if token == "jwt" {
            let key = cluster.dir().join("SECRET.key");
            std::fs::write(&key, "key").expect("the directory is writable");
            let flag = format!("--auth-token=jwt,sign-method=HS256,priv-key={}", key.display());
            cluster.members[0].flags.push(flag);
        }
        cluster.start_all();
        let etcdctl = etcdctl(&cluster);
        etcdctl.ok(&["user", "add", "root:SECRET"]);
        etcdctl.ok(&["user", "add", "reader:SECRET"]);
        etcdctl.ok(&["user", "grant-role", "root", "root"]);
        etcdctl.ok(&["auth", "enable"]);
        let as_root = etcdctl.flag("--user", "root:SECRET");
        let state = || as_root.json(&["auth", "status"])["authRevision"].clone();
        let before = state();

        until(&cluster, &[], "1 unknown: credentials_required");
        until(&cluster, &["--user=root:wrong"], "1 unknown: credentials_rejected");
        let notes = match token {
            "jwt" => "tokens_jwt",
            _ => "v2_unchecked tokens_simple",
        };
        let reader = ["--method=join", "--user=reader", "--password=SECRET"];
        let expected = format!(
            "3 not_yet: {blocker}root_required {warning}log_replayed {notes} settings_to_copy"
        );
        until(&cluster, &reader, &expected);
        let expected = format!(
            "{exit_code} {verdict}: {blocker}{warning}log_replayed {notes} root_role_missing settings_to_copy"
        );
        let report = until(&cluster, &["--method=join", "--user=root:SECRET"], &expected);
        assert_eq!(report["auth"], json!({"enabled": true, "root": true, "token": token}));

        let variables = [("ETCDCTL_USER", "root"), ("ETCDCTL_PASSWORD", "SECRET")];
        let output = run(&cluster, &[], &variables);
        assert_eq!(output.status.code(), Some(exit_code), "{}", text(&output));
        assert!(!format!("{}{report}", text(&output)).contains("SECRET"), "{report:#}");
        assert!(before.is_u64() && state() == before);
    }
}

#[test]
fn peer_tls_is_checked_in_both_directions() {
    let Some(mut cluster) = prepare("etcd", 1, &[]) else {
        return;
    };
    let own = Authority::new(cluster.dir(), "own");
    let foreign = Authority::new(cluster.dir(), "foreign");
    let issue = |authority: &Authority, file, host, days: u64| {
        authority.issue(&Request {
            file,
            hosts: &[host],
            valid_for: Duration::from_secs(days * 24 * 3600),
            ..Request::default()
        })
    };
    let old = issue(&own, "old", "127.0.0.1", 365);
    let flags = ["", "peer-"].map(|port| {
        [
            format!("--{port}cert-file={}", old.cert()),
            format!("--{port}key-file={}", old.key()),
            format!("--{port}trusted-ca-file={}", own.cert()),
        ]
    });
    secure(&mut cluster, false, flags.as_flattened());
    cluster.start_all();
    let both = cluster.dir().join("both.pem");
    let read = |path| std::fs::read(path).expect("the file of an authority");
    std::fs::write(&both, [read(own.cert()), read(foreign.cert())].concat()).expect("writable");
    let both = both.to_str().expect("a path in UTF-8");

    let client =
        ["--method=join", "--cacert", own.cert(), "--cert", old.cert(), "--key", old.key()];
    until(&cluster, &client, "0 ready: peer_tls_unchecked client_tls_unchecked");
    let distrustful = until(&cluster, &["--cacert", foreign.cert()], "1 unknown: no_answer");
    assert!(distrustful.to_string().contains("unknown authority"), "{distrustful:#}");

    let expect = |new: &Files, trusted: &str, expected: &str| {
        let member = [
            "--initial-advertise-peer-urls=https://127.0.0.1:1",
            "--peer-cert-file",
            new.cert(),
            "--peer-key-file",
            new.key(),
            "--peer-trusted-ca-file",
            trusted,
            "--listen-client-urls=https://127.0.0.1:1",
            "--cert-file",
            old.cert(),
            "--trusted-ca-file",
            own.cert(),
        ];
        // These flags select the method.
        until(&cluster, &[&client[1..], &member].concat(), expected);
    };
    let good = issue(&own, "good", "127.0.0.1", 365);
    let strange = issue(&foreign, "strange", "127.0.0.1", 365);
    expect(&good, own.cert(), "0 ready:");
    expect(&strange, foreign.cert(), "3 not_yet: peer_untrusted peer_rejects_certificate");
    expect(&strange, both, "3 not_yet: peer_rejects_certificate");
    expect(&good, foreign.cert(), "3 not_yet: peer_untrusted new_certificate_unfit");
    let short = issue(&own, "short", "127.0.0.1", 2);
    expect(&short, own.cert(), "0 ready: certificate_expires");
    // etcd compares the certificate with the source address of the connection.
    let elsewhere = issue(&own, "elsewhere", "127.0.0.2", 365);
    expect(&elsewhere, own.cert(), "3 not_yet: peer_rejects_certificate new_certificate_unfit");
}

#[test]
fn invalid_flags_and_files_end_the_command_before_a_request() {
    let Some(cluster) = prepare("etcd", 1, &[]) else {
        return;
    };
    for (argument, exit_code, part) in [
        ("--method=mirror", 2, "expected in-place or join"),
        ("--user=root", 2, "ETCDCTL_PASSWORD"),
        ("--endpoints=root:SECRET@127.0.0.1:1", 2, "contains no user"),
        ("--peer-cert-file=a", 2, "--peer-key-file"),
        ("--initial-advertise-peer-urls=a:1", 2, "expected http://host:port"),
        ("--peer-trusted-ca-file=/missing", 1, "/missing"),
        ("--data-dir=/missing", 1, "name an existing directory"),
    ] {
        let output = run(&cluster, &[argument], &[]);
        let printed = text(&output);
        assert_eq!(output.status.code(), Some(exit_code), "{printed}");
        assert!(printed.contains(part) && !printed.contains("SECRET"), "{printed}");
    }
}
