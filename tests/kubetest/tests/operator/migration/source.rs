//! Real etcd as the Pods of a StatefulSet, with a Service, and with the habits of Bitnami's chart.
//!
//! A thread takes the place of the controllers: it runs as many processes as the StatefulSet has
//! replicas, and gives the clients the members that the Service selects.

mod pods;

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::JoinHandle;
use std::time::Duration;

use api::etcdserverpb as pb;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Service;
use kube::Api;
use serde_json::{Value, json};
use testkit::pki::{Authority, Request};
use testkit::proxy::{ANY_PORT, Proxy, Route};
use testkit::{Etcdctl, Kind, Member, eventually, initial_cluster, ports, tool};

use super::PATIENCE;
use super::clients::{Clients, Dialer, Load};
use crate::cluster::Cluster;
use crate::tls::secret;
use crate::world::{World, workspace};

pub(crate) const PASSWORD: &str = "s3cret";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    Open,
    /// A root password and JSON Web Tokens, without TLS.
    Bitnami,
    /// Certificates for clients and peers, and a root password with simple tokens.
    Tls,
    /// The same, but clients need no certificate, and the tokens are JSON Web Tokens.
    TlsWithoutCertificates,
}

pub(crate) struct Source {
    pub access: Access,
    /// With a token of root that is kept until the end.
    pub dialer: Dialer,
    pub authority: Authority,
    pods: Arc<Mutex<Pods>>,
    is_dropped: Arc<AtomicBool>,
    controller: Option<JoinHandle<()>>,
}

pub(crate) struct Pods {
    pub members: Vec<Member>,
    /// The controller leaves the processes to the test.
    pub is_manual: bool,
    /// The processes have no Pods.
    pub is_outside: bool,
    /// A Pod that stops removes its own member first, as up to version 10 of Bitnami's chart.
    pub has_pre_stop: bool,
    pub clients: Option<Arc<Clients>>,
    /// How often a removed member has added itself again.
    pub returns: usize,
    /// The client URLs of the members that the Service selects. They can be read while a Pod stops.
    selected: Arc<Mutex<Vec<String>>>,
    program: PathBuf,
    dir: PathBuf,
    host: Option<&'static str>,
    scheme: &'static str,
    flags: Vec<String>,
    etcdctl_flags: Vec<(&'static str, String)>,
}

impl Source {
    /// Starts the members, and creates the objects of a release with the name `etcd`, unless Helm has.
    pub(crate) fn start(
        cluster: &Cluster,
        program: &str,
        replicas: usize,
        access: Access,
    ) -> Source {
        Self::start_at(cluster, program, replicas, access, None)
    }

    /// The directory with the data of all members. A start keeps what it contains.
    pub(crate) fn dir(cluster: &Cluster) -> PathBuf {
        let name = format!("etcd-{}", cluster.ns.name);
        cluster.world().dir().join(name)
    }

