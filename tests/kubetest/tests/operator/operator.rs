//! An operator process with the permissions of its shipped ServiceAccount.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use rustix::process::{Pid, kill_process};
use serde_json::json;
use testkit::{Release, Signal, metrics};

use crate::api_proxy::{ApiProxy, Cut};
use crate::control::kill_with_thread;
use crate::world::{World, run_on_spawner};

/// Namespace of the operator's ServiceAccount.
pub(crate) const OPERATOR_NAMESPACE: &str = "quorate-system";

/// Time for a start, including the wait for the lease of a previous operator.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// A running operator. It is killed when dropped.
pub(crate) struct Operator {
    /// Between the operator and the API server.
    pub proxy: ApiProxy,
    child: Option<Child>,
    log: PathBuf,
    /// It may lack the permission to watch the nodes, and works without it.
    has_own_permissions: bool,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Options {
    /// The watched namespace.
    pub namespace: String,
    /// Additional flags.
    pub flags: Vec<String>,
    /// When the proxy closes.
    pub cut: Option<Cut>,
    /// Whether the operator lacks the permissions for cluster-scoped objects.
    pub namespaced: bool,
    /// Whether to use the log level of an installed operator instead of `debug`.
    pub default_log_level: bool,
    /// The namespace and name of another ServiceAccount, such as that of a Helm release.
    pub account: Option<(String, String)>,
    /// Runs the operator of this release instead of that of this build.
    pub release: Option<Release>,
}

impl Options {
    /// An operator for one namespace, without leader election.
    pub(crate) fn of(namespace: &str) -> Self {
        Self {
            namespace: namespace.to_owned(),
            flags: vec!["--leader-elect=false".to_owned()],
            ..Self::default()
        }
    }

    /// An operator as installed, with a lease of a unique name.
    pub(crate) fn installed(namespace: &str) -> Self {
        Self {
            namespace: namespace.to_owned(),
            flags: vec![
                format!("--leader-elect-namespace={OPERATOR_NAMESPACE}"),
                format!("--leader-elect-name={namespace}"),
            ],
            default_log_level: true,
            ..Self::default()
        }
    }
}

impl Operator {
    pub(crate) fn start(world: &World, options: &Options) -> Self {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let number = COUNT.fetch_add(1, Ordering::Relaxed);
        let kubeconfig_of_operator = match &options.account {
            Some((namespace, account)) => kubeconfig_of(world, namespace, account),
            None => kubeconfig_of_operator(world, options.namespaced),
        };
        let proxy = world.wait(async {
            // The proxy's tasks run on the shared runtime.
            world
                .handle()
                .spawn({
                    let cut = options.cut;
                    async move { ApiProxy::open(&kubeconfig_of_operator, cut).await }
                })
                .await
                .expect("the task does not panic")
        });
        let kubeconfig = world.dir().join(format!("operator-{number}.kubeconfig"));
        // As in a Pod, the operator's own namespace is that of its ServiceAccount.
        let own = options.account.as_ref().map_or("default", |(namespace, _)| namespace);
        write_kubeconfig(&kubeconfig, &proxy.url, own);
        let log = world.dir().join(format!("operator-{}-{number}.log", options.namespace));
        let child = spawn(&kubeconfig, &log, options);
        if let Some(calls) = world.kubelet.member_proxy(&options.namespace) {
            calls.attach(child.id(), proxy.gate());
        }
        let has_own_permissions = options.namespaced || options.account.is_some();
        Self { proxy, child: Some(child), log, has_own_permissions }
    }

    /// kill -9.
    pub(crate) fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            // The process may have exited.
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    pub(crate) fn signal(&self, signal: Signal) {
        if let Some(child) = &self.child {
            // The child was not waited for, so its ID is not reused.
            let _ = kill_process(Pid::from_child(child), signal);
        }
    }

    pub(crate) fn process(&self) -> Option<u32> {
        self.child.as_ref().map(Child::id)
    }

    /// The exit status, if the process has exited.
    pub(crate) fn exited(&mut self) -> Option<std::process::ExitStatus> {
        self.child.as_mut()?.try_wait().ok().flatten()
    }

    /// Names of the Pods that the operator created, in order. Creation timestamps have only whole
    /// seconds.
    pub(crate) fn created_pods(&self) -> Vec<String> {
        let seen = self.proxy.seen().into_iter();
        seen.filter(|seen| {
            seen.method == "POST" && seen.path.ends_with("/pods") && seen.status == 201
        })
        .map(|seen| {
            let pod: serde_json::Value =
                serde_json::from_slice(&seen.body).expect("the Pod is valid");
            pod["metadata"]["name"].as_str().expect("the Pod has a name").to_owned()
        })
        .collect()
    }

