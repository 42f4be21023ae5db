//! The suites of programs and libraries that use etcd.

use std::process::Command;

use crate::sandbox::{Layout, tool};
use crate::suite::{self, Suite};

/// Cilium's tests expect a member on this port, and skip themselves without the variable.
const CILIUM_SETUP: &str = r#"
url=http://127.0.0.1:4002
etcd --data-dir "$TMPDIR/member" --listen-client-urls $url --advertise-client-urls $url 2> "$TMPDIR/member.log" &
etcdctl --endpoints $url --dial-timeout 1m --command-timeout 1m get ready || { cat "$TMPDIR/member.log" >&2; exit 1; }
export INTEGRATION_TESTS=1
"#;

/// The Python clients expect three members with these names, and HKube expects port 4001. Some tests
/// stop members that they find with `pgrep`, so `/proc` must show only the processes of the sandbox.
const CLIENTS_SETUP: &str = r#"
host=http://127.0.0.1
start() {
    etcd --name "pifpaf$1" --data-dir "$TMPDIR/$1" --listen-client-urls "$2" --advertise-client-urls "$2" \
        --listen-peer-urls "$host:238$1" --initial-advertise-peer-urls "$host:238$1" \
        --initial-cluster "pifpaf0=$host:2380,pifpaf1=$host:2381,pifpaf2=$host:2382" 2> "$TMPDIR/$1.log" &
}
start 0 $host:2379,$host:4001
start 1 $host:2391
start 2 $host:2392
etcdctl --dial-timeout 1m --command-timeout 1m get ready || { cat "$TMPDIR/0.log" >&2; exit 1; }
set -- unshare --mount-proc "$@"
"#;

#[test]
fn cilium() {
    let package = |name, program| Suite {
        name,
        program,
        layout: of_cilium,
        at_once_per_core: 1,
        long: &[],
        alone: &[],
    };
    suite::run(&[
        package("cilium-kvstore", "cilium-kvstore-test"),
        package("cilium-store", "cilium-store-test"),
        package("cilium-allocator", "cilium-allocator-test"),
    ]);
}

/// Its tests start `etcd` from `PATH`.
#[test]
fn vitess() {
    suite::run(&[Suite {
        name: "vitess",
        program: "vitess-test",
        layout: || Ok(in_empty_directory("")),
        at_once_per_core: 1,
        long: &[],
        alone: &[],
    }]);
}

/// Each library is one function of `tests/tools/client-suites/run.py`.
#[test]
fn clients() {
    suite::run(&[Suite {
        name: "clients",
        program: "client-suites",
        layout: with_libraries,
        at_once_per_core: 1,
        long: &[],
        alone: &[],
    }]);
}

fn of_cilium() -> Result<Layout, String> {
    let module = conformance::module_of("cilium", "github.com/cilium/cilium")
        .ok_or("go does not find the module of Cilium")?;
    let links = vec![("suite/testdata".into(), module.join("pkg/kvstore/testdata"))];
    Ok(Layout { links, ..in_empty_directory(CILIUM_SETUP) })
}

fn with_libraries() -> Result<Layout, String> {
    if Command::new("pgrep").arg("--version").output().is_err() {
        return Err("pgrep is not installed: apt-get install procps".into());
    }
    let links = vec![
        ("suite/python".into(), tool("python-suites")?),
        ("suite/node".into(), tool("node-suites")?),
    ];
    Ok(Layout { links, ..in_empty_directory(CLIENTS_SETUP) })
}

fn in_empty_directory(setup: &'static str) -> Layout {
    Layout { directory: "suite".into(), links: Vec::new(), setup, timeout: "6m" }
}