    /// With a `host`, the members have the same URLs in each run.
    pub(crate) fn start_at(
        cluster: &Cluster,
        program: &str,
        replicas: usize,
        access: Access,
        host: Option<&'static str>,
    ) -> Source {
        let dir = Self::dir(cluster);
        std::fs::create_dir_all(&dir).unwrap();
        let authority = Authority::new(&dir, "ca");
        let mut pods = Pods {
            members: Vec::new(),
            is_manual: false,
            is_outside: false,
            has_pre_stop: false,
            clients: None,
            returns: 0,
            selected: Arc::default(),
            program: tool(program)
                .unwrap_or_else(|| panic!("{program} is missing; run `make tools`")),
            dir,
            host,
            scheme: if matches!(access, Access::Open | Access::Bitnami) { "http" } else { "https" },
            // Each member that joins needs a snapshot.
            flags: ["--bcrypt-cost=4", "--snapshot-count=500"].map(str::to_owned).into(),
            etcdctl_flags: vec![
                ("--dial-timeout", "20s".into()),
                ("--command-timeout", "20s".into()),
            ],
        };
        let mut dialer = Dialer::default();
        let mut key = workspace().join("node/crates/jwt/testdata/rsa.pem");
        let is_installed =
            cluster.kubectl(&["get", "secrets", "-l", "owner=helm"]).contains("helm");
        if is_installed {
            key = pods.dir.join("jwt-token.pem");
            std::fs::write(&key, secret(cluster, "etcd-jwt-token", "jwt-token.pem")).unwrap();
        }
        let has_jwt = matches!(access, Access::Bitnami | Access::TlsWithoutCertificates);
        if has_jwt {
            let token = format!("jwt,priv-key={},sign-method=RS256,ttl=1h", key.display());
            pods.flags.push(format!("--auth-token={token}"));
        }
        match access {
            Access::Open | Access::Bitnami => {}
            Access::TlsWithoutCertificates => {
                let mut flags = authority.mutual_tls_flags(&authority.issue(&Request::default()));
                flags
                    .retain(|flag| !flag.starts_with("--trusted") && !flag.starts_with("--client"));
                pods.flags.extend(flags);
                pods.etcdctl_flags.push(("--cacert", authority.cert().to_owned()));
                let ca = Some(PathBuf::from(authority.cert()));
                dialer.security = client::Security::new(ca, None, None, false).unwrap();
            }
            Access::Tls => {
                let files = authority.issue(&Request::default());
                let ca = authority.cert();
                pods.flags.extend(authority.mutual_tls_flags(&files));
                let root = authority.issue(&Request {
                    file: "root",
                    common_name: "root",
                    ..Request::default()
                });
                let files = [("--cacert", ca), ("--cert", root.cert()), ("--key", root.key())];
                pods.etcdctl_flags.extend(files.map(|(flag, file)| (flag, file.to_owned())));
                let [ca, cert, key] = files.map(|(_, file)| Some(PathBuf::from(file)));
                dialer.security = client::Security::new(ca, cert, key, false).unwrap();
            }
        }
        (0..replicas).for_each(|_| pods.add_machine());
        let initial = initial_cluster(&pods.members);
        (0..replicas).for_each(|index| pods.spawn(index, std::slice::from_ref(&initial)));
        pods.members.iter_mut().for_each(Member::wait_ready);
        if access != Access::Open {
            let etcdctl = pods.etcdctl();
            etcdctl.ok(&["user", "add", &format!("root:{PASSWORD}")]);
            etcdctl.ok(&["user", "grant-role", "root", "root"]);
            etcdctl.ok(&["auth", "enable"]);
        }
        if has_jwt {
            pods.etcdctl_flags.push(("--user", format!("root:{PASSWORD}")));
            let name = "root".into();
            let password = PASSWORD.into();
            let request = pb::AuthenticateRequest { name, password };
            let login: pb::AuthenticateResponse = eventually("a login", PATIENCE, || {
                dialer.call(
                    &pods.members[0].client_url,
                    "/etcdserverpb.Auth/Authenticate",
                    &request,
                )
            });
            dialer.token = Some(login.token);
        }
        if !is_installed {
            create_objects(cluster, replicas, &std::fs::read_to_string(key).unwrap());
        }

        let pods = Arc::new(Mutex::new(pods));
        let is_dropped = Arc::new(AtomicBool::new(false));
        let world = cluster.world();
        let namespace = cluster.ns.name.clone();
        let shared = Arc::clone(&pods);
        let ends = Arc::clone(&is_dropped);
        let controller = std::thread::spawn(move || {
            while !ends.load(Ordering::Relaxed) {
                control(world, &namespace, &shared);
                std::thread::sleep(Duration::from_millis(300));
            }
        });
        Source { access, dialer, authority, pods, is_dropped, controller: Some(controller) }
    }

    pub(crate) fn pods(&self) -> MutexGuard<'_, Pods> {
        self.pods.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    pub(crate) fn endpoint(&self) -> String {
        self.pods().members[0].client_url.clone()
    }

