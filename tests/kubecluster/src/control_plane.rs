//! The control plane, in a separate network namespace next to the nodes, so that the API server
//! survives the failure of any node.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use serde::{Deserialize, Serialize};

use crate::family::{CONTROL, Family, each};
use crate::network::{Network, Switch};
use crate::node::{NUMBER_MAX, Node, name_of};
use crate::process::{Process, run, tool, until};
use crate::relay::Relay;

/// Port of the API server.
const PORT: u16 = 6443;

/// Port of a second API server, whose store a scenario provides.
const GUEST_PORT: u16 = 6444;

/// Time until a node without status updates counts as lost (default 50 s). More than three update
/// intervals of a kubelet.
const NODE_SILENCE: &str = "8s";

/// Time until Pods are evicted from a lost node (default 300 s).
const TOLERATION_S: u32 = 5;

/// The store of the API server.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Store {
    /// Name in messages.
    pub name: String,
    /// `etcd` or `quorate`.
    pub program: PathBuf,
}

/// Number of members of the store.
const MEMBERS: u16 = 3;

/// The running control plane.
#[derive(Debug)]
pub(crate) struct ControlPlane {
    network: Network,
    processes: Vec<Process>,
    logs: PathBuf,
    pki: PathBuf,
    /// For kubectl on this machine.
    pub kubeconfig: PathBuf,
    _relay: Relay,
    /// The second API server, and the way to it.
    guest: Option<(Process, Relay)>,
}

impl ControlPlane {
    /// Starts the store and the API server. [`ControlPlane::ready`] waits for them.
    pub(crate) fn start(
        dir: &Path,
        store: &Store,
        switch: &Switch,
        families: &[Family],
    ) -> Result<Self> {
        let logs = dir.join("logs");
        let pki = dir.join("pki");
        let network = Network::new("control", &logs)?;
        switch.attach("control", network.pid(), CONTROL, families)?;
        for number in 1..=NUMBER_MAX {
            for family in families {
                run(network
                    .enter("ip")
                    .args(["route", "add", &family.pods_of(number), "via"])
                    .arg(family.host(number).to_string()))?;
            }
        }
        let primary = families[0];
        let server = SocketAddr::new(primary.host(CONTROL), PORT);
        run(Command::new(tool("clusterpki")?)
            .arg(&pki)
            .arg(format!("https://{server}"))
            .arg(format!("{},127.0.0.1,{}", server.ip(), primary.first_service()))
            .args(
                (1..=NUMBER_MAX)
                    .map(|number| format!("{}={}", name_of(number), primary.host(number))),
            ))?;
        let relay = Relay::start(network.pid(), &server.to_string(), &logs)?;
        let inside = fs::read_to_string(pki.join("admin.kubeconfig"))?;
        let kubeconfig = dir.join("kubeconfig");
        let here = inside.replace(&server.to_string(), &relay.address.to_string());
        fs::write(&kubeconfig, here)?;
        let mut control = Self {
            network,
            processes: Vec::new(),
            logs,
            pki,
            kubeconfig,
            _relay: relay,
            guest: None,
        };
        control.store(dir, store)?;
        let stores: Vec<String> = (0..MEMBERS).map(client_url).collect();
        let mut api_server = control.api_server(&stores.join(","), PORT, families)?;
        control.add("kube-apiserver", &mut api_server)?;
        Ok(control)
    }

    /// Waits until the API server is ready, then starts the components that depend on it.
    pub(crate) fn ready(&mut self) -> Result<()> {
        until("API server", Duration::from_secs(90), || {
            self.must_run()?;
            self.kubectl(&["get", "--raw=/readyz"])
        })?;
        self.controllers()?;
        self.scheduler()?;
        self.dns()
    }

