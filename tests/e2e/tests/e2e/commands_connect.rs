//! How the commands reach a cluster: etcdctl's flags and variables, logins, and their errors.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::Value;
use testkit::pki::{Authority, Request};
use testkit::{Cluster, Kind, Spec, eventually, ports, quorate, report_skipped_test, tool};

use crate::start::dns::Zone;
use crate::tls::secure;
use crate::usage::Console;

const MISSING: &str = "etcd or etcdctl is missing; run `make tools`";

/// For a busy machine; nothing waits that long if the test passes.
const DEADLINE: Duration = Duration::from_secs(60);
const PATIENT: &str = "DIAL_TIMEOUT=60s COMMAND_TIMEOUT=60s";

/// A program with the words of a line. Words in capitals are variables without `ETCDCTL_`.
fn command(program: &Path, line: &str) -> Command {
    let mut command = Command::new(program);
    command.env_clear().stdin(Stdio::null());
    for word in line.split_whitespace() {
        match word.split_once('=') {
            Some((name, value)) if word.starts_with(char::is_uppercase) => {
                command.env(format!("ETCDCTL_{name}"), value)
            }
            _ => command.arg(word),
        };
    }
    command
}

/// Whether the program succeeds, and all its output. Each password of these tests contains `SECRET`.
fn run(program: &Path, line: &str) -> (bool, String) {
    let output = command(program, line).output().expect("the program starts");
    let text = [output.stdout, output.stderr].concat();
    let text = String::from_utf8_lossy(&text).into_owned();
    assert!(!text.contains("SECRET"), "{line}: {text}");
    (output.status.success(), text)
}

fn explain(line: &str) -> Value {
    let (_, text) = run(&quorate(), &format!("explain --json {PATIENT} {line}"));
    serde_json::from_str(&text).unwrap_or_else(|error| panic!("{line}: {error}: {text}"))
}

fn codes(report: &Value) -> Vec<&str> {
    let findings = report["findings"].as_array().into_iter().flatten();
    findings.filter_map(|finding| finding["code"].as_str()).collect()
}

/// Starts the cluster with the users `root`, `reader` without a role, and `a:b`.
fn start_with_passwords(cluster: &mut Cluster) {
    cluster.start_all();
    let etcdctl = cluster.etcdctl().flag("--command-timeout", "60s");
    for line in [
        "user add root:SECRET",
        "user add reader:SECRET",
        "user add a:b --new-user-password=SECRET",
        "user grant-role root root",
        "user grant-role a:b root",
        "auth enable",
    ] {
        etcdctl.ok(&line.split(' ').collect::<Vec<_>>());
    }
}

fn with_passwords(kind: Kind, members: usize) -> Option<Cluster> {
    let mut cluster = Cluster::prepare(&Spec::of(kind, members).flag("--bcrypt-cost=4"))?;
    start_with_passwords(&mut cluster);
    Some(cluster)
}

#[test]
fn every_command_logs_in_by_flags_and_by_variables() {
    let Some(cluster) = with_passwords(Kind::Quorate, 1) else {
        return report_skipped_test("commands_connect", MISSING);
    };
    let endpoint = cluster.members[0].endpoint();
    let file = cluster.dir().join("password");
    std::fs::write(&file, "SECRET").expect("the directory is writable");
    let logins = [
        format!("--endpoints={endpoint} --user=root:SECRET"),
        format!("ENDPOINTS={endpoint} USER=root PASSWORD=SECRET"),
        format!("ENDPOINTS={endpoint} USER=root --password-file={}", file.display()),
    ];
    let backup = quorate().with_file_name("quorate-backup");
    for (number, login) in logins.iter().enumerate() {
        let dir = cluster.dir().join(format!("output-{number}"));
        std::fs::create_dir(&dir).expect("the directory is writable");
        let dir = dir.display();
        let mirror = format!("migrate mirror --switch --no-freeze --data-dir={dir}/mirror");
        let put = format!("bench put --total=3 --json --endpoints={endpoint}");
        let gateway = format!("{put} --gateway");
        let save = format!("save --store={dir} --directory=d --name=n");
        for (program, words, expected) in [
            (&quorate(), "explain", "nothing looks wrong"),
            (&quorate(), "top --json", "\"load\""),
            (&quorate(), "bench range k --total=3 --json", "\"errors\": {}"),
            (&quorate(), put.as_str(), "\"errors\": {}"),
            (&quorate(), gateway.as_str(), "\"errors\": {}"),
            (&quorate(), "migrate check --json", "\"root\": true"),
            (&quorate(), mirror.as_str(), "switched at revision"),
            (&backup, save.as_str(), "sha256"),
        ] {
            let (succeeds, text) = run(program, &format!("{words} {PATIENT} {login}"));
            assert!(succeeds && text.contains(expected), "{words} {login}: {text}");
        }
        let line = format!("console {PATIENT} {login}");
        let (variables, flags): (Vec<&str>, Vec<&str>) =
            line.split(' ').skip(1).partition(|word| !word.starts_with('-'));
        let console = Console::start_with(command(&quorate(), &variables.join(" ")), &flags);
        console.until("/api/cluster", |value| value["report"]["clusters"][0]["can_commit"] == true);
    }
}