    /// Clients of the Service.
    pub(crate) fn start_clients(&self, load: Load) -> Arc<Clients> {
        let urls = self.pods().urls();
        let clients = Arc::new(Clients::start(&self.dialer, urls, load));
        self.pods().clients = Some(Arc::clone(&clients));
        clients
    }

    /// Starts a proxy that, like the Service, leads each connection to a selected member.
    pub(crate) fn start_service(&self) -> Proxy {
        let selected = Arc::clone(&self.pods().selected);
        let mut turns = 0..;
        Proxy::start(ANY_PORT, move |_| {
            let urls = selected.lock().unwrap();
            let url = urls.get(turns.next()? % urls.len().max(1))?;
            Some(Route::to(url.split_once("://")?.1))
        })
    }

    /// The sorted names in the member list of the source's own processes.
    pub(crate) fn member_names(&self) -> Vec<String> {
        let etcdctl = self.pods().etcdctl();
        let list = etcdctl.json(&["member", "list"]);
        let names = list["members"].as_array().unwrap().iter();
        let mut names: Vec<String> =
            names.map(|member| member["name"].as_str().unwrap_or("").to_owned()).collect();
        names.sort();
        names
    }
}

impl Drop for Source {
    fn drop(&mut self) {
        self.is_dropped.store(true, Ordering::Relaxed);
        let _ = self.controller.take().map(JoinHandle::join);
    }
}

impl Pods {
    pub(crate) fn add_machine(&mut self) {
        let number = self.members.len();
        let url = |first_port: usize| match self.host {
            Some(host) => format!("{}://{host}:{}", self.scheme, first_port + 2 * number),
            None => format!("{}://127.0.0.1:{}", self.scheme, ports::free()),
        };
        let name = format!("etcd-{number}");
        let mut member = Member::new(Kind::Etcd, &name, url(12379), url(12380), &self.dir);
        member.program = Some(self.program.clone());
        self.members.push(member);
    }

    /// Starts a process with these flags next to its own.
    pub(crate) fn spawn(&mut self, index: usize, flags: &[String]) {
        let member = &mut self.members[index];
        member.configure(self.flags.iter().chain(flags));
        member.spawn();
    }

    fn urls(&self) -> Vec<String> {
        let running = self.members.iter().filter(|member| member.is_running());
        running.map(|member| member.client_url.clone()).collect()
    }

    pub(crate) fn etcdctl(&self) -> Etcdctl {
        self.etcdctl_for(&self.urls())
    }

    pub(crate) fn etcdctl_for(&self, urls: &[String]) -> Etcdctl {
        let flags = self.etcdctl_flags.iter();
        flags.fold(Etcdctl::new(urls).unwrap(), |etcdctl, (flag, value)| etcdctl.flag(flag, value))
    }

    fn stop(&mut self, index: usize) {
        let member = &self.members[index];
        let mut others = self.urls();
        others.retain(|url| *url != member.client_url);
        if self.has_pre_stop && !others.is_empty() {
            let etcdctl = self.etcdctl_for(&others);
            let list = String::from_utf8(etcdctl.run(&["member", "list"]).stdout).unwrap();
            let line = list.lines().find(|line| line.contains(&member.peer_url));
            // The Pod stops whether or not its hook succeeds.
            if let Some((id, _)) = line.and_then(|line| line.split_once(',')) {
                etcdctl.run(&["member", "remove", id]);
            }
        }
        self.members[index].terminate();
    }

