//! Control plane nodes, whose static Pod for etcd runs as a process of this machine.
//!
//! The Pods' manifests are those that kubeadm writes. All nodes are on this machine, so the
//! addresses, ports and paths in the text are replaced; nothing else is. As kubelet does, a node
//! then executes the command of the manifest, and its probes.

use std::collections::BTreeSet;
use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::JoinHandle;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Container, Pod, Probe as PodProbe};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use testkit::{Etcdctl, Kind, Member, eventually, ports};

use crate::control;

/// The address of node 1 in the manifests is 192.168.10.11.
const NETWORK: &str = "192.168.10.1";

/// kubelet probes a starting Pod every ten seconds, up to 24 times; this test more often.
const START_MAX: Duration = Duration::from_secs(60);

/// The pause between liveness probes; ten seconds in the manifest.
const LIVENESS_PERIOD: Duration = Duration::from_millis(200);

/// A control plane node.
pub(crate) struct Node {
    pub name: String,
    /// The address at which the other nodes and the API server reach it.
    pub address: String,
    /// Its `/etc/kubernetes/pki`.
    pub pki: PathBuf,
    /// The port of 127.0.0.1 for clients on the node.
    local_port: u16,
    /// What to replace in a manifest, with the replacement.
    replacements: Vec<(String, String)>,
    member: Member,
    probes: Option<Probes>,
    liveness: Option<Liveness>,
}

impl Node {
    /// A node without a Pod; `number` counts from 1, and `addresses` has one for each node.
    pub(crate) fn new(kind: Kind, number: usize, addresses: &[String], dir: &Path) -> Self {
        let name = format!("node-{number}");
        let address = addresses[number - 1].clone();
        let pki = dir.join(format!("{name}-pki"));
        let url = |port| format!("https://{address}:{port}");
        let member = Member::new(kind, &name, url(2379), url(2380), dir);
        let local_port = ports::free();
        let metrics_port = ports::free();
        let path = |path: &Path| path.display().to_string();
        let mut replacements = vec![
            ("127.0.0.1:2379".into(), format!("127.0.0.1:{local_port}")),
            ("127.0.0.1:2381".into(), format!("127.0.0.1:{metrics_port}")),
            ("containerPort: 2381".into(), format!("containerPort: {metrics_port}")),
            ("/etc/kubernetes/pki".into(), path(&pki)),
            ("/var/lib/etcd".into(), path(&member.data_dir)),
        ];
        for (address, number) in addresses.iter().zip(1..) {
            replacements.push((format!("{NETWORK}{number}"), address.clone()));
        }
        Self { name, address, pki, local_port, replacements, member, probes: None, liveness: None }
    }

    /// Writes certificates that expire after `lifetime`, as `kubeadm init phase certs` and `kubeadm
    /// certs renew` do.
    pub(crate) fn write_certificates(&self, lifetime: Duration) {
        control::run(
            Command::new(control::program("kubeload"))
                .arg("etcd-pki")
                .arg(&self.pki)
                .args([&self.name, &self.address])
                .arg(format!("{}s", lifetime.as_secs())),
        );
    }

    /// Copies the certificate authority, as `kubeadm join --control-plane` does.
    pub(crate) fn copy_authority(&self, from: &Node) {
        fs::create_dir_all(self.pki.join("etcd")).expect("the test's own directory");
        for file in ["etcd/ca.crt", "etcd/ca.key"] {
            fs::copy(from.pki.join(file), self.pki.join(file)).expect("the authority exists");
        }
    }

    /// Starts the Pod without waiting for it.
    pub(crate) fn spawn(&mut self, manifest: &str) {
        let mut text = manifest.to_owned();
        for (from, to) in &self.replacements {
            text = text.replace(from, to);
        }
        let pod: Pod = serde_yaml::from_str(&text).expect("the manifest is a Pod");
        let container = &pod.spec.expect("the Pod has a spec").containers[0];
        let command = container.command.as_deref().unwrap_or_default();
        assert_eq!(command[0], "etcd", "the image has a program of this name");
        self.member.flags = command[1..].to_vec();
        self.probes = Some(Probes::of(container));
        self.member.spawn();
    }

    /// Waits until the startup probe succeeds, then the readiness probe. From then on, the liveness
    /// probe must succeed until the Pod is stopped.
    pub(crate) fn wait_ready(&mut self) {
        let Node { name, member, probes, .. } = self;
        let probes = probes.as_ref().expect("the Pod was started");
        for (kind, probe) in [("startup", &probes.startup), ("readiness", &probes.readiness)] {
            eventually(&format!("the {kind} of {name}"), START_MAX, || {
                member.assert_no_exit();
                probe.execute()
            });
        }
        self.liveness = Some(Liveness::start(probes.liveness.clone()));
    }

    /// Stops the Pod and starts it with this manifest, as kubelet does when the file changes.
    pub(crate) fn restart(&mut self, manifest: &str) {
        self.assert_alive();
        self.member.terminate();
        self.spawn(manifest);
        self.wait_ready();
    }

    /// Asserts that the liveness probe has always succeeded, and ends it.
    pub(crate) fn assert_alive(&mut self) {
        let liveness = self.liveness.take().expect("the Pod was ready");
        let failures = liveness.finish();
        assert!(failures.is_empty(), "{}: {failures:?}", self.name);
    }