#[test]
fn every_command_names_the_reason_of_a_denial() {
    let Some(cluster) = with_passwords(Kind::Quorate, 1) else {
        return report_skipped_test("commands_connect", MISSING);
    };
    let endpoint = cluster.members[0].endpoint();
    let mirror = format!("migrate mirror --data-dir={}/mirror", cluster.dir().display());
    let closed = format!("--endpoints=127.0.0.1:{}", ports::free());
    let open = format!("--endpoints={endpoint}");
    for case in ["put", "txn-mixed", "watch-latency", "lease-keepalive", "lock", "kubernetes"] {
        for flag in ["", "--endpoints=", "--discovery-srv="] {
            let (succeeds, text) =
                run(&quorate(), &format!("bench {case} {flag} ENDPOINTS={endpoint}"));
            assert!(
                !succeeds && text.contains("name them with --endpoints"),
                "{case} {flag}: {text}"
            );
        }
    }
    for words in ["top", "bench lock --total=1", &mirror] {
        for (login, expected) in [
            ("", "set --user or ETCDCTL_USER"),
            ("USER=root:SECRET2", "the user or the password is wrong"),
            ("USER=reader:SECRET", "a user with the role root"),
            ("USER=root", "--user needs a password"),
            ("AUTH_JWT_TOKEN=SECRET.1", "replace --auth-jwt-token"),
            (&closed, "check that the member runs"),
        ] {
            let endpoints = if login == closed { "" } else { &open };
            let line = format!("{words} {PATIENT} {endpoints} {login}");
            let (_, text) = run(&quorate(), &line);
            assert!(text.contains(expected), "{line}: {text}");
        }
        run(&quorate(), &format!("{words} --help USER=root:SECRET PASSWORD=SECRET"));
    }
}

/// A proxy that records what its clients send. Returns its URL and the record.
fn recording_proxy(member: String) -> (String, Arc<Mutex<Vec<u8>>>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("bound"));
    let received = Arc::<Mutex<Vec<u8>>>::default();
    let record = received.clone();
    std::thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            let Ok(mut server) = TcpStream::connect(&member) else { return };
            let mut responses = server.try_clone().expect("a descriptor");
            let mut back = client.try_clone().expect("a descriptor");
            std::thread::spawn(move || {
                let _ = std::io::copy(&mut responses, &mut back);
                back.shutdown(Shutdown::Both)
            });
            let record = record.clone();
            std::thread::spawn(move || {
                let mut buffer = [0; 1 << 16];
                while let Ok(length @ 1..) = client.read(&mut buffer) {
                    record.lock().expect("no panic").extend(&buffer[..length]);
                    let _ = server.write_all(&buffer[..length]);
                }
                server.shutdown(Shutdown::Both)
            });
        }
    });
    (url, received)
}