    /// Starts a second API server on the store with these URLs, and returns its URL on this machine.
    /// It accepts the certificates of the first.
    pub(crate) fn start_guest(&mut self, stores: &str, families: &[Family]) -> Result<String> {
        self.stop_guest();
        let server = SocketAddr::new(families[0].host(CONTROL), GUEST_PORT);
        let relay = Relay::start(self.network.pid(), &server.to_string(), &self.logs)?;
        let url = format!("https://{}", relay.address);
        let mut command = self.api_server(stores, GUEST_PORT, families)?;
        self.guest = Some((Process::start("guest-apiserver", &mut command, &self.logs)?, relay));
        Ok(url)
    }

    /// Kills the second API server, if it runs.
    pub(crate) fn stop_guest(&mut self) {
        if let Some((mut process, _)) = self.guest.take() {
            process.kill();
        }
    }

    /// Runs kubectl as administrator.
    pub(crate) fn kubectl(&self, words: &[&str]) -> Result<String> {
        run(self.kubectl_command()?.args(words))
    }

    /// The kubectl command, not started.
    pub(crate) fn kubectl_command(&self) -> Result<Command> {
        let mut command = Command::new(tool("kubectl")?);
        command.arg("--kubeconfig").arg(&self.kubeconfig);
        Ok(command)
    }

    /// Fails if a process has exited.
    pub(crate) fn must_run(&mut self) -> Result<()> {
        for process in &mut self.processes {
            process.must_run()?;
        }
        Ok(())
    }

    /// The names of the processes, and whether each is running.
    pub(crate) fn processes(&mut self) -> Vec<(String, bool)> {
        self.processes
            .iter_mut()
            .map(|process| (process.name.clone(), process.is_running()))
            .collect()
    }

    fn store(&mut self, dir: &Path, store: &Store) -> Result<()> {
        let peer = |number: u16| format!("http://127.0.0.1:{}", 2380 + 10 * number);
        let all: Vec<String> =
            (0..MEMBERS).map(|number| format!("store-{number}={}", peer(number))).collect();
        for number in 0..MEMBERS {
            let name = format!("store-{number}");
            let client = client_url(number);
            let mut member = self.network.enter(&store.program);
            member
                .arg(format!("--name={name}"))
                .arg(format!("--data-dir={}", dir.join(&name).display()))
                .arg(format!("--listen-client-urls={client}"))
                .arg(format!("--advertise-client-urls={client}"))
                .arg(format!("--listen-peer-urls={}", peer(number)))
                .arg(format!("--initial-advertise-peer-urls={}", peer(number)))
                .arg(format!("--initial-cluster={}", all.join(",")));
            self.add(&name, &mut member)?;
        }
        Ok(())
    }

    fn api_server(&self, stores: &str, port: u16, families: &[Family]) -> Result<Command> {
        let flags = [
            format!("--etcd-servers={stores}"),
            "--bind-address=0.0.0.0".to_owned(),
            format!("--secure-port={port}"),
            format!("--advertise-address={}", families[0].host(CONTROL)),
            format!("--tls-cert-file={}", self.file("apiserver.crt")),
            format!("--tls-private-key-file={}", self.file("apiserver.key")),
            format!("--client-ca-file={}", self.file("ca.crt")),
            format!("--kubelet-client-certificate={}", self.file("apiserver-kubelet-client.crt")),
            format!("--kubelet-client-key={}", self.file("apiserver-kubelet-client.key")),
            format!("--kubelet-certificate-authority={}", self.file("ca.crt")),
            "--kubelet-preferred-address-types=InternalIP".to_owned(),
            "--service-account-issuer=https://kubernetes.default.svc.cluster.local".to_owned(),
            format!("--service-account-key-file={}", self.file("sa.pub")),
            format!("--service-account-signing-key-file={}", self.file("sa.key")),
            format!("--service-cluster-ip-range={}", each(families, Family::services)),
            "--authorization-mode=Node,RBAC".to_owned(),
            "--enable-admission-plugins=NodeRestriction".to_owned(),
            "--allow-privileged=true".to_owned(),
            format!("--default-not-ready-toleration-seconds={TOLERATION_S}"),
            format!("--default-unreachable-toleration-seconds={TOLERATION_S}"),
        ];
        let mut command = self.network.enter(tool("kube-apiserver")?);
        command.args(flags);
        Ok(command)
    }

