//! A fake scheduler, volume controller and kubelet: Pods become processes of this machine.
//!
//! ```text
//! claim   → a directory, Bound         Pod without a node → bound to n1, n2 or n3
//! Secret  → files of the Pods that mount it, replaced within a second
//! Pod     → the container's arguments as a process, with the address on which it listens
//! process → status: Running, restarts, Ready from the readiness probe
//! deleted → SIGTERM, SIGKILL after the grace period, then the object is removed
//! ```
//!
//! It checks all objects ten times a second, from a cache that watches update. Failures that a test
//! injects (processes, nodes, volumes, images, scheduling) last until the test removes them.
//!
//! Each namespace is checked by a task of its own. The start of a Pod takes several checks, and none
//! of them may wait for the probes and API requests of all other tests.

mod objects;
mod status;
mod tasks;
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use futures::StreamExt as _;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, Secret, Volume};
use k8s_openapi::jiff::Timestamp;
use kube::api::{DeleteParams, Patch, PatchParams, PostParams, Preconditions};
use kube::runtime::{WatchStreamExt as _, reflector, watcher};
use kube::{Api, Client, ResourceExt as _};
use rustix::process::{Pid, kill_process};
use serde_json::{Value, json};
use testkit::Signal;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::task::JoinHandle;

use self::objects::Objects;
use self::status::{Report, Runs};
use crate::control::kill_with_thread;
use crate::member_proxy::MemberProxy;
use crate::world::run_on_spawner;

const SYNC_INTERVAL: Duration = Duration::from_millis(100);

/// Interval of the readiness probe; for ready processes it may be longer.
const PROBE_INTERVAL: Duration = Duration::from_millis(300);

/// The first back-off of a process that exits repeatedly.
const BACKOFF: Duration = Duration::from_millis(200);

/// Pods and claims with this label are left alone. A test may make them unreadable.
pub(crate) const IGNORED_LABEL: &str = "test.quorate.dev/ignored";

const MOUNT: &str = "/var/lib/quorate";

/// Time between two reads of a mounted Secret. A real kubelet takes up to two minutes.
const SECRET_INTERVAL: Duration = Duration::from_secs(1);

const NODES: [&str; 5] = ["n1", "n2", "n3", "n4", "n5"];

type Name = (String, String);

#[derive(Clone)]
pub(crate) struct Kubelet {
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    dir: PathBuf,
    running: BTreeMap<String, Running>,
    /// By UID of the Pod.
    tasks: BTreeMap<String, tasks::Task>,
    /// The init container of each Pod, by its UID.
    init: BTreeMap<String, Runs>,
    /// The last status that was written, by UID of the Pod.
    reported: BTreeMap<String, Value>,
    /// Suffix of the image's name, and the program.
    images: Vec<(String, PathBuf)>,
    /// Pods whose process must not run.
    stopped: BTreeSet<Name>,
    /// Nodes that do not report, by namespace, because tests must not affect each other.
    silent_nodes: BTreeSet<Name>,
    /// Namespaces whose Pods are unschedulable.
    unschedulable_namespaces: BTreeSet<String>,
    /// Probe interval of ready processes; [`PROBE_INTERVAL`] by default.
    ready_probe_interval: Option<Duration>,
    /// Proxies in front of the members of a namespace.
    member_proxies: BTreeMap<String, MemberProxy>,
    /// Namespaces whose volumes cannot be mounted.
    unmountable: BTreeSet<String>,
    /// Pods whose volume is on a node that accepts no Pods.
    unschedulable_pods: BTreeSet<Name>,
    /// When the Secret of a Pod was read, by UID of the Pod.
    secrets_read: BTreeMap<String, Instant>,
}

struct Running {
    name: Name,
    node: String,
    address: String,
    child: Option<Child>,
    log: PathBuf,
    runs: Runs,
    /// Whether this run has passed the startup probe.
    started: bool,
    terminated_at: Option<Instant>,
    probed_at: Option<Instant>,
    ready: bool,
    ready_changed: Timestamp,
}