#[test]
fn an_advertised_url_gets_no_password_and_the_token_only_in_the_same_cluster() {
    /// The name of the header `token`, in the Huffman code of HPACK.
    const TOKEN: &[u8] = b"\x84\x49\xfa\x96\xaf";
    let spec = Spec::of(Kind::Quorate, 2).flag("--bcrypt-cost=4");
    let (Some(mut cluster), Some(other)) =
        (Cluster::prepare(&spec), with_passwords(Kind::Quorate, 1))
    else {
        return report_skipped_test("commands_connect", MISSING);
    };
    let given = cluster.members[0].client_url.clone();
    let (own_url, to_own) = recording_proxy(cluster.members[1].endpoint());
    let (foreign_url, to_foreign) = recording_proxy(other.members[0].endpoint());
    cluster.members[1].set_flag("advertise-client-urls", &own_url);
    start_with_passwords(&mut cluster);
    let take = |record: &Mutex<Vec<u8>>| {
        let bytes = std::mem::take(&mut *record.lock().expect("no panic"));
        let has = |part: &[u8]| bytes.windows(part.len()).any(|window| window == part);
        (has(b"SECRET"), has(TOKEN))
    };
    let login = format!("{PATIENT} ENDPOINTS={given} USER=root:SECRET");
    let commands = ["explain", "top --once", "migrate check", "migrate verify"];
    for words in commands {
        let (_, text) = run(&quorate(), &format!("{words} {login}"));
        assert_eq!(take(&to_own), (false, true), "{words}: {text}");
    }

    // A member with another kind of tokens rejects each one, which must cause no login there.
    let key = cluster.dir().join("jwt.key");
    std::fs::write(&key, "key").expect("the directory is writable");
    let member = &mut cluster.members[1];
    member.terminate();
    member.set_flag("auth-token", &format!("jwt,sign-method=HS256,priv-key={}", key.display()));
    member.start();
    eventually("the rejected token", DEADLINE, || {
        let (_, text) = run(&quorate(), &format!("top --once {login}"));
        assert!(!take(&to_own).0, "{text}");
        text.contains("the same --auth-token").then_some(()).ok_or(text)
    });

    member.terminate();
    member.set_flag("advertise-client-urls", &foreign_url);
    member.start();
    for words in commands {
        eventually("the withheld token", DEADLINE, || {
            let (_, text) = run(&quorate(), &format!("{words} {login}"));
            assert_eq!(take(&to_foreign), (false, false), "{words}: {text}");
            text.contains("the token is not sent").then_some(()).ok_or(text)
        });
    }
}

#[test]
fn explain_and_the_console_do_not_take_a_denial_for_a_dead_cluster() {
    for kind in [Kind::Quorate, Kind::Etcd] {
        let Some(cluster) = with_passwords(kind, 1) else {
            return report_skipped_test("commands_connect", MISSING);
        };
        let endpoints = format!("--endpoints={}", cluster.members[0].endpoint());
        for (user, code) in [("", "user_required"), ("root:SECRET2", "login_rejected")] {
            let report = explain(&format!("{endpoints} USER={user}"));
            assert_eq!(codes(&report), [code], "{report:#}");
            assert_eq!(report["restricted"][0]["metrics"]["is_leader"], true);
            let console = Console::start(&[&endpoints, "--user", user]);
            console.until("/api/cluster", |value| codes(&value["report"]) == [code]);
        }
        let report = explain(&format!("{endpoints} USER=reader:SECRET"));
        assert_eq!(codes(&report), ["not_root"], "{report:#}");
        assert_eq!(report["clusters"][0]["can_commit"], true);
    }
}

#[test]
fn explain_reports_a_lost_quorum_although_no_login_is_possible() {
    let Some(mut cluster) = with_passwords(Kind::Quorate, 2) else {
        return report_skipped_test("commands_connect", MISSING);
    };
    let endpoint = cluster.members[0].endpoint();
    let line = format!("ENDPOINTS={endpoint} USER=root:SECRET --timeout=500");
    let until = |expected: &[&str]| {
        eventually("the findings", DEADLINE, || {
            let report = explain(&line);
            let is_expected = codes(&report) == expected;
            is_expected.then_some(()).ok_or(report.to_string())
        });
    };
    until(&["even_voters"]);
    cluster.members[1].kill();
    until(&["no_leader_in_metrics", "login_failed"]);
}

