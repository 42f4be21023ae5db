//! Configuration by flags, environment and file, and the errors for invalid configuration.

use std::path::Path;
use std::process::{Command, Output};

use testkit::{Cluster, Kind, Spec, quorate, report_skipped_test};

const MISSING: &str = "etcd or etcdctl is missing; run `make tools`";

/// Settings of every type (text, list, number, switch, duration), in addition to the addresses and
/// directories of the member.
fn settings(cluster: &Cluster) -> Vec<(String, String)> {
    let member = &cluster.members[0];
    let mut settings: Vec<(String, String)> = member
        .flags
        .iter()
        .filter_map(|flag| flag.strip_prefix("--")?.split_once('='))
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect();
    for (name, value) in [
        ("heartbeat-interval", "50"),
        ("election-timeout", "700"),
        ("quota-backend-bytes", "123456789"),
        ("pre-vote", "false"),
        ("max-txn-ops", "7"),
        ("grpc-keepalive-interval", "1h30m0s"),
        ("warning-apply-duration", "250ms"),
        ("auto-compaction-retention", "90m"),
        ("feature-gates", "LeaseCheckpoint=true,CompactHashCheck=true"),
    ] {
        settings.push((name.to_owned(), value.to_owned()));
    }
    settings
}

/// The value as it is written in a file: numbers and switches without quotes, durations in
/// nanoseconds.
fn in_file(name: &str, value: &str) -> serde_json::Value {
    match (name, value) {
        ("grpc-keepalive-interval", _) => 5_400_000_000_000_u64.into(),
        ("warning-apply-duration", _) => 250_000_000.into(),
        (_, "true") => true.into(),
        (_, "false") => false.into(),
        _ => match value.parse::<u64>() {
            Ok(number) => number.into(),
            Err(_) => value.into(),
        },
    }
}

#[test]
fn flags_environment_and_file_configure_the_same_member() {
    let Some(mut cluster) = Cluster::prepare(&Spec::of(Kind::Quorate, 1)) else {
        return report_skipped_test("same_member", MISSING);
    };
    let settings = settings(&cluster);
    let dir = cluster.dir().to_owned();
    let file = |name: &str, text: String| {
        let path = dir.join(name);
        std::fs::write(&path, text).expect("the file is writable");
        vec![format!("--config-file={}", path.display())]
    };
    let flags = |dashes: &str, between: &str| -> Vec<String> {
        let words = settings.iter().flat_map(|(name, value)| {
            let word = format!("{dashes}{name}{between}{value}");
            // A boolean flag accepts its value only after `=`.
            let word = match name.as_str() {
                "pre-vote" => word.replace(' ', "="),
                _ => word,
            };
            let words = word.splitn(2, ' ').map(str::to_owned);
            words.collect::<Vec<_>>()
        });
        words.collect()
    };
    let yaml: String = settings
        .iter()
        .map(|(name, value)| format!("{name}: {}\n", in_file(name, value)))
        .collect();
    let json: serde_json::Map<String, serde_json::Value> =
        settings.iter().map(|(name, value)| (name.clone(), in_file(name, value))).collect();
    let json = serde_json::Value::Object(json).to_string();
    let ways: [(&str, Vec<String>); 6] = [
        ("one dash", flags("-", "=")),
        ("two dashes", flags("--", " ")),
        ("the environment", Vec::new()),
        ("YAML", file("member.yaml", yaml)),
        ("JSON", file("member.json", json)),
        ("ETCD_CONFIG_FILE", Vec::new()),
    ];
    let member = &mut cluster.members[0];
    let mut first = None;
    for (way, flags) in ways {
        member.flags = flags;
        member.env = match way {
            "the environment" => settings
                .iter()
                .map(|(name, value)| {
                    let name = name.replace('-', "_").to_uppercase();
                    (format!("ETCD_{name}"), value.into())
                })
                .collect(),
            "ETCD_CONFIG_FILE" => vec![(way.to_owned(), dir.join("member.json").into())],
            _ => Vec::new(),
        };
        member.start();
        let log = member.log_text();
        let configuration = log
            .lines()
            .filter_map(|line| serde_json::from_str::<serde_json::Value>(line).ok())
            .find_map(|line| Some(line.get("configuration")?.as_str()?.to_owned()))
            .unwrap_or_else(|| panic!("{way}: no configuration in\n{log}"));
        for part in ["50ms", "123456789", "5400s", "250ms"] {
            assert!(configuration.contains(part), "{part}: {configuration}");
        }
        // The member keeps its disk, so its ID must not change.
        let put = member.etcdctl().json(&["put", "k", way]);
        let same = (configuration, put["header"]["member_id"].clone());
        assert_eq!(&same, first.get_or_insert_with(|| same.clone()), "{way}");
        member.terminate();
    }
    // etcd starts from the same file.
    member.kind = Kind::Etcd;
    member.flags = vec![format!("--config-file={}", dir.join("member.yaml").display())];
    member.env = Vec::new();
    member.start();
    let versions = member.etcdctl().json(&["get", "k"]);
    assert_eq!(versions["kvs"][0]["version"], 6, "{versions}");
}