    /// Asserts that no request was forbidden, so the shipped permissions suffice.
    pub(crate) fn assert_permissions_suffice(&self) {
        let mut forbidden = self.proxy.seen();
        forbidden.retain(|seen| {
            seen.status == 403 && !(self.has_own_permissions && seen.path == "/api/v1/nodes")
        });
        assert!(forbidden.is_empty(), "{forbidden:?}");
    }

    pub(crate) fn metrics(&self) -> String {
        get(&self.metrics_address(), "/metrics")
    }

    pub(crate) fn metrics_address(&self) -> String {
        let log = self.log();
        let address = log
            .lines()
            .find_map(|line| {
                let rest = line.split("\"metrics\":\"").nth(1)?;
                rest.split('"').next()
            })
            .expect("the log has the address");
        address.to_owned()
    }

    /// The number of reconciles since the start.
    pub(crate) fn reconciles(&self) -> u64 {
        let count = metrics::find(&self.metrics(), "quorate_operator_reconcile_total");
        count.expect("the metric exists") as u64
    }

    /// Waits for more reconciles. An idle operator reconciles every 15 seconds.
    pub(crate) fn until_more_reconciles(&self, more: u64) {
        self.until_reconciles(self.reconciles() + more);
    }

    /// Waits until there were this many reconciles since the start.
    pub(crate) fn until_reconciles(&self, expected: u64) {
        testkit::eventually("more reconciles", START_TIMEOUT, || {
            let reconciles = self.reconciles();
            if reconciles < expected {
                std::thread::sleep(Duration::from_millis(200));
                return Err(format!("{reconciles} of {expected}"));
            }
            Ok(())
        });
    }

    /// Requests since this time that changed something, except statuses and Events. With a member
    /// proxy, calls to members are included.
    pub(crate) fn changes_since(
        &self,
        since: std::time::Instant,
    ) -> Vec<crate::api_proxy::ProxiedRequest> {
        let mut seen = self.proxy.seen();
        seen.retain(|seen| seen.at > since && seen.is_change() && !seen.path.ends_with("/status"));
        seen
    }

    /// Waits until the operator holds the lease and its caches are filled.
    pub(crate) fn until_first_reconcile(&self) {
        testkit::eventually("the first reconcile", START_TIMEOUT, || {
            let log = self.log();
            if log.contains("reconciling clusters") { Ok(()) } else { Err(log) }
        });
    }

    pub(crate) fn pid(&self) -> u32 {
        self.child.as_ref().expect("the process runs").id()
    }

    pub(crate) fn log(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.log).unwrap_or_default()).into_owned()
    }
}

impl Drop for Operator {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            let log = self.log();
            let lines: Vec<&str> = log.lines().collect();
            let tail = lines[lines.len().saturating_sub(60)..].join("\n");
            eprintln!("--- log of the operator\n{tail}");
        }
    }
}

pub(crate) fn program() -> PathBuf {
    if let Some(path) = std::env::var_os("QUORATE_OPERATOR_BIN") {
        return path.into();
    }
    testkit::built("quorate-operator")
}

fn spawn(kubeconfig: &std::path::Path, log: &std::path::Path, options: &Options) -> Child {
    let kubeconfig = kubeconfig.to_owned();
    let log = log.to_owned();
    let options = options.clone();
    run_on_spawner(move || {
        let log = File::options()
            .create(true)
            .append(true)
            .open(log)
            .expect("the test directory is writable");
        let released = options.release.map(|release| release.program("quorate-operator"));
        kill_with_thread(&mut Command::new(released.unwrap_or_else(program)))
            .arg("--migration-host=127.*")
            .arg(format!("--namespace={}", options.namespace))
            .arg("--member-host-template={loopback}")
            .arg("--metrics-bind-address=127.0.0.1:0")
            .args(&options.flags)
            .env("KUBECONFIG", kubeconfig)
            .env(
                "QUORATE_LOG",
                if options.default_log_level { "info" } else { "info,quorate_operator=debug" },
            )
            .stdin(Stdio::null())
            .stdout(log.try_clone().expect("the descriptor can be duplicated"))
            .stderr(log)
            .spawn()
            .expect("the operator can be started")
    })
}

/// ServiceAccounts: with all permissions, and without those for cluster-scoped objects.
const ACCOUNTS: [&str; 2] = ["quorate-operator", "quorate-operator-narrow"];

