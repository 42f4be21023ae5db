//! The page of `quorate console` in headless Chromium; `tests/tools/browser` has the checks.

use std::env;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};

use testkit::{Cluster, Kind, Spec, built, report_skipped_test, tool};

use super::source;
use crate::usage::{Console, fill};

#[test]
fn the_page_shows_the_past_on_a_phone() {
    check(Kind::Quorate, 1, "keys", 400);
}

#[test]
fn the_page_shows_the_past_on_a_desktop() {
    check(Kind::Quorate, 1, "keys", 1280);
}

#[test]
fn the_page_shows_the_past_of_etcd() {
    check(Kind::Etcd, 1, "keys", 1280);
}

#[test]
fn the_page_follows_outages_on_a_phone() {
    check(Kind::Quorate, 3, "overview", 400);
}

#[test]
fn the_page_follows_outages_on_a_desktop() {
    check(Kind::Quorate, 3, "overview", 1280);
}

/// Runs the checks of one file in a window of this width.
fn check(kind: Kind, members: usize, suite: &str, width: u32) {
    let tools = tool("chromium").zip(tool("browser"));
    let Some(((chromium, browser), mut cluster)) =
        tools.zip(Cluster::start(&Spec::of(kind, members)))
    else {
        let reason = "Chromium or etcd is missing; run `cargo xtask tools chromium browser etcd`";
        return report_skipped_test("console", reason);
    };
    // The only endpoint of the console is that of the first leader.
    let endpoint = cluster.members[cluster.leader()].endpoint();
    fill(&endpoint);
    let console = Console::start(&["--endpoints", &endpoint]);
    // The checks run the commands that the page shows.
    let programs = built("quorate-backup").parent().map(Path::to_owned).into_iter();
    let path = env::var_os("PATH").unwrap_or_default();
    let path = env::join_paths(programs.chain(env::split_paths(&path))).expect("a valid PATH");
    let mut script = Command::new("node")
        .arg(source("browser/console.js"))
        .arg(chromium)
        .args([&console.address, &format!("http://{endpoint}"), suite, &width.to_string()])
        .env("NODE_PATH", browser.join("node_modules"))
        .env("PATH", path)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("Node is installed");
    let mut replies = script.stdin.take().expect("a pipe");
    for order in BufReader::new(script.stdout.take().expect("a pipe")).lines() {
        let reply = execute(&mut cluster, &order.expect("text"));
        writeln!(replies, "{reply}").expect("the script waits");
    }
    assert!(script.wait().expect("it ends").success(), "a check has failed; see its output");
}

/// Returns the names of the members that the order has concerned.
fn execute(cluster: &mut Cluster, order: &str) -> String {
    let all = 0..cluster.members.len();
    let chosen: Vec<usize> = match order {
        "kill leader" | "pause leader" => vec![cluster.leader()],
        "kill two" => vec![0, 1],
        "kill all" | "continue all" => {
            all.filter(|index| cluster.members[*index].is_running()).collect()
        }
        "start all" => all.filter(|index| !cluster.members[*index].is_running()).collect(),
        _ => panic!("unknown order {order:?}"),
    };
    for index in &chosen {
        let member = &mut cluster.members[*index];
        match order.split(' ').next() {
            Some("kill") => member.kill(),
            Some("pause") => member.pause(),
            Some("continue") => member.resume(),
            _ => member.spawn(),
        }
    }
    let names: Vec<&str> = chosen.iter().map(|index| &*cluster.members[*index].name).collect();
    names.join(" ")
}
