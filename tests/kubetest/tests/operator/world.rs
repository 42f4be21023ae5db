//! The control plane that all tests of a run share.

use std::collections::BTreeSet;
use std::future::Future;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Mutex, OnceLock, mpsc};
use std::time::Duration;

use k8s_openapi::api::core::v1::{Namespace, ServiceAccount};
use kube::api::{ApiResource, DeleteParams, DynamicObject, ListParams, Patch, PatchParams};
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Api, Client, ResourceExt as _};
use testkit::{Cluster, Etcdctl, Kind, Spec, eventually, report_skipped_test, tool};

use crate::control::{Cache, Control, kubectl, run};
use crate::fake_kubelet::Kubelet;

/// Controllers that the tests need: garbage collection, protection, service accounts and roles.
/// Scheduling and volumes are done by the fake kubelet.
const CONTROLLERS: &str = "garbage-collector-controller,namespace-controller,disruption-controller,\
serviceaccount-controller,persistentvolumeclaim-protection-controller,resourcequota-controller,\
clusterrole-aggregation-controller";

/// A job that starts processes. It runs on a thread that ends with the tests, because processes are
/// killed with the thread that started them, even if the tests are killed.
type Job = Box<dyn FnOnce() + Send>;

pub(crate) struct World {
    /// With administrator rights.
    pub client: Client,
    pub kubelet: Kubelet,
    pub control: Control,
    /// The store of the API server.
    pub store: Etcdctl,
    runtime: tokio::runtime::Runtime,
    dir: PathBuf,
}

impl World {
    /// Blocks on a future of a Kubernetes client.
    pub(crate) fn wait<T>(&self, future: impl Future<Output = T>) -> T {
        self.runtime.block_on(future)
    }

    pub(crate) fn handle(&self) -> tokio::runtime::Handle {
        self.runtime.handle().clone()
    }

    /// A directory that is removed after the tests.
    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    /// Runs kubectl, which must succeed.
    pub(crate) fn kubectl(&self, words: &[&str]) -> String {
        self.control.kubectl(words).unwrap_or_else(|error| panic!("{error}"))
    }

    /// Applies an object. Returns the output of kubectl, or its error.
    pub(crate) fn apply(&self, object: &serde_json::Value) -> Result<String, String> {
        apply(&self.control.kubeconfig, object)
    }
}

/// Runs `kubectl apply --server-side -f -` with this kubeconfig. Returns its output or its error.
pub(crate) fn apply(kubeconfig: &Path, object: &serde_json::Value) -> Result<String, String> {
    use std::io::Write as _;
    let mut child = kubectl(kubeconfig)
        .args(["apply", "--server-side", "-f", "-"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("kubectl can be started");
    child
        .stdin
        .take()
        .expect("the pipe exists")
        .write_all(object.to_string().as_bytes())
        .expect("kubectl reads its input");
    let output = child.wait_with_output().expect("the child process exists");
    if output.status.success() {
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    } else {
        Err(String::from_utf8_lossy(&output.stderr).into_owned())
    }
}

/// Starts the control plane once. If a program is missing, this returns `None`, and the test is
/// skipped.
pub(crate) fn world(test: &str) -> Option<&'static World> {
    static WORLD: OnceLock<World> = OnceLock::new();
    let needed =
        ["etcd", "etcdctl", "kube-apiserver", "kube-controller-manager", "kubectl", "kubeload"];
    if let Some(missing) = needed.iter().find(|program| tool(program).is_none()) {
        report_skipped_test(test, &format!("{missing} is missing; run `make tools`"));
        return None;
    }
    Some(WORLD.get_or_init(start))
}

/// Runs a job on the thread that starts processes.
pub(crate) fn run_on_spawner<T: Send + 'static>(job: impl FnOnce() -> T + Send + 'static) -> T {
    static SPAWNER: OnceLock<Mutex<mpsc::Sender<Job>>> = OnceLock::new();
    let (result_sender, result) = mpsc::sync_channel(1);
    SPAWNER
        .get_or_init(|| {
            let (sender, jobs) = mpsc::channel::<Job>();
            std::thread::Builder::new()
                .name("spawner".to_owned())
                .spawn(move || jobs.iter().for_each(|job| job()))
                .expect("the thread can be started");
            Mutex::new(sender)
        })
        .lock()
        .expect("the mutex is not poisoned")
        .send(Box::new(move || {
            let _ = result_sender.send(job());
        }))
        .expect("the thread runs until the process exits");
    result.recv().expect("the job has run")
}

fn start() -> World {
    let (cluster, control) = run_on_spawner(|| {
        let on_quorate = std::env::var("QUORATE_KUBE_STORE").is_ok_and(|value| value == "quorate");
        let spec = if on_quorate { Spec::of(Kind::Quorate, 3) } else { Spec::of(Kind::Etcd, 1) };
        let cluster = Cluster::start(&spec).expect("the tools were found before");
        // The garbage collector rarely discovers new CRDs, so they are installed before it starts.
        let control = Control::start_with(&cluster, Cache::Default, CONTROLLERS, install_crds);
        (cluster, control)
    });
    let dir = cluster.dir().to_owned();
    let store_client = cluster.etcdctl();
    let store: Vec<u32> = cluster.members.iter().filter_map(|member| member.pid()).collect();
    clean_up_at_exit(&dir, &store);
    // The store runs until the tests exit.
    std::mem::forget(cluster);
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .expect("the runtime can be created");
    let client = runtime.block_on(client_of(&control.kubeconfig));
    let kubelet = Kubelet::start(&runtime, client.clone(), dir.join("kubelet"));
    World { client, kubelet, control, store: store_client, runtime, dir }
}