/// Runs `quorate` in an empty directory.
fn run(words: &[&str], env: &[(&str, &str)], dir: &Path) -> Output {
    let mut command = Command::new(quorate());
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("ETCD_") {
            command.env_remove(name);
        }
    }
    command
        .args(words)
        .envs(env.iter().copied())
        .env("TMPDIR", dir)
        .current_dir(dir)
        .output()
        .expect("the process runs")
}

#[test]
fn invalid_configuration_exits_with_code_2_and_touches_no_disk() {
    let files = tempfile::tempdir().expect("the directory can be created");
    let file = |name: &str, text: &str| {
        let path = files.path().join(name);
        std::fs::write(&path, text).expect("the file is writable");
        format!("--config-file={}", path.display())
    };
    let bad_value = file("value.yaml", "max-wals: many\n");
    let no_mapping = file("list.yaml", "- a\n- b\n");
    let no_yaml = file("broken.json", "{\"name\": ");
    let missing = format!("--config-file={}", files.path().join("none").display());
    type Case<'a> = (&'a [&'a str], &'a [(&'a str, &'a str)], &'a [&'a str]);
    let cases: &[Case<'_>] = &[
        // Unknown flags and arguments.
        (&["--no-such-flag=1"], &[], &["-no-such-flag", "help flags"]),
        (&["member"], &[], &["\"member\"", "begin with -"]),
        (&["--name"], &[], &["flag needs an argument: -name"]),
        // Invalid values.
        (&["--max-wals=many"], &[], &["--max-wals", "\"many\"", "expected a whole number"]),
        (&["--max-wals=-1"], &[], &["--max-wals", "\"-1\"", "expected 0 or more"]),
        (
            &["-warning-apply-duration", "5"],
            &[],
            &["--warning-apply-duration", "\"5\"", "such as 100ms"],
        ),
        (&["--pre-vote=maybe"], &[], &["--pre-vote", "\"maybe\"", "expected true or false"]),
        (&["--metrics=all"], &[], &["--metrics", "\"all\"", "expected basic or extensive"]),
        (
            &["--initial-cluster-state=old"],
            &[],
            &["--initial-cluster-state", "\"old\"", "expected new or existing"],
        ),
        (
            &["--listen-peer-urls=http://host:1"],
            &[],
            &["--listen-peer-urls", "http://host:1", "expected IP"],
        ),
        (
            &["--auto-compaction-retention=1d"],
            &[],
            &["--auto-compaction-retention", "\"1d\"", "30m"],
        ),
        (&["--feature-gates=NoSuchGate=true"], &[], &["--feature-gates", "NoSuchGate"]),
        (
            &["--log-outputs=made.log,none/at.log"],
            &[],
            &["--log-outputs", "\"none/at.log\"", "create it first"],
        ),
        (
            &["--auth-token=jwt"],
            &[],
            &["--auth-token", "invalid auth options", "sign-method=RS256"],
        ),
        // With URLs of the scheme http, certificates are ignored, as by etcd.
        (
            &[
                "--cert-file=a.pem",
                "--listen-client-urls=https://127.0.0.1:1",
                "--advertise-client-urls=https://127.0.0.1:1",
            ],
            &[],
            &["--key-file", "a.pem", "must both be present"],
        ),
        // Values that contradict each other. The log file is not created before the configuration
        // is validated.
        (
            &["--log-outputs=made.log", "--election-timeout=100"],
            &[],
            &["--election-timeout[100ms]", "--heartbeat-interval[100ms]", "5 times"],
        ),
        (
            &["--listen-client-urls=http://127.0.0.1:1"],
            &[],
            &["--advertise-client-urls is required", "--listen-client-urls"],
        ),
        (
            &["--listen-client-http-urls=http://localhost:2379"],
            &[],
            &[
                "--listen-client-urls and --listen-client-http-urls",
                "http://localhost:2379",
                "use different ports",
            ],
        ),
        (
            &["--feature-gates=LeaseCheckpointPersist=true"],
            &[],
            &["LeaseCheckpointPersist requires enabling feature gate LeaseCheckpoint"],
        ),
        (
            &["--auto-compaction-mode=revision", "--auto-compaction-retention=-1"],
            &[],
            &["--auto-compaction-retention", "\"-1\"", "of revisions"],
        ),
        (&["--enable-log-rotation"], &[], &["--log-outputs requires a single file path"]),
        (
            &["--enable-log-rotation", "--log-outputs=made/a.log", "--log-rotation-config-json={"],
            &[],
            &["--log-rotation-config-json", "improperly formatted"],
        ),
        // The environment.
        (
            &[],
            &[("ETCD_MAX_WALS", "many")],
            &["ETCD_MAX_WALS", "--max-wals", "\"many\"", "whole number"],
        ),
        (&[], &[("ETCD_MEMORY_MLOCK", "maybe")], &["ETCD_MEMORY_MLOCK", "expected true or false"]),
        // Files.
        (&[&bad_value], &[], &["value.yaml", "--max-wals", "\"many\""]),
        (&[&no_mapping], &[], &["list.yaml", "mapping"]),
        (&[&no_yaml], &[], &["broken.json", "mapping"]),
        (&[&missing], &[], &["none", "cannot be read"]),
        // Subcommands.
        (&["grpc-proxy", "start"], &[], &["`etcd grpc-proxy start` with etcd's own program"]),
        (&["gateway", "start"], &[], &["`etcd gateway start` with etcd's own program"]),
        (&["local", "--no-such-flag"], &[], &["--no-such-flag", "--help"]),
        (&["local", "--members=none"], &[], &["'none' for '--members <N>'", "from 1 to"]),
        (&["bench", "put", "--no-such-flag"], &[], &["--no-such-flag", "--help"]),
        (&["bench", "putt"], &[], &["'putt'", "'put'"]),
    ];
    for (words, env, expected) in cases {
        let dir = tempfile::tempdir().expect("the directory can be created");
        let output = run(words, env, dir.path());
        let stderr = String::from_utf8_lossy(&output.stderr);
        let case = format!("{words:?} {env:?}: {stderr}");
        assert_eq!(output.status.code(), Some(2), "{case}");
        for part in *expected {
            assert!(stderr.contains(part), "{part:?} is not in {case}");
        }
        let left = std::fs::read_dir(dir.path()).expect("the directory exists").count();
        assert_eq!(left, 0, "{case}");
    }
}

