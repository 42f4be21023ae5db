//! TLS on a running cluster: switched on, renewed, with another authority, and switched off, while a
//! client writes.

mod authorities;
mod deletion;
mod go_client;
pub(crate) mod page;

use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use api::etcdserverpb as pb;
use client::{Connection, Security};
use k8s_openapi::api::core::v1::Secret;
use kube::Api;
use manifests::HostTemplate;
use serde_json::{Value, json};
use testkit::eventually;
use testkit::writers::{self, Pauses, Writers};

use self::go_client::GoClient;
use crate::cluster::{Cluster, STEP, spec};
use crate::fake_kubelet::{Kubelet, write_secret};
use crate::operator::{Operator, Options};
use crate::world::{World, whole, world};

/// Time between two writes.
const PAUSE: Duration = Duration::from_millis(3);

/// A request without an answer in this time has failed. It is longer than an election.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The longest time without an acknowledged write: an election after the restart of a leader, and time
/// for busy cores.
const GAP_MAX: Duration = Duration::from_secs(10);

/// The client opens a new connection after this many writes, because only that verifies the current
/// certificates.
const WRITES_PER_CONNECTION: u64 = 50;

/// gRPC's UNAVAILABLE, with which a member responds during an election.
const UNAVAILABLE: u32 = 14;

/// The copy of `ca.crt` that the application makes when it begins to use TLS, because real clients read
/// their authorities once.
const AUTHORITIES_AT_START: &str = "ca-at-start.crt";

/// An application: it mounts the client Secret, and writes with or without TLS. With TLS, a Go client
/// watches one of its keys.
struct Application {
    /// The files of the client Secret.
    dir: PathBuf,
    addresses: Vec<String>,
    go_client: RefCell<Option<GoClient>>,
    uses_tls: Arc<AtomicBool>,
    writers: Writers<Client>,
    mount: tokio::task::JoinHandle<()>,
    results: Arc<Mutex<Results>>,
}

#[derive(Debug, Default)]
struct Results {
    /// Writes that no member acknowledged in time.
    failed: Vec<String>,
    /// Why writes were sent again.
    repeated: Vec<Failure>,
}

/// Why one attempt to write failed.
#[derive(Debug, PartialEq, Eq)]
enum Failure {
    /// A leader change or busy cores explain it.
    Unavailable(String),
    /// A handshake failed, a connection was closed, or a member rejected the request.
    Rejected(String),
}

impl From<client::Error> for Failure {
    fn from(error: client::Error) -> Self {
        match error {
            client::Error::Status { code: UNAVAILABLE, text } => Self::Unavailable(text),
            other => Self::Rejected(other.to_string()),
        }
    }
}

impl Application {
    fn start(world: &'static World, cluster: &Cluster, uses_tls: bool) -> Self {
        cluster.until_endpoints();
        let namespace = cluster.ns.name.clone();
        let dir = world.dir().join(format!("application-{namespace}"));
        let secrets = Api::namespaced(world.client.clone(), &namespace);
        let name = manifests::client_secret_name(&cluster.name);
        let mount = world.handle().spawn(mount(secrets, name, dir.clone()));
        let addresses = world.kubelet.ready_addresses(&namespace);
        let go_client = RefCell::new(uses_tls.then(|| read_authorities(&addresses, &dir)));
        let uses_tls = Arc::new(AtomicBool::new(uses_tls));
        let results = Arc::default();
        let client = Client {
            kubelet: world.kubelet.clone(),
            namespace,
            dir: dir.clone(),
            uses_tls: Arc::clone(&uses_tls),
            connection: None,
            written: 0,
            results: Arc::clone(&results),
        };
        let pauses = Pauses { after_success: PAUSE, after_failure: PAUSE };
        let writers = Writers::start(&world.handle(), pauses, [client]);
        Self { dir, addresses, go_client, uses_tls, writers, mount, results }
    }

