//! The control plane as processes: certificates, API server, controller manager, kubectl.

use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use testkit::process::{Log, Process};
use testkit::{Cluster, Signal, eventually, ports, tool};

/// Interval of the compactions by the API server; the default is five minutes. It is long enough
/// for a watch to continue after a failover, and short enough for several compactions in a test.
const COMPACTION: &str = "6s";

/// Whether the API server keeps ConfigMaps in memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cache {
    /// The default: lists and watches are served from a cache, which one watch of the store fills.
    Default,
    /// Each list and each watch of ConfigMaps is sent to the store.
    NoConfigMaps,
}

/// An API server and a controller manager.
#[derive(Debug)]
pub(crate) struct Control {
    /// A kubeconfig with administrator rights.
    pub kubeconfig: PathBuf,
    api: Component,
    manager: Option<Component>,
}

impl Control {
    /// Starts both on the members, and waits until the API server is ready.
    pub(crate) fn start(cluster: &Cluster, cache: Cache) -> Self {
        Self::start_with(cluster, cache, "*", |_| ())
    }

    /// The same with these controllers only. `before` runs after the start of the API server and
    /// before that of the controller manager, so that the controllers discover what it creates.
    pub(crate) fn start_with(
        cluster: &Cluster,
        cache: Cache,
        controllers: &str,
        before: impl FnOnce(&Path),
    ) -> Self {
        let dir = cluster.dir().join("control");
        let urls: Vec<&str> =
            cluster.members.iter().map(|member| member.client_url.as_str()).collect();
        let mut flags = vec![format!("--etcd-servers={}", urls.join(","))];
        if cache == Cache::NoConfigMaps {
            flags.push("--watch-cache-sizes=configmaps#0".to_owned());
        }
        let mut control = Self::start_api_server(&dir, flags);
        before(&control.kubeconfig);
        control.start_controllers(&dir, controllers);
        control
    }

    /// Starts the controller manager; `dir` is that of the API server.
    pub(crate) fn start_controllers(&mut self, dir: &Path, controllers: &str) {
        self.manager = Some(controller_manager(dir, &self.kubeconfig, controllers));
    }

    /// Starts an API server without controllers, and waits until it is ready. The flags must name
    /// the store; the files of the API server are in `dir`.
    pub(crate) fn start_api_server(dir: &Path, flags: Vec<String>) -> Self {
        let port = ports::free().to_string();
        run(Command::new(program("kubeload")).args([Path::new("pki"), dir, Path::new(&port)]));
        let kubeconfig = dir.join("admin.kubeconfig");
        let api = api_server(flags, dir, &port);
        run(Command::new(program("kubeload")).arg("ready").arg(&kubeconfig));
        Self { kubeconfig, api, manager: None }
    }

    /// Runs kubectl; returns its output or its error.
    pub(crate) fn kubectl(&self, words: &[&str]) -> Result<String, String> {
        let output =
            kubectl(&self.kubeconfig).args(words).output().expect("kubectl can be started");
        if output.status.success() {
            Ok(String::from_utf8_lossy(&output.stdout).into_owned())
        } else {
            Err(format!("kubectl {words:?}: {}", error_of(&output)))
        }
    }

    /// The log of the API server.
    pub(crate) fn api_log(&self) -> String {
        self.api.log.text()
    }

    /// The API server's metrics, in the text format.
    pub(crate) fn metrics(&self) -> String {
        self.kubectl(&["get", "--raw", "/metrics"]).expect("the API server serves its metrics")
    }

    /// Asserts that the processes still run.
    pub(crate) fn assert_running(&mut self) {
        for component in [&mut self.api].into_iter().chain(&mut self.manager) {
            if let Some(status) = component.process.exited() {
                panic!("{} exited with {status}:\n{}", component.name, component.log_tail());
            }
        }
    }
}