#[test]
fn a_benchmark_that_may_skip_no_row_fails_without_its_tools() {
    let dir = tempfile::tempdir().expect("the directory can be created");
    std::fs::write(dir.path().join("etcd"), "").expect("the directory is writable");
    let mut command = testkit::bench_etcd("compare");
    command.args(["--no-skip", "--dir=data"]).env("QUORATE_TOOLS", ".").current_dir(dir.path());
    let output = command.output().expect("the benchmark starts");
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{stderr}");
    assert!(stderr.contains("cannot measure ") && stderr.contains("`make tools`"), "{stderr}");
    assert!(!dir.path().join("data").exists());
}

#[test]
fn the_directory_of_a_v2_proxy_does_not_become_an_empty_member() {
    let Some(mut cluster) = Cluster::prepare(&Spec::of(Kind::Quorate, 1)) else {
        return report_skipped_test("v2_proxy", MISSING);
    };
    let dir = cluster.dir().join("former");
    std::fs::create_dir_all(dir.join("proxy")).expect("the directory can be created");
    let flags = &mut cluster.members[0].flags;
    flags.push(format!("--data-dir={}", dir.display()));
    let words: Vec<&str> = flags.iter().map(String::as_str).collect();
    let output = run(&words, &[("ETCD_PROXY", "on")], &dir);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{stderr}");
    assert!(stderr.contains("belongs to a v2 proxy"), "{stderr}");
    assert!(!dir.join("member").exists());
}

#[test]
fn unknown_variables_are_logged_to_a_file() {
    let Some(mut cluster) = Cluster::prepare(&Spec::of(Kind::Quorate, 1)) else {
        return report_skipped_test("log_file", MISSING);
    };
    let path = cluster.dir().join("own.log");
    let member = &mut cluster.members[0];
    let outputs = format!("--log-outputs=stderr,{}", path.display());
    member.flags.push(outputs);
    member.env.push(("ETCD_NO_SUCH_FLAG".to_owned(), "1".into()));
    member.start();
    let log = std::fs::read_to_string(&path).expect("the file exists");
    let text = "unrecognized environment variable ETCD_NO_SUCH_FLAG";
    assert!(log.contains(text), "{log}");
}

/// A member with failpoints can be crashed by everyone who reaches their port.
#[test]
fn the_program_has_no_failpoints() {
    let contains = |text: &str| {
        let grep = Command::new("grep")
            .args(["--quiet", "--text", "--fixed-strings", text])
            .arg(quorate())
            .status();
        grep.expect("grep is installed").success()
    };
    assert!(contains("initial-cluster-state"), "the search works");
    for text in ["GOFAIL_HTTP", "compactBeforeSetFinishedCompact"] {
        assert!(!contains(text), "{text}");
    }
}