impl Kubelet {
    pub(crate) fn start(runtime: &tokio::runtime::Runtime, client: Client, dir: PathBuf) -> Self {
        fs::create_dir_all(&dir).expect("the test directory is writable");
        // The next version is the same program, for the tests of the order of an upgrade.
        let versions = [testkit::VERSION.to_owned(), testkit::later_version(1)];
        let images = versions.map(|tag| (format!("quorate:{tag}"), testkit::quorate())).into();
        let kubelet =
            Self { state: Arc::new(Mutex::new(State { dir, images, ..State::default() })) };
        runtime.spawn(kubelet.clone().watch(client));
        kubelet
    }

    fn with<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        change(&mut self.state.lock().expect("the mutex is not poisoned"))
    }

    /// Sets the program of images whose name has this suffix.
    pub(crate) fn add_image(&self, suffix: &str, program: PathBuf) {
        self.with(|state| state.images.push((suffix.to_owned(), program)));
    }

    /// kill -9. The process is restarted.
    pub(crate) fn kill(&self, namespace: &str, pod: &str) {
        self.signal(namespace, pod, Signal::KILL);
    }

    pub(crate) fn signal(&self, namespace: &str, pod: &str, signal: Signal) {
        self.with(|state| {
            for running in state.running.values() {
                if running.name == (namespace.to_owned(), pod.to_owned()) {
                    running.signal(signal);
                }
            }
        });
    }

    /// kill -9. The process is not restarted until [`Self::allow_start`].
    pub(crate) fn stop(&self, namespace: &str, pod: &str) {
        self.with(|state| {
            state.stopped.insert((namespace.to_owned(), pod.to_owned()));
        });
        self.kill(namespace, pod);
    }

    pub(crate) fn allow_start(&self, namespace: &str, pod: &str) {
        self.with(|state| {
            state.stopped.remove(&(namespace.to_owned(), pod.to_owned()));
        });
    }

    pub(crate) fn node_of(&self, namespace: &str, pod: &str) -> Option<String> {
        self.with(|state| {
            state
                .running
                .values()
                .find(|running| running.name == (namespace.to_owned(), pod.to_owned()))
                .map(|running| running.node.clone())
        })
    }

    /// A node stops reporting, and its processes are killed.
    pub(crate) fn fail_node(&self, namespace: &str, node: &str) {
        self.with(|state| {
            state.silent_nodes.insert((namespace.to_owned(), node.to_owned()));
            for running in state.running.values() {
                if running.node == node && running.name.0 == namespace {
                    running.signal(Signal::KILL);
                }
            }
        });
    }

    /// A node stops reporting, and its processes are paused until it reports again.
    pub(crate) fn partition_node(&self, namespace: &str, node: &str) {
        self.with(|state| {
            state.silent_nodes.insert((namespace.to_owned(), node.to_owned()));
            for running in state.running.values_mut() {
                if running.node == node && running.name.0 == namespace {
                    running.signal(Signal::STOP);
                    running.ready = false;
                }
            }
        });
    }

    pub(crate) fn restore_node(&self, namespace: &str, node: &str) {
        self.with(|state| {
            state.silent_nodes.remove(&(namespace.to_owned(), node.to_owned()));
            for running in state.running.values() {
                if running.node == node && running.name.0 == namespace {
                    running.signal(Signal::CONT);
                }
            }
        });
    }

    /// Sets the proxy that members of a namespace use from their next start on.
    pub(crate) fn set_member_proxy(&self, namespace: &str, proxy: MemberProxy) {
        self.with(|state| state.member_proxies.insert(namespace.to_owned(), proxy));
    }

    pub(crate) fn remove_member_proxy(&self, namespace: &str) {
        self.with(|state| state.member_proxies.remove(namespace));
    }

    pub(crate) fn member_proxy(&self, namespace: &str) -> Option<MemberProxy> {
        self.with(|state| state.member_proxies.get(namespace).cloned())
    }

    /// Sets whether Pods of a namespace can be scheduled.
    pub(crate) fn set_schedulable(&self, namespace: &str, schedulable: bool) {
        self.with(|state| {
            if schedulable {
                state.unschedulable_namespaces.remove(namespace);
            } else {
                state.unschedulable_namespaces.insert(namespace.to_owned());
            }
        });
    }

    /// Sets whether volumes can be mounted for the Pods of a namespace. The Pods are scheduled in
    /// both cases.
    pub(crate) fn set_mountable(&self, namespace: &str, mountable: bool) {
        self.with(|state| {
            if mountable {
                state.unmountable.remove(namespace);
            } else {
                state.unmountable.insert(namespace.to_owned());
            }
        });
    }

    /// Makes a Pod unschedulable, as if the node of its volume did not exist.
    pub(crate) fn make_unschedulable(&self, namespace: &str, pod: &str) {
        self.with(|state| {
            state.unschedulable_pods.insert((namespace.to_owned(), pod.to_owned()));
        });
    }

    pub(crate) fn make_schedulable(&self, namespace: &str, pod: &str) {
        let name = (namespace.to_owned(), pod.to_owned());
        self.with(|state| state.unschedulable_pods.remove(&name));
    }

    /// Sets a longer probe interval for ready processes, for tests with many of them.
    pub(crate) fn probe_ready_every(&self, pause: Duration) {
        self.with(|state| state.ready_probe_interval = Some(pause));
    }

    /// kill -9, and deletes the data before the process is restarted.
    pub(crate) fn empty_volume(&self, namespace: &str, pod: &str, claim_uid: &str) {
        self.stop(namespace, pod);
        let dir = self.volume(claim_uid);
        self.with(|state| {
            for running in state.running.values_mut() {
                if running.name == (namespace.to_owned(), pod.to_owned()) {
                    running.kill_and_wait();
                }
            }
        });
        fs::remove_dir_all(&dir).expect("the volume exists");
        fs::create_dir_all(&dir).expect("the test directory is writable");
        self.allow_start(namespace, pod);
    }

    /// The directory of a claim.
    pub(crate) fn volume(&self, claim_uid: &str) -> PathBuf {
        self.with(|state| state.dir.join("volumes").join(claim_uid))
    }

    /// Addresses of the ready processes of a namespace.
    pub(crate) fn ready_addresses(&self, namespace: &str) -> Vec<String> {
        self.with(|state| {
            state
                .running
                .values()
                .filter(|pod| pod.name.0 == namespace && pod.ready)
                .map(|pod| pod.address.clone())
                .collect()
        })
    }

    /// The directories in which the running Pods of a namespace have the files of their Secret.
    pub(crate) fn secret_dirs(&self, namespace: &str) -> Vec<PathBuf> {
        self.with(|state| {
            let running = state.running.iter();
            running
                .filter(|(_, pod)| pod.name.0 == namespace && pod.child.is_some())
                .map(|(uid, _)| secret_dir(&state.dir, uid))
                .collect()
        })
    }

    /// Running processes of a namespace: Pod and process ID.
    pub(crate) fn processes(&self, namespace: &str) -> Vec<(String, u32)> {
        self.with(|state| {
            state
                .running
                .values()
                .filter(|pod| pod.name.0 == namespace)
                .filter_map(|pod| Some((pod.name.1.clone(), pod.child.as_ref()?.id())))
                .collect()
        })
    }

    /// The log of a Pod's process, including earlier starts.
    pub(crate) fn log(&self, namespace: &str, pod: &str) -> String {
        let path = self.with(|state| log_path(&state.dir, namespace, pod));
        String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned()
    }

    async fn watch(self, client: Client) {
        let config = watcher::Config::default().labels(&format!("!{IGNORED_LABEL}"));
        let (pods, pods_writer) = reflector::store::<Pod>();
        let (claims, claims_writer) = reflector::store::<PersistentVolumeClaim>();
        tokio::spawn(
            reflector(pods_writer, watcher(Api::all(client.clone()), config.clone()))
                .default_backoff()
                .for_each(|_| futures::future::ready(())),
        );
        tokio::spawn(
            reflector(claims_writer, watcher(Api::all(client.clone()), config))
                .default_backoff()
                .for_each(|_| futures::future::ready(())),
        );
        pods.wait_until_ready().await.expect("the watch continues");
        claims.wait_until_ready().await.expect("the watch continues");
        let mut syncs = BTreeMap::<String, (Arc<Objects>, JoinHandle<()>)>::new();
        loop {
            syncs.retain(|_, (_, task)| !task.is_finished());
            let namespaces = Objects::by_namespace(claims.state(), pods.state());
            // A sync that still has a deleted Pod would start its process again.
            let in_use = syncs.values().map(|(objects, _)| &**objects);
            let uids = namespaces.values().chain(in_use).flat_map(Objects::uids).collect();
            self.kill_orphans(&uids);
            self.remove_volumes(&uids);
            for (namespace, objects) in namespaces {
                syncs.entry(namespace).or_insert_with(|| {
                    let objects = Arc::new(objects);
                    let sync = self.clone().sync_namespace(client.clone(), Arc::clone(&objects));
                    (objects, tokio::spawn(sync))
                });
            }
            tokio::time::sleep(SYNC_INTERVAL).await;
        }
    }

    async fn sync_namespace(self, client: Client, objects: Arc<Objects>) {
        for claim in &objects.claims {
            if let Err(error) = self.bind_claim(&client, claim).await {
                eprintln!("fake kubelet: claim {}: {error}", claim.name_any());
            }
        }
        for pod in &objects.pods {
            match self.sync_pod(&client, pod, &objects.claims).await {
                // The object has changed. The next check uses its new state.
                Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409 | 422) => {}
                Err(error) => eprintln!("fake kubelet: pod {}: {error}", pod.name_any()),
                Ok(()) => {}
            }
        }
    }

    /// Binds a claim to a directory, unless no provisioner serves its class.
    async fn bind_claim(
        &self,
        client: &Client,
        claim: &PersistentVolumeClaim,
    ) -> Result<(), kube::Error> {
        let phase = claim.status.as_ref().and_then(|status| status.phase.clone());
        let class = claim.spec.as_ref().and_then(|spec| spec.storage_class_name.clone());
        if matches!(phase.as_deref(), Some("Bound" | "Lost"))
            || class.is_some_and(|class| class == "missing")
            || claim.metadata.deletion_timestamp.is_some()
        {
            return Ok(());
        }
        let namespace = claim.namespace().unwrap_or_default();
        let uid = claim.uid().unwrap_or_default();
        fs::create_dir_all(self.volume(&uid)).expect("the test directory is writable");
        let api: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), &namespace);
        let capacity = &json!(claim.spec)["resources"]["requests"];
        let status = json!({"status": {"phase": "Bound", "capacity": capacity}});
        match api
            .patch_status(&claim.name_any(), &PatchParams::default(), &Patch::Merge(&status))
            .await
        {
            Err(kube::Error::Api(status)) if status.code == 404 => Ok(()),
            other => other.map(|_| ()),
        }
    }

    /// Removes the directories of deleted claims and Pods.
    fn remove_volumes(&self, current: &BTreeSet<String>) {
        let dir = self.with(|state| state.dir.join("volumes"));
        for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
            let uid = entry.file_name().to_string_lossy().into_owned();
            if !current.contains(&uid) {
                let _ = fs::remove_dir_all(entry.path());
            }
        }
    }

    async fn sync_pod(
        &self,
        client: &Client,
        pod: &Pod,
        claims: &[Arc<PersistentVolumeClaim>],
    ) -> Result<(), kube::Error> {
        let namespace = pod.namespace().unwrap_or_default();
        let name = pod.name_any();
        let api: Api<Pod> = Api::namespaced(client.clone(), &namespace);
        let node = pod.spec.as_ref().and_then(|spec| spec.node_name.clone());
        let Some(node) = node else {
            return self.schedule(&api, pod, claims).await;
        };
        if self.with(|state| state.silent_nodes.contains(&(namespace.clone(), node.clone()))) {
            return Ok(());
        }
        let uid = pod.uid().unwrap_or_default();
        if pod.metadata.deletion_timestamp.is_some() {
            let grace = pod
                .metadata
                .deletion_grace_period_seconds
                .and_then(|seconds| u64::try_from(seconds).ok())
                .unwrap_or(30);
            if self.terminate(&uid, Duration::from_secs(grace)) {
                let now = DeleteParams {
                    grace_period_seconds: Some(0),
                    preconditions: Some(Preconditions { uid: Some(uid), resource_version: None }),
                    ..DeleteParams::default()
                };
                api.delete(&name, &now).await?;
            }
            return Ok(());
        }
        let mut report = Report::default();
        self.run_containers(client, pod, &node, claims, &mut report).await?;
        self.report_status(&api, &uid, &name, report.status(pod)).await
    }

    /// Takes the steps of a start in order, as far as they succeed.
    async fn run_containers(
        &self,
        client: &Client,
        pod: &Pod,
        node: &str,
        claims: &[Arc<PersistentVolumeClaim>],
        report: &mut Report,
    ) -> Result<(), kube::Error> {
        let namespace = pod.namespace().unwrap_or_default();
        let uid = pod.uid().unwrap_or_default();
        let Some(program) = self.program_of(pod) else {
            report.add(status::without_image(pod));
            return Ok(());
        };
        let started = self.with(|state| state.running.contains_key(&uid));
        if !started && self.with(|state| state.unmountable.contains(&namespace)) {
            report.is_unprepared = true;
            return Ok(());
        }
        if !self.sync_task(client, pod, report).await? {
            return Ok(());
        }
        if !self.mount_secret(client, pod, &uid).await? {
            report.is_unprepared = true;
            return Ok(());
        }
        if self.run_init_container(pod, &program, claims, report) == Some(false) {
            return Ok(());
        }
        self.ensure_running(pod, &uid, node, &program, claims);
        self.probe(&uid).await;
        self.with(|state| state.running.get(&uid).map(|running| running.report(pod, report)));
        Ok(())
    }

    /// Writes the files of a Pod's certificate and token key. Returns whether they exist.
    async fn mount_secret(
        &self,
        client: &Client,
        pod: &Pod,
        uid: &str,
    ) -> Result<bool, kube::Error> {
        let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
        let secret = |volume: &Volume| volume.secret.as_ref()?.secret_name.clone();
        let (jwt, others): (Vec<_>, Vec<_>) =
            volumes.partition(|volume| volume.name == "quorate-jwt");
        for (volumes, key) in [(jwt, format!("{uid}-jwt")), (others, uid.to_owned())] {
            if let Some(name) = volumes.into_iter().find_map(secret)
                && !self.mount_one_secret(client, pod, &name, &key).await?
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// `uid` names the directory.
    async fn mount_one_secret(
        &self,
        client: &Client,
        pod: &Pod,
        name: &str,
        uid: &str,
    ) -> Result<bool, kube::Error> {
        let dir = self.with(|state| secret_dir(&state.dir, uid));
        let is_recent = self.with(|state| {
            let read = state.secrets_read.get(uid);
            read.is_some_and(|at| at.elapsed() < SECRET_INTERVAL)
        });
        if !is_recent {
            let api: Api<Secret> =
                Api::namespaced(client.clone(), &pod.namespace().unwrap_or_default());
            if let Some(secret) = api.get_opt(name).await? {
                write_secret(&dir, &secret);
            }
            self.with(|state| state.secrets_read.insert(uid.to_owned(), Instant::now()));
        }
        Ok(dir.exists())
    }

    /// Schedules a Pod if there is a node and its volumes are bound.
    async fn schedule(
        &self,
        api: &Api<Pod>,
        pod: &Pod,
        claims: &[Arc<PersistentVolumeClaim>],
    ) -> Result<(), kube::Error> {
        let namespace = pod.namespace().unwrap_or_default();
        let name = pod.name_any();
        if pod.metadata.deletion_timestamp.is_some() {
            api.delete(&name, &DeleteParams::default().grace_period(0)).await?;
            return Ok(());
        }
        let unbound = claims_of(pod).into_iter().find(|expected| {
            !claims.iter().any(|claim| {
                claim.namespace().as_deref() == Some(&namespace)
                    && claim.name_any() == *expected
                    && claim.metadata.deletion_timestamp.is_none()
                    && claim.status.as_ref().and_then(|status| status.phase.as_deref())
                        == Some("Bound")
            })
        });
        let (schedulable, node_available) = self.with(|state| {
            let schedulable = !state.unschedulable_namespaces.contains(&namespace);
            let pod = (namespace.clone(), name.clone());
            (schedulable, !state.unschedulable_pods.contains(&pod))
        });
        let message = match unbound {
            Some(claim) => Some(format!("persistentvolumeclaim {claim:?} is not bound")),
            None if !schedulable => {
                Some("0/5 nodes are available: 5 Insufficient memory.".to_owned())
            }
            None if !node_available => {
                let message = "0/5 nodes are available: 5 node(s) didn't match PersistentVolume's node affinity.";
                Some(message.to_owned())
            }
            None => None,
        };
        if let Some(message) = message {
            let condition = json!({"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": message});
            let status = json!({"phase": "Pending", "conditions": [condition]});
            return self.report_status(api, &pod.uid().unwrap_or_default(), &name, status).await;
        }
        let node = self.with(|state| {
            let load = |node: &str| {
                state
                    .running
                    .values()
                    .filter(|pod| pod.node == node && pod.name.0 == namespace)
                    .count()
            };
            NODES
                .iter()
                .filter(|node| {
                    let node = (namespace.clone(), (**node).to_owned());
                    !state.silent_nodes.contains(&node)
                })
                .min_by_key(|node| load(node))
                .map(|node| (*node).to_owned())
        });
        let Some(node) = node else { return Ok(()) };
        let binding = json!({
            "apiVersion": "v1", "kind": "Binding",
            "metadata": {"name": name, "namespace": namespace},
            "target": {"apiVersion": "v1", "kind": "Node", "name": node},
        });
        api.create_subresource::<Value, Value>("binding", &name, &PostParams::default(), &binding)
            .await
            .map(|_| ())
    }

    fn program_of(&self, pod: &Pod) -> Option<PathBuf> {
        let image = pod.spec.as_ref()?.containers.first()?.image.clone()?;
        self.with(|state| {
            state
                .images
                .iter()
                .rev()
                .find(|(suffix, _)| image.ends_with(suffix.as_str()))
                .map(|(_, program)| program.clone())
        })
    }

    /// Runs the Pod's init container to completion, and returns whether it has succeeded. It is quick, so
    /// it may block the other checks.
    fn run_init_container(
        &self,
        pod: &Pod,
        program: &Path,
        claims: &[Arc<PersistentVolumeClaim>],
        report: &mut Report,
    ) -> Option<bool> {
        let mut all = pod.spec.as_ref()?.init_containers.as_ref()?.iter();
        let init = all.find(|container| container.name != manifests::backup::PROGRAM)?;
        let namespace = pod.namespace()?;
        let name = pod.name_any();
        let uid = pod.uid()?;
        let volume = self.volume(&volume_of(pod, claims)?);
        let mut runs = self.with(|state| state.init.remove(&uid)).unwrap_or_default();
        if runs.exit_code() != Some(0) && runs.may_start() {
            let path = self.with(|state| log_path(&state.dir, &namespace, &name));
            let log = File::options()
                .create(true)
                .append(true)
                .open(&path)
                .expect("the test directory is writable");
            runs.start();
            let exit = Command::new(program)
                .args(words(init.args.as_deref().unwrap_or_default(), &volume))
                .env_clear()
                .stdin(Stdio::null())
                .stdout(log.try_clone().expect("the descriptor can be duplicated"))
                .stderr(log)
                .status()
                .expect("the program can be started");
            runs.exit(exit, &status::end_of_log(&path, exit), BACKOFF);
        }
        let has_succeeded = runs.exit_code() == Some(0);
        report.add(runs.status(init, !has_succeeded));
        self.with(|state| state.init.insert(uid, runs));
        Some(has_succeeded)
    }

    /// Starts or restarts the process of a Pod if it does not run.
    fn ensure_running(
        &self,
        pod: &Pod,
        uid: &str,
        node: &str,
        program: &Path,
        claims: &[Arc<PersistentVolumeClaim>],
    ) {
        let namespace = pod.namespace().unwrap_or_default();
        let name = pod.name_any();
        let Some(volume) = volume_of(pod, claims) else {
            return;
        };
        self.with(|state| {
            let stopped = state.stopped.contains(&(namespace.clone(), name.clone()));
            let volume = state.dir.join("volumes").join(volume);
            let log = log_path(&state.dir, &namespace, &name);
            let certificates = secret_dir(&state.dir, uid).display().to_string();
            let jwt = secret_dir(&state.dir, &format!("{uid}-jwt")).display().to_string();
            let args = arguments(pod, &volume).into_iter();
            let mut args: Vec<String> = args
                .map(|word| word.replace(manifests::TLS_PATH, &certificates))
                .map(|word| word.replace(manifests::JWT_PATH, &jwt))
                .collect();
            let address = address(&args);
            if let Some(proxy) = state.member_proxies.get(&namespace) {
                args = proxy.listen_before(&address, args);
            }
            let running = state.running.entry(uid.to_owned()).or_insert_with(|| Running {
                name: (namespace.clone(), name.clone()),
                node: node.to_owned(),
                address,
                child: None,
                log: log.clone(),
                runs: Runs::default(),
                started: false,
                terminated_at: None,
                probed_at: None,
                ready: false,
                ready_changed: Timestamp::now(),
            });
            running.check_exit();
            if !stopped && running.runs.may_start() {
                running.start(program, &args, variables(pod), &log);
            }
        });
    }

    async fn probe(&self, uid: &str) {
        let address = self.with(|state| {
            let ready_interval = state.ready_probe_interval;
            let running = state.running.get_mut(uid)?;
            let pause = ready_interval.filter(|_| running.ready).unwrap_or(PROBE_INTERVAL);
            if running.child.is_none() {
                running.set_ready(false);
                return None;
            }
            if running.probed_at.is_some_and(|at| at.elapsed() < pause) {
                return None;
            }
            running.probed_at = Some(Instant::now());
            Some(running.address.clone())
        });
        let Some(address) = address else { return };
        let mut listens = false;
        let ready =
            tokio::time::timeout(Duration::from_millis(500), readyz(&address, &mut listens))
                .await
                .unwrap_or(false);
        self.with(|state| {
            if let Some(running) = state.running.get_mut(uid) {
                running.started |= listens;
                running.set_ready(ready && running.child.is_some());
            }
        });
    }

    /// Terminates the process of a deleted Pod. Returns whether it has exited.
    fn terminate(&self, uid: &str, grace: Duration) -> bool {
        self.with(|state| {
            state.tasks.remove(uid);
            let Some(running) = state.running.get_mut(uid) else {
                return true;
            };
            running.check_exit();
            if running.child.is_none() {
                state.running.remove(uid);
                return true;
            }
            match running.terminated_at {
                None => {
                    running.signal(Signal::TERM);
                    running.terminated_at = Some(Instant::now());
                }
                Some(at) if at.elapsed() > grace => running.signal(Signal::KILL),
                Some(_) => {}
            }
            false
        })
    }

    /// Kills processes whose Pods are deleted, except on nodes that do not report.
    fn kill_orphans(&self, current: &BTreeSet<String>) {
        self.with(|state| {
            state.tasks.retain(|uid, _| current.contains(uid));
            state.init.retain(|uid, _| current.contains(uid));
            state.reported.retain(|uid, _| current.contains(uid));
            let silent = state.silent_nodes.clone();
            state.running.retain(|uid, running| {
                let node = (running.name.0.clone(), running.node.clone());
                if current.contains(uid) || silent.contains(&node) {
                    return true;
                }
                running.kill_and_wait();
                false
            });
        });
    }

    /// Writes the status of a Pod if it differs from the last one written.
    async fn report_status(
        &self,
        api: &Api<Pod>,
        uid: &str,
        name: &str,
        status: Value,
    ) -> Result<(), kube::Error> {
        if self.with(|state| state.reported.get(uid) == Some(&status)) {
            return Ok(());
        }
        api.patch_status(
            name,
            &PatchParams::default(),
            &Patch::Strategic(json!({"metadata": {"uid": uid}, "status": status})),
        )
        .await?;
        self.with(|state| state.reported.insert(uid.to_owned(), status));
        Ok(())
    }
}

impl Running {
    fn start(
        &mut self,
        program: &Path,
        args: &[String],
        variables: Vec<(String, String)>,
        log: &Path,
    ) {
        let program = program.to_owned();
        let args = args.to_owned();
        let log = log.to_owned();
        let child = run_on_spawner(move || {
            let log = File::options()
                .create(true)
                .append(true)
                .open(log)
                .expect("the test directory is writable");
            kill_with_thread(&mut Command::new(program))
                .args(args)
                .env_clear()
                .envs(variables)
                .stdin(Stdio::null())
                .stdout(log.try_clone().expect("the descriptor can be duplicated"))
                .stderr(log)
                .spawn()
                .expect("the program can be started")
        });
        self.child = Some(child);
        self.started = false;
        self.runs.start();
    }

    /// Checks whether the process has exited, and computes when to restart it.
    fn check_exit(&mut self) {
        let Some(child) = self.child.as_mut() else {
            return;
        };
        let Ok(Some(status)) = child.try_wait() else {
            return;
        };
        self.child = None;
        self.runs.exit(status, &status::end_of_log(&self.log, status), BACKOFF);
    }

    fn kill_and_wait(&mut self) {
        if let Some(child) = &mut self.child {
            // The process may have exited.
            let _ = child.kill();
            let _ = child.wait();
        }
        self.check_exit();
    }

    fn signal(&self, signal: Signal) {
        if let Some(child) = &self.child {
            // The child was not waited for, so its ID is not reused.
            let _ = kill_process(Pid::from_child(child), signal);
        }
    }

    fn set_ready(&mut self, ready: bool) {
        if self.ready != ready {
            self.ready = ready;
            self.ready_changed = Timestamp::now();
        }
    }

    fn report(&self, pod: &Pod, report: &mut Report) {
        let spec = pod.spec.as_ref().expect("a Pod has a spec");
        let mut status = self.runs.status(&spec.containers[0], true);
        status["ready"] = json!(self.ready);
        status["started"] = json!(self.started && self.child.is_some());
        report.add(status);
        report.address = Some(self.address.clone());
        report.ready_changed = Some(self.ready_changed);
    }
}

fn claims_of(pod: &Pod) -> Vec<String> {
    pod.spec
        .iter()
        .flat_map(|spec| spec.volumes.iter().flatten())
        .filter_map(|volume| Some(volume.persistent_volume_claim.as_ref()?.claim_name.clone()))
        .collect()
}

fn volume_of(pod: &Pod, claims: &[Arc<PersistentVolumeClaim>]) -> Option<String> {
    let Some(expected) = claims_of(pod).into_iter().next() else {
        // An emptyDir.
        return pod.uid();
    };
    let claim = claims
        .iter()
        .find(|claim| claim.namespace() == pod.namespace() && claim.name_any() == expected)?;
    claim.uid()
}

/// The container's arguments with the volume's directory in place of the mount path.
fn arguments(pod: &Pod, volume: &Path) -> Vec<String> {
    let container = pod.spec.as_ref().and_then(|spec| spec.containers.first());
    let args = container.and_then(|container| container.args.as_deref());
    words(args.unwrap_or_default(), volume)
}

fn words(args: &[String], volume: &Path) -> Vec<String> {
    args.iter().map(|word| word.replace(MOUNT, &volume.display().to_string())).collect()
}

/// The host on which a process listens for clients.
fn address(args: &[String]) -> String {
    args.iter()
        .find_map(|word| word.strip_prefix("--listen-client-urls="))
        .and_then(|url| url.split_once("://")?.1.split([':', ',']).next())
        .unwrap_or("127.0.0.1")
        .to_owned()
}

fn secret_dir(dir: &Path, pod_uid: &str) -> PathBuf {
    dir.join("secrets").join(pod_uid)
}

/// Replaces the files of a Secret all at once, as the kubelet does: they are symbolic links into a
/// directory that is itself a symbolic link.
pub(crate) fn write_secret(dir: &Path, secret: &Secret) {
    let version = secret.resource_version().unwrap_or_default();
    let files = dir.join(format!("..{version}"));
    if files.exists() {
        return;
    }
    fs::create_dir_all(&files).expect("the test directory is writable");
    for (key, value) in secret.data.iter().flatten() {
        fs::write(files.join(key), &value.0).expect("the test directory is writable");
        let link = dir.join(key);
        if fs::symlink_metadata(&link).is_err() {
            let target = Path::new("..data").join(key);
            symlink(target, link).expect("the test directory is writable");
        }
    }
    let new = dir.join("..new");
    symlink(&files, &new).expect("the test directory is writable");
    fs::rename(&new, dir.join("..data")).expect("the test directory is writable");
}

/// The variables of the member's container that have their value in the Pod.
fn variables(pod: &Pod) -> Vec<(String, String)> {
    let member = pod.spec.iter().filter_map(|spec| spec.containers.first());
    let all = member.flat_map(|container| container.env.iter().flatten());
    all.filter_map(|variable| Some((variable.name.clone(), variable.value.clone()?))).collect()
}

fn log_path(dir: &Path, namespace: &str, pod: &str) -> PathBuf {
    dir.join(format!("{namespace}.{pod}.log"))
}

async fn readyz(address: &str, listens: &mut bool) -> bool {
    let Ok(mut stream) = tokio::net::TcpStream::connect((address, 2381)).await else {
        return false;
    };
    *listens = true;
    let path = manifests::READINESS_PATH;
    let request = format!("GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    if stream.write_all(request.as_bytes()).await.is_err() {
        return false;
    }
    let mut response = Vec::new();
    let _ = stream.read_to_end(&mut response).await;
    response.starts_with(b"HTTP/1.1 200")
}
