//! The flags of all supported versions of etcd, and the effects of those that no other module tests.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use api::health::health_check_response::ServingStatus;
use api::health::{HealthCheckRequest, HealthCheckResponse};
use client::Connection;
use testkit::{Cluster, Kind, Spec, eventually, quorate, report_skipped_test, tool};

use crate::load::runtime;

const MISSING: &str = "a version of etcd or etcdctl is missing; run `make tools`";

const TIMEOUT: Duration = Duration::from_secs(30);

/// The flags in the help of a program, each with the line after it.
fn help(program: &Path) -> Vec<(String, String)> {
    let output = Command::new(program).arg0("etcd").arg("--help").output();
    let text = String::from_utf8(output.expect("the program starts").stdout).expect("text");
    let flags = text.lines().zip(text.lines().skip(1)).filter_map(|(line, next)| {
        let name = line.strip_prefix("  --")?.split(' ').next()?;
        Some((name.to_owned(), next.trim().to_owned()))
    });
    let flags: Vec<_> = flags.collect();
    assert!(flags.len() > 80, "{text}");
    flags
}

/// The standard error of a start that fails, at the latest because its data directory is a file.
fn refusal(program: &Path, flags: &[String]) -> String {
    let dir = tempfile::tempdir().expect("a directory");
    fs::write(dir.path().join("file"), "").expect("a new file");
    let mut command = Command::new(program);
    command.env_clear().current_dir(dir.path()).args([
        "--data-dir=file",
        "--listen-peer-urls=unix://peer:1",
        "--listen-client-urls=unix://client:1",
        "--advertise-client-urls=unix://client:1",
    ]);
    let output = command.args(flags).output().expect("the program starts");
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[test]
fn every_flag_in_the_help_of_etcd_3_5_to_3_7_is_known() {
    let mut names = BTreeSet::new();
    for version in ["etcd-3.5.35", "etcd-last-release", "etcd"] {
        let Some(etcd) = tool(version) else {
            return report_skipped_test("flags_of_all_versions", MISSING);
        };
        names.extend(help(&etcd).into_iter().map(|(name, _)| name));
    }
    for name in names {
        let mut command = Command::new(quorate());
        let output = command.args([&format!("--{name}=1"), "--help"]).output();
        let errors = output.expect("the program starts").stderr;
        let errors = String::from_utf8_lossy(&errors);
        assert!(!errors.contains("not defined"), "{errors}");
    }
}

/// etcd logs each variable that belongs to none of its flags, and then exits for the invalid values.
#[test]
fn each_etcd_lacks_exactly_the_flags_that_the_table_states() {
    let variable = |name: &str| format!("ETCD_{}", name.to_uppercase().replace('-', "_"));
    // With these two, etcd would not read the other variables.
    let names = member_flags::names(|flag| !["config-file", "version"].contains(&flag.name));
    for (version, minor) in [("etcd-3.5.35", 5), ("etcd-last-release", 6), ("etcd", 7)] {
        let Some(etcd) = tool(version) else {
            return report_skipped_test("versions_of_flags", MISSING);
        };
        let variables = names.iter().map(|name| (variable(name), "invalid"));
        let output = Command::new(etcd).env_clear().envs(variables).output();
        let log = String::from_utf8(output.expect("etcd starts").stderr).expect("text");
        let unknown: String = log.lines().filter(|line| line.contains("unrecognized")).collect();
        assert_eq!(
            member_flags::names(|flag| unknown.contains(&format!("\"{}=", variable(flag.name)))),
            member_flags::names(|flag| !flag.etcd.includes(minor)),
            "{version}"
        );
    }
}

#[test]
fn a_duration_is_accepted_exactly_if_etcd_accepts_it() {
    let Some(etcd) = tool("etcd") else {
        return report_skipped_test("durations", MISSING);
    };
    let texts = "0,+0,00,5,,1.5h30m,.5s,5.s,.s,1.2.3s,1h1h,1s1m,1µs,1μs,1d,1H,1 s,-1s,--1s,1s-1s,\
        9223372036854775807ns,9223372036854775808ns,-9223372036854775808ns,2562047h47m17s";
    for text in texts.split(',') {
        let accepts = |program: &Path| {
            let flag = format!("--backend-batch-interval={text}");
            let output = Command::new(program).args([&flag, "--version"]).output();
            output.expect("the program starts").status.success()
        };
        assert_eq!(accepts(&quorate()), accepts(&etcd), "{text:?}");
    }
}

/// The conflict also shows that both programs have the same successor for each former name.
#[test]
fn a_former_name_conflicts_with_its_successor_as_in_etcd_3_6() {
    let Some(etcd) = tool("etcd-last-release") else {
        return report_skipped_test("former_names", MISSING);
    };
    let ours = help(&quorate());
    let mut former = help(&etcd);
    former.retain(|(name, _)| name.starts_with("experimental-"));
    assert!(former.len() > 20, "{former:?}");
    for (name, _) in former {
        let (_, meaning) = ours.iter().find(|flag| flag.0 == name).expect(&name);
        let last = meaning.trim_end_matches('.').rsplit(' ').next();
        let successor = match last.expect("a word") {
            flag if flag.starts_with("--") => flag.to_owned(),
            gate => format!("--feature-gates={gate}"),
        };
        let ends = ["-time", "-interval", "-duration"];
        let value = if ends.iter().any(|end| name.ends_with(end)) { "1s" } else { "0" };
        let flags = [format!("--{name}={value}"), format!("{successor}={value}")];
        for program in [&etcd, &quorate()] {
            let errors = refusal(program, &flags);
            let texts = ["at the same time", "flags are set"];
            assert!(
                texts.iter().any(|text| errors.contains(text)),
                "{program:?} {flags:?}: {errors}"
            );
        }
    }
}

#[test]
fn a_full_log_becomes_a_backup_with_the_name_that_etcd_gives_it() {
    // The name of the backup with zeros for its digits.
    let backup_of = |kind| {
        let mut cluster = Cluster::prepare(&Spec::of(kind, 1))?;
        let dir = cluster.dir().join("logs");
        fs::create_dir(&dir).expect("a new directory");
        fs::write(dir.join("a.b.log"), vec![b'\n'; 1 << 20]).expect("a new file");
        fs::write(dir.join("a.b-2001-01-01T00-00-00.000.log"), "old").expect("a new file");
        let member = &mut cluster.members[0];
        member.flags.extend([
            format!("--log-outputs=stderr,{}/a.b.log", dir.display()),
            "--enable-log-rotation".to_owned(),
            r#"--log-rotation-config-json={"maxsize":1,"maxage":14,"compress":true}"#.to_owned(),
        ]);
        member.start();
        let backup = eventually("the compression of the backup", TIMEOUT, || {
            let files = fs::read_dir(&dir).expect("it exists").flatten();
            let names = files.map(|file| file.file_name().to_string_lossy().into_owned());
            let names: Vec<String> = names.filter(|name| name != "a.b.log").collect();
            match &names[..] {
                [only] if only.ends_with(".gz") => Ok(only.clone()),
                _ => Err(format!("{names:?}")),
            }
        });
        let file = fs::File::open(dir.join(&backup)).expect("it exists");
        let text = std::io::read_to_string(flate2::read::GzDecoder::new(file));
        assert_eq!(text.expect("gzip").len(), 1 << 20, "{kind:?}");
        let log = fs::read_to_string(dir.join("a.b.log")).expect("a new log");
        assert!(log.contains("starting an etcd server"), "{kind:?}: {log}");
        Some(backup.replace(|char: char| char.is_ascii_digit(), "0"))
    };
    let (Some(etcd), Some(quorate)) = (backup_of(Kind::Etcd), backup_of(Kind::Quorate)) else {
        return report_skipped_test("log_rotation", MISSING);
    };
    assert_eq!(quorate, etcd);
}

#[test]
fn the_database_stays_locked_in_memory_while_it_grows_and_is_replaced() {
    let spec = Spec::of(Kind::Quorate, 1).flag("--memory-mlock");
    let Some(cluster) = Cluster::start(&spec) else {
        return report_skipped_test("memory_mlock", MISSING);
    };
    let member = &cluster.members[0];
    let expect_locked = || {
        eventually("the lock of the whole database", TIMEOUT, || {
            let status = member.etcdctl().json(&["endpoint", "status"]);
            let size = status[0]["Status"]["dbSize"].as_u64().expect("a size");
            let path = format!("/proc/{}/status", member.pid().expect("it runs"));
            let status = fs::read_to_string(path).expect("it runs");
            let line = status.lines().find(|line| line.starts_with("VmLck:"));
            let kib = line.and_then(|line| line.split_whitespace().nth(1)?.parse::<u64>().ok());
            let locked = kib.expect("a number") << 10;
            if size > 100_000 && locked >= size {
                Ok(())
            } else {
                Err(format!("{locked} of {size} bytes"))
            }
        });
    };
    member.etcdctl().ok(&["put", "k", &"v".repeat(100_000)]);
    expect_locked();
    member.etcdctl().ok(&["defrag"]);
    expect_locked();
}

#[test]
fn the_health_service_reports_a_defragmentation_with_its_feature_gate() {
    let spec = Spec::of(Kind::Quorate, 1).flag("--experimental-stop-grpc-service-on-defrag");
    let Some(cluster) = Cluster::start(&spec) else {
        return report_skipped_test("health_on_defrag", MISSING);
    };
    let endpoint = cluster.members[0].endpoint();
    let (seen, statuses) = std::sync::mpsc::channel();
    runtime().spawn(async move {
        let mut connection = Connection::open(&endpoint).await?;
        let mut watch = connection.exchange("/grpc.health.v1.Health/Watch").await?;
        watch.send_last(&HealthCheckRequest::default())?;
        while let Some(response) = watch.next::<HealthCheckResponse>().await? {
            let _ = seen.send(response.status());
        }
        Ok::<(), client::Error>(())
    });
    assert_eq!(statuses.recv_timeout(TIMEOUT), Ok(ServingStatus::Serving));
    // A very short defragmentation may end before the stream has seen it.
    let during = eventually("a change of the status", TIMEOUT, || {
        cluster.etcdctl().ok(&["defrag"]);
        statuses.try_recv().map_err(|error| error.to_string())
    });
    assert_eq!(during, ServingStatus::NotServing);
    assert_eq!(statuses.recv_timeout(TIMEOUT), Ok(ServingStatus::Serving));
}