    /// etcdctl on this node, with a certificate of its `pki` directory.
    pub(crate) fn etcdctl(&self, certificate: &str) -> Etcdctl {
        let file = |name: &str| self.pki.join(name).display().to_string();
        Etcdctl::new(&[format!("https://127.0.0.1:{}", self.local_port)])
            .expect("etcdctl was found before")
            .flag("--cacert", &file("etcd/ca.crt"))
            .flag("--cert", &file(&format!("{certificate}.crt")))
            .flag("--key", &file(&format!("{certificate}.key")))
    }

    /// The metrics since the start of the Pod, in the text format.
    pub(crate) fn metrics(&self) -> String {
        let metrics = &self.probes.as_ref().expect("the Pod was started").readiness;
        let metrics = Probe { path: "/metrics".to_owned(), ..metrics.clone() };
        metrics.get().unwrap_or_else(|error| panic!("{error}"))
    }

    /// The clients that are connected at the node's own address, as in `/proc/net/tcp`.
    pub(crate) fn connections(&self) -> BTreeSet<String> {
        const ESTABLISHED: &str = "01";
        let address: Ipv4Addr = self.address.parse().expect("an IPv4 address");
        let server = format!("{:08X}:{:04X}", u32::from_ne_bytes(address.octets()), 2379);
        let table = fs::read_to_string("/proc/net/tcp").expect("Linux has this file");
        let lines = table.lines().filter_map(|line| {
            let words: Vec<&str> = line.split_whitespace().take(4).collect();
            let [_, local, remote, state] = words[..] else {
                return None;
            };
            (local == server && state == ESTABLISHED).then(|| remote.to_owned())
        });
        lines.collect()
    }

    /// The log of all starts.
    pub(crate) fn log(&self) -> String {
        let log = fs::read(self.member.log_path()).expect("the member has a log");
        String::from_utf8_lossy(&log).into_owned()
    }
}

/// The probes of a container.
struct Probes {
    startup: Probe,
    readiness: Probe,
    liveness: Probe,
}

impl Probes {
    fn of(container: &Container) -> Self {
        let probe = |probe: &Option<PodProbe>| {
            let probe = probe.as_ref().expect("the container has all probes");
            let request = probe.http_get.as_ref().expect("an HTTP request");
            assert_eq!(request.scheme.as_deref(), Some("HTTP"));
            let IntOrString::String(port) = &request.port else {
                panic!("{:?} is not the name of a port", request.port);
            };
            let mut ports = container.ports.iter().flatten();
            let port = ports.find(|declared| declared.name.as_ref() == Some(port));
            let port = port.expect("the container has the port").container_port;
            let host = request.host.as_ref().expect("the Pod uses the host's network");
            Probe {
                address: format!("{host}:{port}").parse().expect("an IP address"),
                path: request.path.clone().expect("a path"),
                timeout: Duration::from_secs(probe.timeout_seconds.unwrap_or(1) as u64),
            }
        };
        Self {
            startup: probe(&container.startup_probe),
            readiness: probe(&container.readiness_probe),
            liveness: probe(&container.liveness_probe),
        }
    }
}

/// An HTTP request.
#[derive(Clone)]
struct Probe {
    address: SocketAddr,
    path: String,
    timeout: Duration,
}

impl Probe {
    /// Sends the request; an error if the response is one, as for kubelet.
    fn execute(&self) -> Result<(), String> {
        self.get().map(drop)
    }

    /// Sends the request; returns the response with its headers.
    fn get(&self) -> Result<String, String> {
        let Probe { address, path, timeout } = self;
        let failed = |error: std::io::Error| format!("GET {address}{path}: {error}");
        let mut socket = TcpStream::connect_timeout(address, *timeout).map_err(failed)?;
        socket.set_read_timeout(Some(*timeout)).map_err(failed)?;
        let request = format!(
            "GET {path} HTTP/1.1\r\nHost: {address}\r\nUser-Agent: kube-probe/1.37\r\n\
             Accept: */*\r\nConnection: close\r\n\r\n"
        );
        socket.write_all(request.as_bytes()).map_err(failed)?;
        let mut response = String::new();
        socket.read_to_string(&mut response).map_err(failed)?;
        let status = response.split(' ').nth(1).unwrap_or_default();
        match status.parse() {
            Ok(200..400) => Ok(response),
            _ => Err(format!("GET {address}{path}: {response:?}")),
        }
    }
}

/// The liveness probe of a running Pod, in a thread.
struct Liveness {
    stop: mpsc::Sender<()>,
    failures: JoinHandle<Vec<String>>,
}

impl Liveness {
    fn start(probe: Probe) -> Self {
        let (stop, stopped) = mpsc::channel();
        let failures = std::thread::spawn(move || {
            let mut failures = Vec::new();
            while let Err(RecvTimeoutError::Timeout) = stopped.recv_timeout(LIVENESS_PERIOD) {
                failures.extend(probe.execute().err());
            }
            failures
        });
        Self { stop, failures }
    }

    /// Returns the errors.
    fn finish(self) -> Vec<String> {
        drop(self.stop);
        self.failures.join().expect("the thread does not panic")
    }
}
