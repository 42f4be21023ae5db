//! etcd and Quorate with the same flags, variables or file: both start or both refuse, and clients
//! observe the same.
//!
//! The tests run a seeded sample. `QUORATE_CONFIGURATION=all` runs every case, and any other value
//! the cases whose names contain it. `testdata/configuration/differences.txt` lists the intended
//! differences.

mod cases;
mod observe;

use std::path::Path;
use std::process::Command;

use platform::{Rng as _, SeededRng};
use testkit::{Kind, quorate, report_skipped_test};
use testplatform::seeds;

use crate::documented;
use cases::Case;
use observe::Machine;

/// Cases for each seed, in addition to those that always run.
const SAMPLE: usize = 10;

#[test]
fn zero_empty_negative_and_huge_values_have_the_effect_of_etcd() {
    compare("zero_empty_negative_and_huge_values_have_the_effect_of_etcd", cases::values);
}

#[test]
fn files_and_command_lines_are_read_as_by_etcd() {
    compare("files_and_command_lines_are_read_as_by_etcd", cases::written);
}

fn compare(test: &str, cases: fn() -> Vec<Case>) {
    let Some(etcd) = Kind::Etcd.program() else {
        return report_skipped_test(test, "etcd is missing; run `make tools`");
    };
    if !isolate(test) {
        return;
    }
    let machine = Machine::new();
    let intended = testdata("differences.txt");
    let intended: Vec<(&str, &str)> = intended
        .lines()
        .filter(|line| !line.starts_with('#'))
        .filter_map(|line| line.split_once(" => "))
        .collect();
    let mut failures = Vec::new();
    for case in select(cases()) {
        let theirs = machine.observe(&etcd, &case);
        let ours = machine.observe(&quorate(), &case);
        let found = theirs.difference(&ours);
        let mut listed = intended.iter();
        let listed = listed.find(|(name, _)| documented::matches(&case.name, name));
        let expected = listed.map_or("none", |(_, difference)| difference);
        eprintln!("{} => {found} ({})", case.name, ours.start());
        let must_serve = case.name.starts_with("installer: ");
        if !documented::matches(&found, expected) || (must_serve && ours.start() != "serves") {
            let failure = format!(
                "{} => {found}\n  expected: {expected}\n  etcd: {}\n  Quorate: {}",
                case.name, theirs.last_line, ours.last_line
            );
            eprintln!("FAILED {failure}");
            failures.push(failure);
        }
    }
    assert!(
        failures.is_empty(),
        "to repeat a case, set QUORATE_CONFIGURATION to its name:\n{}",
        failures.join("\n")
    );
}

fn select(mut cases: Vec<Case>) -> Vec<Case> {
    match std::env::var("QUORATE_CONFIGURATION").as_deref() {
        Ok("all") => {}
        Ok(part) => cases.retain(|case| case.name.contains(part)),
        Err(_) => {
            for seed in seeds(0..1) {
                let mut rng = SeededRng::new(seed);
                for _ in 0..SAMPLE {
                    let index = rng.below(cases.len() as u64) as usize;
                    cases[index].is_selected = true;
                }
            }
            cases.retain(|case| case.is_selected);
        }
    }
    cases
}

/// Runs the test again in namespaces of its own, and returns true only there. They have no network
/// but loopback, an empty `/run` and no name server, so no value can reach anything outside, and
/// both programs can use their default ports.
fn isolate(test: &str) -> bool {
    const INSIDE: &str = "QUORATE_CONFIGURATION_ISOLATED";
    const PREPARE: &str = "ip link set lo up && ip route add default dev lo src 127.0.0.9 \
        && resolver=$(mktemp) && echo nameserver 127.0.0.1 >$resolver \
        && mount --bind $resolver /etc/resolv.conf && rm $resolver \
        && mount -t tmpfs none /run && exec \"$@\"";
    if std::env::var_os(INSIDE).is_some() {
        return true;
    }
    let isolated = || {
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--net", "--mount"]);
        command.args(["sh", "-c", PREPARE, "sh"]).env(INSIDE, "1");
        command
    };
    let works = isolated().arg("true").output();
    if !works.is_ok_and(|output| output.status.success()) {
        let reason = "`unshare` and `ip` cannot create a network namespace here; run as root";
        report_skipped_test(test, reason);
        return false;
    }
    let output = isolated()
        .arg(std::env::current_exe().expect("the path of the test program is known"))
        .args(["--exact", &format!("configuration::{test}")])
        .output()
        .expect("unshare starts");
    let text = String::from_utf8_lossy(&output.stdout);
    eprintln!("{text}{}", String::from_utf8_lossy(&output.stderr));
    assert!(text.contains("1 passed"), "the test has failed in its namespace");
    false
}

fn testdata(name: &str) -> String {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/configuration");
    std::fs::read_to_string(folder.join(name)).expect(name)
}