#[test]
fn an_expired_token_is_renewed() {
    let Some(mut cluster) = with_passwords(Kind::Quorate, 1) else {
        return report_skipped_test("commands_connect", MISSING);
    };
    let endpoints = format!("--endpoints={}", cluster.members[0].endpoint());
    let console = Console::start(&[&endpoints, "--user=root:SECRET"]);
    let term = |value: &Value| value["report"]["clusters"][0]["term"].as_u64();
    let before = term(&console.until("/api/cluster", |value| term(value).is_some()));

    // The member then rejects the console's token, and issues tokens that expire during a load.
    let key = cluster.dir().join("jwt.key");
    std::fs::write(&key, "key").expect("the directory is writable");
    let member = &mut cluster.members[0];
    member.kill();
    let key = key.display();
    let flag = format!("--auth-token=jwt,sign-method=HS256,priv-key={key},ttl=3s");
    member.flags.push(flag);
    member.start();
    std::thread::scope(|scope| {
        for case in [
            "put --rate=10 --total=35",
            "put --rate=10 --total=35 --gateway",
            "watch-latency --put-rate=10 --put-total=35",
        ] {
            let line = format!("bench {case} --json {endpoints} USER=root:SECRET");
            scope.spawn(move || {
                let (_, text) = run(&quorate(), &line);
                assert!(text.contains("\"errors\": {}"), "{line}: {text}");
            });
        }
    });
    console.until("/api/cluster", |value| term(value) > before);
}

#[test]
fn the_prompt_hides_a_password_also_without_a_controlling_terminal() {
    let Some(cluster) = with_passwords(Kind::Quorate, 1) else {
        return report_skipped_test("commands_connect", MISSING);
    };
    // util-linux's `script` provides the terminal. `setsid` gives it up, as `su -c` does.
    let line = r#"setsid -w "$PROGRAM" explain --user root --endpoints "$ENDPOINT"; echo "code $?"; stty -a"#;
    for (keys, expected) in [("SECRETS\x7f\r", "code 0"), ("SECRET\x03", "no password was entered")]
    {
        let mut script = Command::new("timeout");
        script.args(["60", "script", "-qec", line, "/dev/null"]).env("SHELL", "/bin/sh");
        script.env("PROGRAM", quorate()).env("ENDPOINT", &cluster.members[0].client_url);
        script.env("ETCDCTL_COMMAND_TIMEOUT", "60s").env("ETCDCTL_DIAL_TIMEOUT", "60s");
        let mut child =
            script.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("script");
        let mut input = child.stdin.take().expect("a pipe");
        let mut output = child.stdout.take().expect("a pipe");
        let mut prompt = [0; 10];
        output.read_exact(&mut prompt).expect("a prompt");
        assert_eq!(&prompt, b"Password: ");
        input.write_all(keys.as_bytes()).expect("sent");
        let mut text = String::new();
        output.read_to_string(&mut text).expect("text");
        child.wait().expect("it ends");
        assert!(text.contains(expected) && !text.contains("SECRET"), "{text}");
        assert!(text.contains(" echo "), "the echo is still off: {text}");
    }
}

#[test]
fn users_and_passwords_are_read_as_by_etcdctl() {
    let (Some(cluster), Some(etcdctl)) = (with_passwords(Kind::Quorate, 1), tool("etcdctl")) else {
        return report_skipped_test("commands_connect", MISSING);
    };
    let endpoint = cluster.members[0].endpoint();
    // The results of etcdctl and of Quorate's commands.
    for (login, expected) in [
        ("--user=root:SECRET", (true, true)),
        ("--user=root --password=SECRET", (true, true)),
        ("USER=root --password=SECRET", (true, true)),
        ("--user=a:b --password=SECRET", (true, true)),
        ("--user=a:b PASSWORD=SECRET", (true, true)),
        ("USER=root:SECRET PASSWORD=", (true, true)),
        ("--user=a:b:SECRET", (false, false)),
        ("--user=root:", (false, false)),
        ("PASSWORD=SECRET", (false, false)),
        ("--user=root:other --password=SECRET", (false, false)),
        ("--user=root:SECRET --auth-jwt-token=a.1", (false, false)),
        // A flag has precedence over a variable.
        ("--user=root:SECRET USER=reader:other", (false, true)),
        ("--user=root:SECRET AUTH_JWT_TOKEN=a.1", (false, true)),
    ] {
        let line = format!("{PATIENT} ENDPOINTS={endpoint} {login}");
        let theirs = command(&etcdctl, &format!("endpoint status {line}")).output();
        let theirs = theirs.expect("etcdctl starts").status.success();
        let ours = codes(&explain(&line)).is_empty();
        assert_eq!((theirs, ours), expected, "{login}");
    }
}