    /// Reads the authorities, as a new process does.
    fn restart(&self) {
        let mut go_client = self.go_client.borrow_mut();
        *go_client = None;
        *go_client = Some(read_authorities(&self.addresses, &self.dir));
    }

    fn until_go_client_receives(&self, step: &str) {
        if let Some(client) = &*self.go_client.borrow() {
            client.until_next_event(step);
        }
    }

    /// Waits for writes on a connection that was opened after this call began.
    fn use_tls(&self, uses_tls: bool) {
        if uses_tls {
            self.restart();
        } else {
            drop(self.go_client.take());
        }
        self.uses_tls.store(uses_tls, Ordering::Relaxed);
        self.until_more_writes();
    }

    fn until_more_writes(&self) {
        let goal = self.writers.count() + 2 * WRITES_PER_CONNECTION + 1;
        eventually("more acknowledged writes", STEP, || {
            let written = self.writers.count();
            if written >= goal {
                Ok(())
            } else {
                Err(format!("{written} of {goal} writes; {:?}", self.results))
            }
        });
    }

    /// Reports and checks the writes since the last call. Returns why some were sent again.
    fn check(&self, step: &str) -> Vec<Failure> {
        self.until_more_writes();
        self.until_go_client_receives(step);
        let results = std::mem::take(&mut *self.results.lock().expect("the mutex is not poisoned"));
        let written = self.writers.count();
        let longest_gap = self.writers.take_gaps().one_writer;
        eprintln!(
            "{step}: {written} writes acknowledged so far, {} failed, {} sent again, the longest gap {longest_gap:?}",
            results.failed.len(),
            results.repeated.len()
        );
        assert!(results.failed.is_empty(), "{step}: {:?}", results.failed);
        assert!(longest_gap < GAP_MAX, "{step}: a gap of {longest_gap:?}; {results:?}");
        results.repeated
    }

    /// Like `check`, after the members and the application have used the current content of their
    /// Secrets for new connections. No connection may have failed since the last check.
    fn check_certificates(&self, cluster: &Cluster, step: &str) {
        let server = manifests::server_secret_name(&cluster.name);
        let client = manifests::client_secret_name(&cluster.name);
        let of_members = cluster.world().kubelet.secret_dirs(&cluster.ns.name);
        assert!(!of_members.is_empty(), "no member runs");
        let mounts = of_members.iter().map(|dir| (dir, &server));
        for (dir, name) in mounts.chain([(&self.dir, &client)]) {
            for key in ["ca.crt", "tls.crt"] {
                eventually(&format!("the current {key} of {name}"), STEP, || {
                    let mounted = std::fs::read_to_string(dir.join(key)).unwrap_or_default();
                    let is_current = mounted == secret(cluster, name, key);
                    is_current.then_some(()).ok_or(format!("{} has another", dir.display()))
                });
            }
        }
        let mut repeated = self.check(step);
        repeated.retain(|failure| matches!(failure, Failure::Rejected(_)));
        assert_eq!(repeated, [], "{step}");
    }

    fn end(self, world: &'static World) {
        self.writers.finish();
        self.mount.abort();
        let ended = world.wait(self.mount);
        assert!(ended.is_err_and(|error| error.is_cancelled()), "the task does not panic");
    }
}

/// Starts the Go client, and copies the authorities for the client that writes.
fn read_authorities(addresses: &[String], dir: &Path) -> GoClient {
    let go_client = GoClient::start(addresses, dir, "key-0");
    let new = dir.join("ca.new");
    std::fs::copy(dir.join("ca.crt"), &new).expect("the Secret is mounted");
    std::fs::rename(new, dir.join(AUTHORITIES_AT_START)).expect("it is writable");
    go_client
}