fn api_server(mut flags: Vec<String>, dir: &Path, port: &str) -> Component {
    let file = |name: &str| dir.join(name).display().to_string();
    // In front, so that the caller's flags can override it.
    flags.insert(0, format!("--etcd-compaction-interval={COMPACTION}"));
    flags.extend([
        "--bind-address=127.0.0.1".to_owned(),
        format!("--secure-port={port}"),
        // No client uses this address (192.0.2.0/24 is reserved for documentation). It is valid in
        // an Endpoints object, so the server writes its lease to the store as in production.
        "--advertise-address=192.0.2.1".to_owned(),
        format!("--tls-cert-file={}", file("apiserver.crt")),
        format!("--tls-private-key-file={}", file("apiserver.key")),
        format!("--client-ca-file={}", file("ca.crt")),
        "--service-account-issuer=https://kubernetes.default.svc".to_owned(),
        format!("--service-account-key-file={}", file("sa.pub")),
        format!("--service-account-signing-key-file={}", file("sa.key")),
        "--service-cluster-ip-range=10.96.0.0/16".to_owned(),
        // No client competes with the test, and fair queuing costs CPU.
        "--enable-priority-and-fairness=false".to_owned(),
        "--authorization-mode=RBAC".to_owned(),
        // The storage layer logs which calls the store does not support, and the compactions.
        "--vmodule=store=4,watcher=4,compact=4,feature_support_checker=4".to_owned(),
    ]);
    Component::start("kube-apiserver", &flags, dir)
}

fn controller_manager(dir: &Path, kubeconfig: &Path, controllers: &str) -> Component {
    let flags = [
        format!("--controllers={controllers}"),
        format!("--kubeconfig={}", kubeconfig.display()),
        format!("--service-account-private-key-file={}", dir.join("sa.key").display()),
        format!("--root-ca-file={}", dir.join("ca.crt").display()),
        "--leader-elect=false".to_owned(),
        // No client uses its port.
        "--secure-port=0".to_owned(),
    ];
    Component::start("kube-controller-manager", &flags, dir)
}

/// The path of a program that `make tools` builds. The test has checked before that it exists.
pub(crate) fn program(name: &str) -> PathBuf {
    tool(name).unwrap_or_else(|| panic!("{name} is missing; run `make tools`"))
}

/// kubectl without garbage collection, which it does not need in its short life.
pub(crate) fn kubectl(kubeconfig: &Path) -> Command {
    let mut command = Command::new(program("kubectl"));
    command.env("GOGC", "off").arg("--kubeconfig").arg(kubeconfig);
    command
}

/// Runs a program that must succeed; returns its standard output.
pub(crate) fn run(command: &mut Command) -> String {
    let output = command.stdin(Stdio::null()).output().expect("a tool can be started");
    assert!(output.status.success(), "{command:?}: {}", error_of(&output));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn error_of(output: &Output) -> String {
    format!("{}: {}", output.status, String::from_utf8_lossy(&output.stderr).trim())
}

/// The process is killed when the thread that starts it ends, for whatever reason.
#[expect(unsafe_code, reason = "the signal can only be requested between fork and exec")]
pub(crate) fn kill_with_thread(command: &mut Command) -> &mut Command {
    use std::os::unix::process::CommandExt as _;
    // SAFETY: prctl with these arguments is async-signal-safe and accesses no memory of this
    // process.
    unsafe {
        command.pre_exec(|| {
            let _ = rustix::process::set_parent_process_death_signal(Some(Signal::KILL));
            Ok(())
        })
    }
}

/// A running program and its log. The program is killed when this is dropped.
#[derive(Debug)]
struct Component {
    name: &'static str,
    process: Process,
    log: Log,
}

impl Component {
    fn start(name: &'static str, flags: &[String], dir: &Path) -> Self {
        let mut log = Log::new(dir.join(format!("{name}.log")));
        let mut command = Command::new(program(name));
        kill_with_thread(&mut command)
            .args(flags)
            // The tests parse the times in the log as UTC.
            .env("TZ", "UTC")
            // Less garbage collection leaves the cores to the programs under test.
            .env("GOGC", "400");
        Self { name, process: Process::spawn_logged(&mut command, &mut log), log }
    }

    fn log_tail(&self) -> String {
        self.log.tail(20)
    }
}

impl Drop for Component {
    fn drop(&mut self) {
        self.process.kill();
        if std::thread::panicking() {
            eprintln!("--- log of {}\n{}", self.name, self.log_tail());
        }
    }
}

/// Repeats a kubectl command until its output is the expected one.
pub(crate) fn until(control: &Control, words: &[&str], expected: &str) {
    eventually(&format!("{expected:?} from kubectl {words:?}"), Duration::from_secs(40), || {
        match control.kubectl(words) {
            Ok(text) if text.trim() == expected => Ok(()),
            Ok(text) => Err(format!("kubectl printed {text:?}")),
            Err(error) => Err(error),
        }
    });
}