    fn controllers(&mut self) -> Result<()> {
        let flags = [
            format!("--kubeconfig={}", self.file("kube-controller-manager.kubeconfig")),
            "--secure-port=0".to_owned(),
            "--leader-elect=false".to_owned(),
            "--use-service-account-credentials=true".to_owned(),
            format!("--service-account-private-key-file={}", self.file("sa.key")),
            format!("--root-ca-file={}", self.file("ca.crt")),
            format!("--cluster-signing-cert-file={}", self.file("ca.crt")),
            format!("--cluster-signing-key-file={}", self.file("ca.key")),
            // Each node has a fixed Pod network.
            "--allocate-node-cidrs=false".to_owned(),
            "--node-monitor-period=1s".to_owned(),
            format!("--node-monitor-grace-period={NODE_SILENCE}"),
        ];
        let mut command = self.network.enter(tool("kube-controller-manager")?);
        self.add("kube-controller-manager", command.args(flags))
    }

    fn scheduler(&mut self) -> Result<()> {
        let mut command = self.network.enter(tool("kube-scheduler")?);
        command
            .arg(format!("--kubeconfig={}", self.file("kube-scheduler.kubeconfig")))
            .args(["--secure-port=0", "--leader-elect=false"]);
        self.add("kube-scheduler", &mut command)
    }

    /// Starts CoreDNS next to the API server, so that names resolve while nodes are down.
    fn dns(&mut self) -> Result<()> {
        let file = self.pki.join("Corefile");
        fs::write(
            &file,
            format!(
                "{COREFILE_HEAD}kubeconfig {} test{COREFILE_TAIL}",
                self.file("admin.kubeconfig")
            ),
        )?;
        let mut command = self.network.enter(tool("coredns")?);
        self.add("coredns", command.arg("-conf").arg(file))
    }

    fn add(&mut self, name: &str, command: &mut Command) -> Result<()> {
        self.processes.push(Process::start(name, command, &self.logs)?);
        Ok(())
    }

    fn file(&self, name: &str) -> String {
        self.pki.join(name).display().to_string()
    }

    /// Waits until these nodes are Ready.
    pub(crate) fn until_nodes_are_ready(
        &mut self,
        names: &[String],
        nodes: &mut [Node],
    ) -> Result<()> {
        for name in names {
            let path = "jsonpath={.status.conditions[?(@.type==\"Ready\")].status}";
            until(&format!("Ready {name}"), Duration::from_secs(90), || {
                self.must_run()?;
                for node in nodes.iter_mut() {
                    node.must_run()?;
                }
                let status = self.kubectl(&["get", "node", name, "-o", path])?;
                if status != "True" {
                    bail!("its condition Ready is {status:?}, expected \"True\"");
                }
                Ok(())
            })?;
        }
        Ok(())
    }

    /// Runs `kubectl apply`.
    pub(crate) fn apply(&self, text: &str) -> Result<()> {
        let file = self.pki.join("apply.yaml");
        fs::write(&file, text)?;
        let file = file.to_str().context("the path is not valid UTF-8")?;
        self.kubectl(&["apply", "--server-side", "-f", file])?;
        Ok(())
    }
}

fn client_url(number: u16) -> String {
    format!("http://127.0.0.1:{}", 2379 + 10 * number)
}

/// Names outside the cluster do not exist: no query may leave the machine.
const COREFILE_HEAD: &str = ".:53 {
    errors
    ready
    kubernetes cluster.local in-addr.arpa ip6.arpa {
        pods insecure
        ttl 1
        ";

const COREFILE_TAIL: &str = "
    }
    loadbalance
    template ANY ANY . {
        rcode NXDOMAIN
    }
}
";