    /// The start of a container: a member that was removed deletes its data and adds itself as a voter.
    fn restart(&mut self, index: usize, urls: &[String]) {
        let member = &self.members[index];
        let etcdctl = self.etcdctl_for(urls);
        let list = (!urls.is_empty()).then(|| etcdctl.run(&["member", "list"]));
        let list = list.filter(|output| output.status.success());
        if list.is_none_or(|list| String::from_utf8_lossy(&list.stdout).contains(&member.peer_url))
        {
            return self.members[index].spawn();
        }
        let added = etcdctl.run(&["member", "add", &member.name, "--peer-urls", &member.peer_url]);
        let output = String::from_utf8_lossy(&added.stdout);
        let Some(initial) =
            output.lines().find_map(|line| line.strip_prefix("ETCD_INITIAL_CLUSTER="))
        else {
            return;
        };
        std::fs::remove_dir_all(&member.data_dir).unwrap();
        self.returns += 1;
        let initial = format!("--initial-cluster={}", initial.trim_matches('"'));
        self.spawn(index, &[initial, "--initial-cluster-state=existing".to_owned()]);
    }
}

/// One pass of the controllers.
fn control(world: &World, namespace: &str, pods: &Mutex<Pods>) {
    let sets = Api::<StatefulSet>::namespaced(world.client.clone(), namespace);
    let services = Api::<Service>::namespaced(world.client.clone(), namespace);
    let (Ok(set), Ok(service)) = (world.wait(sets.get("etcd")), world.wait(services.get("etcd")))
    else {
        return;
    };
    let mut pods = pods.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
    for member in &mut pods.members {
        // Reaps a process that has exited, so that it is restarted below.
        member.exited();
    }
    let in_pods = pods.members.iter().filter(|member| member.is_running() && !pods.is_outside);
    let _ = pods::sync(world, &set, &in_pods.collect::<Vec<_>>());
    let addresses = world.kubelet.ready_addresses(namespace).into_iter();
    let own: Vec<String> = addresses.map(|host| format!("{}://{host}:2379", pods.scheme)).collect();
    let urls = if is_taken(&json!(service)) { own } else { pods.urls() };
    if let Some(clients) = pods.clients.as_ref().filter(|_| !urls.is_empty()) {
        clients.set_urls(urls.clone());
    }
    pods.selected.lock().unwrap().clone_from(&urls);
    let replicas = set.spec.replicas.unwrap_or(0) as usize;
    for index in (0..pods.members.len()).filter(|_| !pods.is_manual).collect::<Vec<_>>() {
        match (index < replicas, pods.members[index].is_running()) {
            (false, true) => pods.stop(index),
            (true, false) => pods.restart(index, &urls),
            _ => {}
        }
    }
}

/// Whether a Service selects members of the operator.
pub(crate) fn is_taken(service: &Value) -> bool {
    service["spec"]["selector"][manifests::VOTER_LABEL] == "true"
}

fn create_objects(cluster: &Cluster, replicas: usize, key: &str) {
    let labels = json!({"app.kubernetes.io/name": "etcd", "app.kubernetes.io/instance": "etcd"});
    let port = |name, port| json!({"name": name, "port": port, "targetPort": name});
    let pod = json!({"metadata": {"labels": labels}, "spec": {"containers": [{"name": "etcd", "image": "etcd"}]}});
    let claim =
        json!({"accessModes": ["ReadWriteMany"], "resources": {"requests": {"storage": "8Gi"}}});
    #[rustfmt::skip]
    let objects = [
        ("apps/v1", "StatefulSet", "etcd", "spec", json!({"replicas": replicas, "selector": {"matchLabels": labels}, "template": pod})),
        ("v1", "Service", "etcd", "spec", json!({"selector": labels, "ports": [port("client", 2379), port("peer", 2380)]})),
        ("v1", "Secret", "etcd", "stringData", json!({"etcd-root-password": PASSWORD})),
        ("v1", "Secret", "etcd-jwt-token", "stringData", json!({"jwt-token.pem": key})),
        ("v1", "PersistentVolumeClaim", "backups", "spec", claim),
    ];
    for (version, kind, name, field, value) in objects {
        let metadata = json!({"name": name, "namespace": cluster.ns.name});
        let object =
            json!({"apiVersion": version, "kind": kind, "metadata": metadata, field: value});
        cluster.world().apply(&object).unwrap();
    }
}
