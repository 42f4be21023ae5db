//! Real applications and client libraries on three members.
//!
//! Only `make more SUITES=applications` runs these tests and installs their tools. The programs
//! with the calls and the assertions are in `tests/tools`. All tests but that of the console
//! pass with etcd as `QUORATE_BIN`.

mod clients;
mod console;
mod h2spec;
mod patroni;
mod proxies;
mod rabbitmq;

use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use tempfile::NamedTempFile;
use testkit::pki::{Authority, Files, Request};
use testkit::process::Log;
use testkit::{Cluster, Etcdctl, Kind, Spec, eventually, report_skipped_test, tool};

use crate::tls::secure;

/// Timeout of a program or of a step of a failover, on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(180);

/// The user of a store with auth; `like_apisix.py` has the same values.
const USER: &str = "application";
const PASSWORD: &str = "secret";

#[test]
fn etcd3gw_uses_keys_leases_locks_and_watches() {
    run_on_all_members(script("use_etcd3gw.py"));
}

#[test]
fn tooz_coordinates_with_locks_and_groups() {
    run_on_all_members(script("use_tooz.py"));
}

#[test]
fn a_websocket_watch_serves_vitastors_monitor() {
    run_on_all_members(script("like_vitastor.py"));
}

#[test]
fn jetcd_contends_for_a_lock_and_in_an_election() {
    run_with_and_without_tls(installed("jetcd").map(|jetcd| {
        let mut java = Command::new("java");
        // The optimising compiler only costs time in such a short run.
        java.args(["-XX:TieredStopAtLevel=1", "--class-path"])
            .arg(jetcd.join("jars/*"))
            .arg(source("jetcd/Contention.java"));
        java
    }));
}

#[test]
fn the_rust_client_contends_for_a_lock_and_in_an_election() {
    run_with_and_without_tls(installed("etcd-client").map(Command::new));
}

#[test]
fn apisix_initializes_changes_and_watches_its_configuration() {
    apisix("plain", Store::plain(&[]));
}

#[test]
fn apisix_works_with_tls_and_a_password() {
    apisix("with_auth", Store::secure("/apisix", ""));
}

#[test]
fn apisix_detects_a_disabled_gateway() {
    let store = Store::plain(&["--enable-grpc-gateway=false"]);
    apisix("without_gateway", store);
}

#[test]
fn apisix_detects_a_certificate_with_a_common_name() {
    apisix("with_common_name", Store::secure("/apisix", USER));
}

#[test]
fn etcd_3_4_can_move_only_from_a_snapshot() {
    if let Some(home) = installed("etcd-3.4.16") {
        crate::migrate_check::expect_too_old(&home.join("bin/etcd"));
    }
}

fn run_on_all_members(command: Option<Command>) {
    if let Some(mut command) = command
        && let Some(store) = Store::plain(&[])
    {
        run(command.args(store.urls()));
    }
}

/// Runs a program with the URLs of all members as its last arguments.
fn run_with_and_without_tls(command: Option<Command>) {
    let Some(command) = command else { return };
    for store in Store::with_and_without_tls() {
        let mut client = store.client(command.get_program());
        let variables = command.get_envs();
        client.envs(variables.filter_map(|(name, value)| Some((name, value?))));
        run(client.args(command.get_args()).args(store.urls()));
    }
}

fn apisix(scenario: &str, store: Option<Store>) {
    let (Some(store), Some(mut command)) = (store, script("like_apisix.py")) else {
        return;
    };
    command.args([scenario, &store.cluster.members[0].client_url]);
    if let Some((authority, client)) = &store.tls {
        command.args([authority.cert(), client.cert(), client.key()]);
    }
    run(&mut command);
}

/// Three members with a leader.
struct Store {
    cluster: Cluster,
    /// The authority of the members, and the certificate of the application.
    tls: Option<(Authority, Files)>,
}

impl Store {
    fn plain(flags: &[&str]) -> Option<Self> {
        let mut store = Self::prepare(flags)?;
        store.cluster.start_all();
        store.leader();
        Some(store)
    }

    /// A plain store, and then one with TLS on the client port, without client certificates.
    fn with_and_without_tls() -> impl Iterator<Item = Self> {
        let with_tls = || {
            let mut store = Self::prepare(&[])?;
            let authority = Authority::new(store.cluster.dir(), "ca");
            let files = authority.issue(&Request::default());
            let flags =
                [format!("--cert-file={}", files.cert()), format!("--key-file={}", files.key())];
            secure(&mut store.cluster, true, &flags);
            store.tls = Some((authority, files));
            store.cluster.start_all();
            store.leader();
            Some(store)
        };
        let plain = Self::plain(&[]).into_iter();
        plain.chain(std::iter::once_with(with_tls).flatten())
    }