/// A kubeconfig with only the token of the operator's ServiceAccount, created once.
fn kubeconfig_of_operator(world: &World, namespaced: bool) -> PathBuf {
    static CREATED: std::sync::Mutex<[Option<PathBuf>; 2]> = std::sync::Mutex::new([None, None]);
    let mut created = CREATED.lock().expect("the mutex is not poisoned");
    let created = &mut created[usize::from(namespaced)];
    let account = ACCOUNTS[usize::from(namespaced)];
    if let Some(path) = &*created {
        return path.clone();
    }
    install_permissions(world, account, namespaced);
    created.insert(kubeconfig_of(world, OPERATOR_NAMESPACE, account)).clone()
}

fn kubeconfig_of(world: &World, namespace: &str, account: &str) -> PathBuf {
    let token = world.kubectl(&["-n", namespace, "create", "token", account, "--duration=6h"]);
    let admin = fs::read_to_string(&world.control.kubeconfig).expect("the kubeconfig is valid");
    let field = |name: &str| {
        admin
            .lines()
            .find_map(|line| line.trim().strip_prefix(name))
            .map(|rest| rest.trim().to_owned())
            .unwrap_or_default()
    };
    let config = json!({
        "apiVersion": "v1", "kind": "Config", "current-context": "test",
        "clusters": [{"name": "test", "cluster": {
            "server": field("server:"), "certificate-authority-data": field("certificate-authority-data:"),
        }}],
        "users": [{"name": "operator", "user": {"token": token.trim()}}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "operator"}}],
    });
    let path = world.dir().join(format!("{namespace}.{account}.kubeconfig"));
    fs::write(&path, config.to_string()).expect("the test directory is writable");
    path
}

/// Creates the ServiceAccount with the permissions from which the chart's roles are generated.
fn install_permissions(world: &World, account: &str, namespaced: bool) {
    use manifests::rbac::{GRANTS, Scope};
    let ok =
        |object: serde_json::Value| world.apply(&object).unwrap_or_else(|error| panic!("{error}"));
    ok(json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": OPERATOR_NAMESPACE}}));
    ok(json!({"apiVersion": "v1", "kind": "ServiceAccount",
        "metadata": {"name": account, "namespace": OPERATOR_NAMESPACE}}));
    let scopes: &[Scope] =
        if namespaced { &[Scope::Watched] } else { &[Scope::Watched, Scope::Cluster] };
    let rules = |wanted: &[Scope]| -> Vec<serde_json::Value> {
        GRANTS
            .iter()
            .filter(|grant| wanted.contains(&grant.scope))
            .map(|grant| {
                json!({"apiGroups": [grant.group], "resources": grant.resources, "verbs": grant.verbs})
            })
            .collect()
    };
    let group = "rbac.authorization.k8s.io";
    let version = format!("{group}/v1");
    let subjects =
        json!([{"kind": "ServiceAccount", "name": account, "namespace": OPERATOR_NAMESPACE}]);
    ok(json!({"apiVersion": version, "kind": "ClusterRole", "metadata": {"name": account},
        "rules": rules(scopes)}));
    ok(json!({"apiVersion": version, "kind": "ClusterRoleBinding", "metadata": {"name": account},
        "roleRef": {"apiGroup": group, "kind": "ClusterRole", "name": account}, "subjects": subjects}));
    ok(
        json!({"apiVersion": version, "kind": "Role", "metadata": {"name": account, "namespace": OPERATOR_NAMESPACE},
        "rules": rules(&[Scope::Own])}),
    );
    ok(json!({"apiVersion": version, "kind": "RoleBinding",
        "metadata": {"name": account, "namespace": OPERATOR_NAMESPACE},
        "roleRef": {"apiGroup": group, "kind": "Role", "name": account}, "subjects": subjects}));
}

fn write_kubeconfig(path: &std::path::Path, url: &str, namespace: &str) {
    let config = json!({
        "apiVersion": "v1", "kind": "Config", "current-context": "proxy",
        "clusters": [{"name": "proxy", "cluster": {"server": url}}],
        "users": [{"name": "operator", "user": {}}],
        "contexts": [{"name": "proxy", "context": {"cluster": "proxy", "user": "operator", "namespace": namespace}}],
    });
    fs::write(path, config.to_string()).expect("the test directory is writable");
}

/// The response to a GET request, with its headers. With HTTP/1.0 the body is not chunked.
pub(crate) fn get(address: &str, path: &str) -> String {
    use std::io::{Read as _, Write as _};
    let mut stream = std::net::TcpStream::connect(address).expect("the server listens");
    let request = format!("GET {path} HTTP/1.0\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).expect("the request is sent");
    let mut response = String::new();
    stream.read_to_string(&mut response).expect("the response is text");
    response
}