/// A client with the permissions of a kubeconfig.
pub(crate) async fn client_of(kubeconfig: &Path) -> Client {
    let file = Kubeconfig::read_from(kubeconfig).expect("the kubeconfig is valid");
    let config = kube::Config::from_custom_kubeconfig(file, &KubeConfigOptions::default())
        .await
        .expect("the kubeconfig is valid");
    Client::try_from(config).expect("the client can be created")
}

fn install_crds(kubeconfig: &Path) {
    let crds = workspace().join("crds");
    if !crds.exists() {
        return;
    }
    let output = run(kubectl(kubeconfig).args(["apply", "--server-side", "-f"]).arg(&crds));
    assert!(output.contains("quorateclusters"), "{output}");
    eventually("the CRDs", Duration::from_secs(20), || {
        let output = kubectl(kubeconfig)
            .args(["get", "quorateclusters,quoratemembers", "-A"])
            .output()
            .expect("kubectl can be started");
        if output.status.success() {
            Ok(())
        } else {
            Err(String::from_utf8_lossy(&output.stderr).into_owned())
        }
    });
}

pub(crate) fn workspace() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../..")
        .canonicalize()
        .expect("the workspace exists")
}

/// Kills the store's processes and removes the directory when this process has exited, for whatever
/// reason.
fn clean_up_at_exit(dir: &Path, store: &[u32]) {
    let dir = dir.to_owned();
    let child = Command::new("sh")
        .arg("-c")
        // Processes that are exiting may write once more.
        .arg("trap '' TERM INT HUP; read -r _; dir=$1; shift; kill -9 \"$@\"; for _ in 1 2 3 4 5; do sleep 1; rm -rf -- \"$dir\" && exit; done")
        .arg("sweep")
        .arg(dir)
        .args(store.iter().map(u32::to_string))
        // xtask kills the process group of the tests.
        .process_group(0)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .expect("the shell can be started");
    // The shell's standard input closes when this process exits.
    std::mem::forget(child);
}

/// Whether tests run in their long form: `QUORATE_OPERATOR=whole`.
pub(crate) fn whole() -> bool {
    std::env::var("QUORATE_OPERATOR").is_ok_and(|value| value == "whole")
}

/// The namespace of one test, with a unique name. It is deleted with everything in it.
pub(crate) struct Ns {
    pub name: String,
    world: &'static World,
}

impl Ns {
    /// Creates a namespace with the Pod security level `restricted`.
    pub(crate) fn new(world: &'static World, word: &str) -> Self {
        // The members' addresses are derived from the name, and two runs on one machine must not
        // use the same ones.
        let mut name = format!("{word}-{}", std::process::id());
        // Several tests may choose the same word.
        static USED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
        while !USED.lock().expect("the mutex is not poisoned").insert(name.clone()) {
            name.push('x');
        }
        Self::named(world, name)
    }

    /// Creates a namespace with exactly this name.
    pub(crate) fn named(world: &'static World, name: String) -> Self {
        let object = serde_json::json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}});
        let namespaces = Api::<Namespace>::all(world.client.clone());
        world
            .wait(namespaces.patch(&name, &PatchParams::apply("kubectl"), &Patch::Apply(object)))
            .expect("the namespace is accepted");
        let accounts = Api::<ServiceAccount>::namespaced(world.client.clone(), &name);
        eventually("the default ServiceAccount", Duration::from_secs(20), || {
            world.wait(accounts.get("default")).map_err(|error| error.to_string())
        });
        Self { name, world }
    }

    /// Does not wait, because the control plane stops with the last test.
    async fn delete(&self) -> kube::Result<()> {
        let client = &self.world.client;
        Api::<Namespace>::all(client.clone()).delete(&self.name, &DeleteParams::default()).await?;
        // Objects with the finalizer of a stopped operator would never be deleted, and the namespace
        // controller would retry without end, which adds up with a hundred namespaces.
        let patch = Patch::Merge(serde_json::json!({"metadata": {"finalizers": null}}));
        for kind in [
            ApiResource::erase::<crd::QuorateCluster>(&()),
            ApiResource::erase::<crd::QuorateMember>(&()),
            ApiResource::erase::<crd::QuorateBackup>(&()),
        ] {
            let api = Api::<DynamicObject>::namespaced_with(client.clone(), &self.name, &kind);
            for object in api.list(&ListParams::default()).await? {
                // It may have been deleted since.
                let _ = api.patch(&object.name_any(), &PatchParams::default(), &patch).await;
            }
        }
        Ok(())
    }
}

impl Drop for Ns {
    fn drop(&mut self) {
        // The test may have deleted it.
        let _ = self.world.wait(self.delete());
        self.world.kubelet.remove_member_proxy(&self.name);
    }
}