    /// With mutual TLS on both ports, and auth: [`USER`] may use the keys with `prefix`. The gateway
    /// accepts the application's certificate only if its `common_name` is empty.
    fn secure(prefix: &str, common_name: &str) -> Option<Self> {
        let mut store = Self::prepare(&["--bcrypt-cost=4"])?;
        let authority = Authority::new(store.cluster.dir(), "ca");
        let issue = |file, common_name| {
            authority.issue(&Request { file, common_name, ..Request::default() })
        };
        let member = issue("member", "member");
        let client = issue("client", common_name);
        secure(&mut store.cluster, false, &authority.mutual_tls_flags(&member));
        store.tls = Some((authority, client));
        store.cluster.start_all();
        let etcdctl = store.etcdctl(store.leader());
        for command in [
            "user add root:root",
            "user grant-role root root",
            &format!("user add {USER}:{PASSWORD}"),
            &format!("role add {USER}"),
            &format!("role grant-permission {USER} --prefix readwrite {prefix}"),
            &format!("user grant-role {USER} {USER}"),
            "auth enable",
        ] {
            etcdctl.ok(&command.split(' ').collect::<Vec<_>>());
        }
        // A linearizable read returns when the member has applied all of this.
        for index in 0..3 {
            store.etcdctl(index).ok(&["get", "any"]);
        }
        Some(store)
    }

    fn prepare(flags: &[&str]) -> Option<Self> {
        installed("etcdctl")?;
        let spec = Spec::of(Kind::Quorate, 3);
        let cluster = Cluster::prepare(&flags.iter().fold(spec, |spec, flag| spec.flag(flag)))?;
        Some(Self { cluster, tls: None })
    }

    fn urls(&self) -> Vec<&str> {
        let members = self.cluster.members.iter();
        members.map(|member| member.client_url.as_str()).collect()
    }

    /// A command for a program of `tests/tools`, which finds the authority in `CA_FILE`.
    fn client(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new(program);
        command.env("no_proxy", "127.0.0.1").env_remove("CA_FILE");
        command.env_remove("PYTHONOPTIMIZE");
        command.envs(self.tls.iter().map(|(ca, _)| ("CA_FILE", ca.cert())));
        command
    }

    /// The index of the leader.
    fn leader(&self) -> usize {
        eventually("an election", TIMEOUT, || {
            let is_leader = |&index: &usize| {
                let output = self.etcdctl(index).run(&["endpoint", "status", "-w=json"]);
                serde_json::from_slice::<serde_json::Value>(&output.stdout).is_ok_and(|json| {
                    let status = &json[0]["Status"];
                    status["leader"].is_u64() && status["leader"] == status["header"]["member_id"]
                })
            };
            (0..3).find(is_leader).ok_or("no leader".to_owned())
        })
    }

    /// etcdctl for one member, as root.
    fn etcdctl(&self, index: usize) -> Etcdctl {
        let etcdctl = self.cluster.members[index].etcdctl();
        let etcdctl = etcdctl.flag("--dial-timeout", "30s").flag("--command-timeout", "30s");
        match &self.tls {
            None => etcdctl,
            Some((authority, client)) => etcdctl
                .flag("--cacert", authority.cert())
                .flag("--cert", client.cert())
                .flag("--key", client.key())
                .flag("--user", "root:root"),
        }
    }
}

/// The path of a tool. If it is missing, the test is reported as skipped.
fn installed(name: &str) -> Option<PathBuf> {
    let path = tool(name);
    if path.is_none() {
        let reason = format!("{name} is missing; run `make more SUITES=applications`");
        report_skipped_test("applications", &reason);
    }
    path
}

fn source(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../tools").join(path)
}

fn script(name: &str) -> Option<Command> {
    let mut command = python(&[], "python")?;
    command.arg(source("applications").join(name));
    Some(command)
}

/// A program of the virtual environment, behind a `launcher` as in [`testkit::launch`].
fn python(launcher: &[String], program: &str) -> Option<Command> {
    let environment = installed("applications")?;
    let mut command = testkit::launch(launcher, &environment.join("bin").join(program));
    command
        // Otherwise Python writes compiled modules into the repository.
        .env("PYTHONPYCACHEPREFIX", environment.join("compiled"))
        .env("no_proxy", "127.0.0.1")
        .env_remove("PYTHONOPTIMIZE");
    Some(command)
}

/// A command for nginx, HAProxy or h2load.
fn http2_program(name: &str) -> Option<Command> {
    let root = installed("http2-programs")?;
    let mut files = ["usr/sbin", "usr/bin"].map(|dir| root.join(dir).join(name)).into_iter();
    let mut command = Command::new(files.find(|file| file.exists()).unwrap_or(name.into()));
    let libraries = format!("usr/lib/{}-linux-gnu", std::env::consts::ARCH);
    command.env("LD_LIBRARY_PATH", root.join(libraries));
    Some(command)
}

/// Runs a program that must succeed, and returns its output.
fn run(command: &mut Command) -> String {
    let mut process = Process::start(command);
    let status = process.child.exit_within(TIMEOUT);
    let status = status.unwrap_or_else(|| panic!("{command:?} still runs after {TIMEOUT:?}"));
    assert!(status.success(), "{command:?}: {status}");
    process.output()
}

/// A process that is killed when it is dropped. If the test fails, its output is printed.
struct Process {
    child: testkit::Process,
    log: Log,
    _file: NamedTempFile,
}

impl Process {
    fn start(command: &mut Command) -> Self {
        let file = NamedTempFile::new().expect("a temporary file can be created");
        let mut log = Log::new(file.path().to_owned());
        Self { child: testkit::Process::spawn_logged(command, &mut log), log, _file: file }
    }

    fn output(&self) -> String {
        self.log.text()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.child.kill();
        if std::thread::panicking() {
            eprintln!("--- output of process {}\n{}", self.child.id(), self.output());
        }
    }
}
