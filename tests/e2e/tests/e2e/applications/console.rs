//! The page of `quorate console` in headless Chromium; `tests/tools/browser/console.js` has the checks.

use std::process::Command;

use testkit::{Cluster, Kind, Spec, report_skipped_test, tool};

use super::source;
use crate::usage::{Console, fill};

#[test]
fn the_page_follows_a_kill_and_keeps_keys_as_text() {
    let tools = tool("chromium").zip(tool("browser"));
    let Some(((chromium, browser), cluster)) =
        tools.zip(Cluster::start(&Spec::of(Kind::Quorate, 3)))
    else {
        let reason = "Chromium is missing; run `cargo xtask tools chromium browser`";
        return report_skipped_test("console", reason);
    };
    // The only endpoint of the console is that of the member that is killed.
    let leader = &cluster.members[cluster.leader()];
    fill(&leader.endpoint());
    let console = Console::start(&["--endpoints", &leader.endpoint()]);
    let output = Command::new("node")
        .arg(source("browser/console.js"))
        .arg(chromium)
        .arg(&console.address)
        .arg(leader.pid().expect("it runs").to_string())
        .env("NODE_PATH", browser.join("node_modules"))
        .output()
        .expect("Node is installed");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{errors}");
    eprint!("{errors}");
}