#[test]
fn tls_is_chosen_as_by_etcdctl_and_a_mismatch_is_explained() {
    for kind in [Kind::Quorate, Kind::Etcd] {
        let spec = Spec::of(kind, 1);
        let (Some(mut cluster), Some(plain), Some(etcdctl)) =
            (Cluster::prepare(&spec), Cluster::start(&spec), tool("etcdctl"))
        else {
            return report_skipped_test("commands_connect", MISSING);
        };
        let authority = Authority::new(cluster.dir(), "ca");
        let foreign = Authority::new(cluster.dir(), "foreign");
        let files = authority.issue(&Request::default());
        let ca = authority.cert();
        let flags = [
            format!("--cert-file={}", files.cert()),
            format!("--key-file={}", files.key()),
            format!("--trusted-ca-file={ca}"),
            "--client-cert-auth".to_owned(),
        ];
        let with_tls = cluster.members[0].endpoint();
        let without = plain.members[0].endpoint();
        secure(&mut cluster, true, &flags);
        cluster.start_all();
        let own = format!("CERT={} KEY={}", files.cert(), files.key());

        for line in [
            format!("ENDPOINTS={with_tls} CACERT={ca} {own}"),
            format!("ENDPOINTS=https://{with_tls}/path --insecure-skip-tls-verify {own}"),
            format!("ENDPOINTS=http://{without} CACERT={ca} INSECURE_TRANSPORT=false"),
        ] {
            assert!(codes(&explain(&line)).is_empty(), "{line}");
            let (succeeds, text) = run(&etcdctl, &format!("endpoint status {PATIENT} {line}"));
            assert!(succeeds, "{line}: {text}");
        }
        let mut failing = Vec::new();
        for (line, expected) in [
            (format!("ENDPOINTS={with_tls}"), "expects TLS"),
            (format!("ENDPOINTS=http://{with_tls} CACERT={ca} {own}"), "expects TLS"),
            (format!("ENDPOINTS={without} CACERT={ca}"), "write http://host:port"),
            (format!("ENDPOINTS={with_tls} CACERT={} {own}", foreign.cert()), "set --cacert or"),
            (format!("ENDPOINTS={with_tls} CACERT={ca}"), "set --cert and --key"),
        ] {
            // The member's alert can be lost if it closes the connection with unread data.
            eventually(&line, DEADLINE, || {
                let report = explain(&line);
                let (_, text) = run(&quorate(), &format!("top {PATIENT} {line}"));
                let is_explained = codes(&report) == ["tls_mismatch"]
                    && report.to_string().contains(expected)
                    && text.contains(expected);
                is_explained.then_some(()).ok_or(format!("{report}\n{text}"))
            });
            let line = format!("endpoint status DIAL_TIMEOUT=500ms COMMAND_TIMEOUT=500ms {line}");
            let theirs = command(&etcdctl, &line).stderr(Stdio::null()).spawn();
            failing.push((theirs.expect("etcdctl starts"), line));
        }
        for (mut theirs, line) in failing {
            assert!(!theirs.wait().expect("etcdctl ends").success(), "{line}");
        }
    }
}

#[test]
fn endpoints_come_from_srv_records() {
    let Some(cluster) = Cluster::start(&Spec::of(Kind::Quorate, 1)) else {
        return report_skipped_test("commands_connect", MISSING);
    };
    let endpoint = cluster.members[0].endpoint();
    let (_, port) = endpoint.split_once(':').expect("a port");
    let port = port.parse().expect("a number");
    let zone = Zone::default().host("m.a.test");
    let zone = zone.srv("_etcd-client-blue._tcp.a.test", "m.a.test", port);
    let Some(launcher) = zone.serve(cluster.dir()) else {
        return report_skipped_test("commands_connect_srv", "a DNS server needs root");
    };
    let top = |more: &str| {
        let mut command = testkit::launch(&launcher, &quorate());
        command.args(["top", "--json", "--discovery-srv=a.test", more]);
        command.args(["--discovery-srv-name=blue", "--dial-timeout=60s"]);
        format!("{:?}", command.output().expect("quorate starts"))
    };
    let text = top("--insecure-discovery");
    assert!(text.contains(&format!("m.a.test:{port}")) && text.contains("load"), "{text}");
    let text = top("--insecure-discovery=false");
    assert!(text.contains("finds no endpoint"), "{text}");
}