/// Keeps the files of the client Secret up to date.
async fn mount(secrets: Api<Secret>, name: String, dir: PathBuf) {
    loop {
        if let Ok(Some(secret)) = secrets.get_opt(&name).await {
            write_secret(&dir, &secret);
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

struct Client {
    kubelet: Kubelet,
    namespace: String,
    dir: PathBuf,
    uses_tls: Arc<AtomicBool>,
    /// with whether it uses TLS
    connection: Option<(bool, Connection)>,
    /// The number of acknowledged writes.
    written: u64,
    results: Arc<Mutex<Results>>,
}

impl writers::Client for Client {
    type Write = ();

    async fn write(&mut self, _: u64) -> Option<()> {
        let outcome = self.put(self.written).await;
        let mut results = self.results.lock().expect("the mutex is not poisoned");
        match outcome {
            Ok(repeated) => {
                results.repeated.extend(repeated);
                self.written += 1;
                Some(())
            }
            Err(error) => {
                results.failed.push(error);
                None
            }
        }
    }
}

impl Client {
    /// Returns why the request was sent again.
    async fn put(&mut self, number: u64) -> Result<Vec<Failure>, String> {
        let begin = Instant::now();
        let request = pb::PutRequest {
            key: bytes::Bytes::from(format!("key-{}", number % 100)),
            value: bytes::Bytes::from(number.to_string()),
            ..pb::PutRequest::default()
        };
        self.connection.take_if(|_| number.is_multiple_of(WRITES_PER_CONNECTION));
        let mut failures = Vec::new();
        while begin.elapsed() < TIMEOUT {
            match self.send(&request, failures.len()).await {
                Ok(()) => return Ok(failures),
                Err(failure) => failures.push(failure),
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        Err(format!("write {number}: {:?}", failures.last()))
    }

    /// Keeps the connection only after a success.
    async fn send(&mut self, request: &pb::PutRequest, attempt: usize) -> Result<(), Failure> {
        let wanted = self.uses_tls.load(Ordering::Relaxed);
        let mut connection = match self.connection.take() {
            Some((uses_tls, connection)) if uses_tls == wanted => connection,
            _ => self.connect(wanted, attempt).await?,
        };
        let put = connection.unary::<pb::PutResponse>("/etcdserverpb.KV/Put", request);
        let response = tokio::time::timeout(TIMEOUT, put).await;
        response.map_err(|_| Failure::Unavailable("no answer in time".to_owned()))??;
        self.connection = Some((wanted, connection));
        Ok(())
    }

    async fn connect(&self, uses_tls: bool, attempt: usize) -> Result<Connection, Failure> {
        let addresses = self.kubelet.ready_addresses(&self.namespace);
        let address = addresses.get(attempt % addresses.len().max(1));
        let address =
            address.ok_or_else(|| Failure::Unavailable("no member is ready".to_owned()))?;
        // The certificate and the key have to be of the same version of the Secret.
        let dir = self.dir.join("..data").canonicalize().unwrap_or_default();
        let file = |name: &str| uses_tls.then(|| dir.join(name));
        let ca = uses_tls.then(|| self.dir.join(AUTHORITIES_AT_START));
        let cert = file("tls.crt");
        let key = file("tls.key");
        let security = Security::new(ca, cert, key, false);
        let security = security.map_err(|error| Failure::Rejected(error.to_string()))?;
        let endpoint = security.endpoint(&format!("{address}:2379"));
        let connected = Connection::open_with(&endpoint, &security);
        match tokio::time::timeout(Duration::from_secs(1), connected).await {
            Ok(connected) => Ok(connected?),
            Err(_) => Err(Failure::Unavailable(format!("{endpoint}: no connection in time"))),
        }
    }
}

/// The addresses of the first members. They are processes with addresses that are derived from their
/// names, so their certificate needs these as extra names.
pub(crate) fn member_addresses(namespace: &str, cluster: &str, count: u64) -> Vec<String> {
    let template = HostTemplate::parse("{loopback}").expect("a template");
    let address = |number| {
        let member = manifests::member_name(cluster, number);
        template.host(namespace, cluster, &member, None).name
    };
    (0..count).map(address).collect()
}

/// A spec with TLS.
pub(crate) fn tls_of(cluster: &Cluster, settings: &Value) -> Value {
    let addresses = member_addresses(&cluster.ns.name, &cluster.name, 8);
    let mut tls = json!({"enabled": true, "extraNames": addresses});
    for (key, value) in settings.as_object().expect("an object") {
        tls[key] = value.clone();
    }
    tls
}

pub(crate) fn secret(cluster: &Cluster, name: &str, key: &str) -> String {
    let world = cluster.world();
    let secrets: Api<Secret> = Api::namespaced(world.client.clone(), &cluster.ns.name);
    let secret = world.wait(secrets.get(name)).expect("the Secret exists");
    String::from_utf8_lossy(&secret.data.unwrap_or_default()[key].0).into_owned()
}

/// Waits until a value in a Secret meets the condition.
fn until_secret(cluster: &Cluster, name: &str, key: &str, holds: impl Fn(&str) -> bool) {
    eventually(&format!("another {key} in {name}"), STEP * 2, || {
        if holds(&secret(cluster, name, key)) {
            return Ok(());
        }
        std::thread::sleep(Duration::from_millis(500));
        Err(format!("it has not changed: {}", cluster.status()["blocked"]))
    });
}

/// Waits until the members and the application have other certificates in their Secrets.
fn until_renewed(cluster: &Cluster) {
    let names = [manifests::server_secret_name, manifests::client_secret_name];
    let names = names.map(|name| name(&cluster.name));
    for (old, name) in names.map(|name| (secret(cluster, &name, "tls.crt"), name)) {
        until_secret(cluster, &name, "tls.crt", |new| new != old);
    }
}

/// Writes a Secret to files. Returns the paths of the authorities, the certificate and the key.
pub(crate) fn secret_files(cluster: &Cluster, name: &str) -> [String; 3] {
    let dir = format!("secret-{}-{name}", cluster.ns.name);
    let dir = cluster.world().dir().join(dir);
    std::fs::create_dir_all(&dir).expect("the test directory is writable");
    ["ca.crt", "tls.crt", "tls.key"].map(|key| {
        let path = dir.join(key);
        std::fs::write(&path, secret(cluster, name, key)).expect("it is writable");
        path.display().to_string()
    })
}

/// etcdctl with the files of a Secret.
pub(crate) fn etcdctl(cluster: &Cluster, name: &str) -> testkit::Etcdctl {
    let [ca, cert, key] = secret_files(cluster, name);
    let endpoints = cluster.until_endpoints().into_iter();
    let endpoints: Vec<String> = endpoints.map(|endpoint| format!("https://{endpoint}")).collect();
    let etcdctl = testkit::Etcdctl::new(&endpoints).expect("etcdctl was found before");
    etcdctl.flag("--cacert", &ca).flag("--cert", &cert).flag("--key", &key)
}

/// Writes the Secrets `server`, `shop` and `quorate-operator` with certificates of a new authority.
fn give_certificates(cluster: &Cluster, authority: &str) {
    let namespace = &cluster.ns.name;
    let dir = tempfile::tempdir().expect("a directory");
    let authority = testkit::pki::Authority::new(dir.path(), authority);
    let addresses = &tls_of(cluster, &json!({}))["extraNames"];
    let names = ["q", "q-peers", "*.q-peers"].map(|name| format!("{name}.{namespace}.svc"));
    let addresses =
        addresses.as_array().expect("a list").iter().filter_map(|address| address.as_str());
    let of_members: Vec<&str> = addresses.chain(names.iter().map(String::as_str)).collect();
    for (name, hosts) in [("server", &of_members[..]), ("shop", &[]), ("quorate-operator", &[])] {
        let files = authority.issue(&testkit::pki::Request {
            common_name: name,
            hosts,
            ..Default::default()
        });
        let read = |path: &str| std::fs::read_to_string(path).expect("it was written");
        let data = json!({"ca.crt": read(authority.cert()), "tls.crt": read(files.cert()),
            "tls.key": read(files.key())});
        let secret = json!({"apiVersion": "v1", "kind": "Secret", "stringData": data,
            "metadata": {"name": name, "namespace": namespace}});
        cluster.world().apply(&secret).expect("a valid Secret");
    }
}

#[test]
fn members_and_operator_use_the_certificates_of_the_user() {
    let Some(world) = world("members_and_operator_use_the_certificates_of_the_user") else {
        return;
    };
    let cluster = Cluster::planned(world, "tls-own");
    give_certificates(&cluster, "company");
    let mut spec = spec(3);
    spec["auth"] = json!({"enabled": true});
    spec["tls"] = json!({"enabled": true, "serverSecretName": "server", "clientSecretName": "shop",
        "operatorSecretName": "quorate-operator"});
    cluster.apply(&spec);
    let operator = Operator::start(world, &Options::of(&cluster.ns.name));
    cluster.until_ready(3, STEP * 2);
    let shop = etcdctl(&cluster, "shop");
    shop.ok(&["put", "key", "value"]);
    assert!(!shop.run(&["user", "list"]).status.success());
    operator.assert_permissions_suffice();
}

#[test]
fn a_new_cluster_with_tls_accepts_only_clients_with_its_certificate() {
    let Some(world) = world("a_new_cluster_with_tls_accepts_only_clients_with_its_certificate")
    else {
        return;
    };
    let cluster = Cluster::planned(world, "tls");
    let guide = include_str!("../../../../docs/start/on-kubernetes.md");
    let example = guide.split("YAML\n").nth(1).unwrap();
    let mut spec = serde_yaml::from_str::<serde_json::Value>(example).unwrap()["spec"].take();
    spec["tls"]["extraNames"] = tls_of(&cluster, &json!({}))["extraNames"].take();
    spec["membership"] = json!({"minHealthySeconds": 0});
    cluster.apply(&spec);
    let operator = Operator::start(world, &Options::of(&cluster.ns.name));
    let object = cluster.until_ready(3, STEP * 2);
    let status = &object["status"];
    assert_eq!(status["clientSecretName"], "q-client");
    let service = format!("https://q.{}.svc:2379", cluster.ns.name);
    assert_eq!(status["endpoints"][0], json!(service));
    assert_eq!(secret(&cluster, "q-client", "endpoints"), service);

    let with = etcdctl(&cluster, "q-client");
    with.ok(&["put", "key", "value"]);
    let list = with.json(&["member", "list"]);
    for member in list["members"].as_array().expect("a list") {
        for urls in ["peerURLs", "clientURLs"] {
            let url = member[urls][0].as_str().unwrap_or_default();
            assert!(url.starts_with("https://"), "{member}");
        }
    }
    let plain = cluster.etcdctl().run(&["--command-timeout=1s", "get", "key"]);
    assert!(!plain.status.success(), "a client without TLS was served");

    let user = crate::plugin::User::of(world, &cluster.ns.name);
    let report = user.ok(&["quorate", "status", "q"]);
    assert!(report.contains("q, namespace") && report.contains(": ready"), "{report}");
    operator.assert_permissions_suffice();
}

#[test]
fn a_client_writes_while_tls_is_switched_on_renewed_and_switched_off() {
    let Some(world) = world("a_client_writes_while_tls_is_switched_on_renewed_and_switched_off")
    else {
        return;
    };
    let cluster = Cluster::create(world, "change", &spec(3));
    let operator = Operator::start(world, &Options::of(&cluster.ns.name));
    cluster.until_ready(3, STEP * 2);
    let application = Application::start(world, &cluster, false);
    application.check("before");

    // Certificates are renewed after 40 seconds.
    let mixed = tls_of(&cluster, &json!({"allowPlaintext": true, "duration": "1m"}));
    cluster.patch(&json!({"tls": mixed}));
    until_transport(&cluster, "Mixed");
    application.check("TLS for members, optional for clients");
    application.use_tls(true);
    if whole() {
        cluster.patch(&json!({"tls": {"allowPlaintext": false}}));
        until_transport(&cluster, "TLS");
        application.check("only TLS");
    }

    let pods = pod_uids(&cluster);
    if whole() {
        cluster.patch(&json!({"auth": {"enabled": true}}));
        cluster.until_ready(3, STEP);
        application.check("auth");
    }
    if whole() {
        until_renewed(&cluster);
        application.check_certificates(&cluster, "renewed certificates");
    }
    let authority = secret(&cluster, "q-server", "ca.crt");
    cluster.kubectl(&["delete", "secret", "q-ca"]);
    until_secret(&cluster, "q-server", "ca.crt", |new| new != authority);
    until_renewed(&cluster);
    application.check_certificates(&cluster, "another authority");
    if whole() {
        for name in ["q-server", "q-client"] {
            until_secret(&cluster, name, "ca.crt", |new| {
                new.matches("BEGIN CERTIFICATE").count() == 1
            });
        }
        application.check_certificates(&cluster, "without the old authority");
    }
    assert_eq!(pod_uids(&cluster), pods, "no Pod was restarted");
    cluster.patch(&json!({"auth": {"enabled": false}}));
    cluster.until_ready(3, STEP);

    if whole() {
        cluster.patch(&json!({"tls": {"allowPlaintext": true}}));
        until_transport(&cluster, "Mixed");
    }
    application.use_tls(false);
    cluster.patch(&json!({"tls": {"enabled": false}}));
    until_transport(&cluster, "Plain");
    application.check("without TLS");
    application.end(world);
    let list = cluster.etcdctl().json(&["member", "list"]);
    assert!(!list.to_string().contains("https://"), "{list}");
    operator.assert_permissions_suffice();
}

#[test]
fn an_adoption_with_the_wrong_tls_setting_can_be_corrected() {
    if !whole() {
        return;
    }
    let Some(world) = world("an_adoption_with_the_wrong_tls_setting_can_be_corrected") else {
        return;
    };
    for (word, had_tls) in [("adopt-plain", false), ("adopt-tls", true)] {
        let cluster = Cluster::planned(world, word);
        let mut spec = spec(3);
        spec["tls"] = tls_of(&cluster, &json!({"enabled": had_tls}));
        cluster.apply(&spec);
        let _operator = Operator::start(world, &Options::of(&cluster.ns.name));
        let id = cluster.until_ready(3, STEP * 2)["status"]["clusterID"].take();
        cluster.kubectl(&["delete", "qc", "q", "--timeout=1m"]);

        spec["bootstrap"] = json!({"adopt": true});
        spec["tls"]["enabled"] = json!(!had_tls);
        cluster.apply(&spec);
        cluster.until("three running Pods without a quorum", STEP, |object| {
            let pods = cluster.list("pods").into_iter();
            pods.filter(|pod| pod["status"]["phase"] == "Running").count() == 3
                && object["status"]["waiting"].to_string().contains("spec.tls.enabled")
        });
        cluster.patch(&json!({"tls": {"enabled": had_tls}}));
        until_transport(&cluster, if had_tls { "TLS" } else { "Plain" });
        assert_eq!(cluster.status()["clusterID"], id);
    }
}

/// Waits until all members accept these connections, and the cluster is ready.
pub(crate) fn until_transport(cluster: &Cluster, transport: &str) {
    let expected = if transport == "Plain" { Value::Null } else { json!(transport) };
    cluster.until(&format!("the transport {transport}"), STEP * 5, |object| {
        let pods = cluster.list("pods");
        let runs =
            |pod: &Value| pod["metadata"]["annotations"]["quorate.dev/transport"] == expected;
        object["spec"]["replicas"] == pods.len()
            && pods.iter().all(runs)
            && crate::cluster::condition(object, "Ready") == "True"
            && object["status"]["operation"].is_null()
            && object["status"]["observedGeneration"] == object["metadata"]["generation"]
    });
}

pub(crate) fn pod_uids(cluster: &Cluster) -> Vec<Value> {
    let pods = cluster.list("pods").into_iter();
    pods.map(|pod| pod["metadata"]["uid"].clone()).collect()
}
