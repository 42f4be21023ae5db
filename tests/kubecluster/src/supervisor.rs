//! The supervisor, which is the first process of the cluster's PID namespace: It starts all
//! components, then executes commands that it receives over a socket.

use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Context as _, Result, bail, ensure};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::control_plane::{ControlPlane, Store};
use crate::family::Family;
use crate::network::Switch;
use crate::node::{ClusterConfig, NUMBER_MAX, Node};
use crate::relay::Relay;
use crate::volumes;

/// The socket in the directory of the cluster. It exists once the cluster is ready.
pub(crate) const SOCKET: &str = "socket";

/// The configuration of the cluster, which `up` writes for the supervisor.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Plan {
    /// Directory of the cluster.
    pub dir: PathBuf,
    /// Control group of the cluster.
    pub group: String,
    /// 1 to 3.
    pub nodes: u8,
    pub families: Vec<Family>,
    /// The store of the API server. Without one, the nodes wait for kubeadm.
    pub store: Option<Store>,
    /// Image archives for every node.
    pub images: Vec<PathBuf>,
}

/// Starts the cluster and serves commands until it is killed.
pub(crate) fn run(plan: &Path) -> Result<()> {
    let plan: Plan = serde_json::from_slice(&std::fs::read(plan)?)?;
    let socket = plan.dir.join(SOCKET);
    let mut cluster = Cluster::build(&plan)?;
    let listener = UnixListener::bind(&socket)
        .with_context(|| format!("cannot listen at {}", socket.display()))?;
    for connection in listener.incoming() {
        if let Err(error) = cluster.serve(connection?) {
            eprintln!("kube-cluster: command failed: {error:#}");
        }
    }
    Ok(())
}

#[derive(Debug)]
struct Cluster {
    config: ClusterConfig,
    switch: Switch,
    nodes: Vec<Node>,
    /// The number of the newest node, which may have been removed.
    last_number: u8,
    control: Option<ControlPlane>,
    relays: Vec<Relay>,
}

impl Cluster {
    fn build(plan: &Plan) -> Result<Self> {
        let start = Instant::now();
        let logs = plan.dir.join("logs");
        std::fs::create_dir_all(&logs)?;
        let config = ClusterConfig {
            dir: plan.dir.clone(),
            group: plan.group.clone(),
            families: plan.families.clone(),
            images: plan.images.clone(),
        };
        let switch = Switch::new(&logs)?;
        let mut nodes: Vec<Node> =
            (1..=plan.nodes).map(|number| Node::new(number, &plan.dir)).collect();
        let last_number = plan.nodes;
        let Some(store) = &plan.store else {
            for node in &mut nodes {
                node.start(&config, &switch)?;
            }
            return Ok(Self {
                config,
                switch,
                nodes,
                last_number,
                control: None,
                relays: Vec::new(),
            });
        };
        // The API server needs a few seconds to start; meanwhile the nodes import their images.
        let mut control = ControlPlane::start(&plan.dir, store, &switch, &plan.families)?;
        for node in &mut nodes {
            node.start(&config, &switch)?;
        }
        control.ready()?;
        eprintln!(
            "kube-cluster: API server on three members of {} after {:.1} s",
            store.name,
            start.elapsed().as_secs_f64()
        );
        for node in &mut nodes {
            node.join(&config)?;
        }
        control.apply(include_str!("../manifests/storage.yaml"))?;
        volumes::serve(&control.kubeconfig, &plan.dir.join("nodes"));
        let names: Vec<String> = nodes.iter().map(|node| node.name.clone()).collect();
        control.until_nodes_are_ready(&names, &mut nodes)?;
        eprintln!(
            "kube-cluster: {} ready after {:.1} s",
            names.join(", "),
            start.elapsed().as_secs_f64()
        );
        Ok(Self { config, switch, nodes, last_number, control: Some(control), relays: Vec::new() })
    }

    /// Handles one command: a line with a JSON list of words. The response is a line with `ok` or
    /// `error`.
    fn serve(&mut self, mut connection: UnixStream) -> Result<()> {
        let mut line = String::new();
        BufReader::new(&connection).read_line(&mut line)?;
        if line.is_empty() {
            // The client only checked whether the cluster is running.
            return Ok(());
        }
        let words: Vec<String> = serde_json::from_str(&line)?;
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        let response = match self.execute(&words) {
            Ok(text) => json!({ "ok": text }),
            Err(error) => json!({ "error": format!("{error:#}") }),
        };
        writeln!(connection, "{response}")?;
        Ok(())
    }

    fn execute(&mut self, words: &[&str]) -> Result<String> {
        match words {
            ["kill", name] => self.node(name)?.kill()?,
            ["start", name] => self.start(name)?,
            ["replace", name] => {
                if self.node(name)?.is_up() {
                    self.node(name)?.kill()?;
                }
                self.node(name)?.erase()?;
                self.start(name)?;
            }
            ["add"] => return self.add(),
            ["remove", name] => {
                self.node(name)?.remove()?;
                self.nodes.retain(|node| node.name != *name);
            }
            ["cut", name] => {
                self.node(name)?;
                self.switch.set_connected(name, false)?;
            }
            ["heal", name] => {
                self.node(name)?;
                self.switch.set_connected(name, true)?;
            }
            ["signal", name, container, signal @ ("KILL" | "STOP" | "CONT")] => {
                self.node(name)?.signal(container, signal)?;
            }
            ["image", archive] => {
                for node in self.nodes.iter().filter(|node| node.is_up()) {
                    node.load(archive.as_ref())?;
                }
                // Nodes that later start with an empty disk need the image too.
                self.config.images.push(archive.into());
            }
            ["forward", target] => {
                let node = self.nodes.iter().find(|node| node.is_up());
                let node = node.context("every node is down")?;
                let relay = node.forward(target, &self.config)?;
                let address = relay.address.to_string();
                self.relays.push(relay);
                return Ok(address);
            }
            ["guest", "start", stores] => {
                let control = self.control.as_mut().context("there is no control plane")?;
                return control.start_guest(stores, &self.config.families);
            }
            ["guest", "stop"] => self.control.iter_mut().for_each(ControlPlane::stop_guest),
            ["pid", name] => return Ok(self.node(name)?.pid()?.to_string()),
            ["status"] => return self.status(),
            _ => bail!("unknown command {words:?}"),
        }
        Ok(String::new())
    }

    /// Starts a new node, and returns its name.
    fn add(&mut self) -> Result<String> {
        ensure!(
            self.last_number < NUMBER_MAX,
            "all {NUMBER_MAX} names of nodes have been used; start a new cluster"
        );
        self.last_number += 1;
        let node = Node::new(self.last_number, &self.config.dir);
        let name = node.name.clone();
        self.nodes.push(node);
        self.start(&name)?;
        Ok(name)
    }

    fn start(&mut self, name: &str) -> Result<()> {
        let position = self
            .nodes
            .iter()
            .position(|node| node.name == name)
            .with_context(|| format!("there is no node {name:?}"))?;
        let node = &mut self.nodes[position];
        node.start(&self.config, &self.switch)?;
        let Some(control) = &mut self.control else {
            return Ok(());
        };
        node.join(&self.config)?;
        control.until_nodes_are_ready(&[name.to_owned()], &mut self.nodes)
    }

    fn node(&mut self, name: &str) -> Result<&mut Node> {
        self.nodes
            .iter_mut()
            .find(|node| node.name == name)
            .with_context(|| format!("there is no node {name:?}"))
    }

    fn status(&mut self) -> Result<String> {
        let mut text = String::new();
        for (name, is_running) in self.control.iter_mut().flat_map(ControlPlane::processes) {
            text += &format!("{name}\t{}\n", if is_running { "running" } else { "exited" });
        }
        for node in &mut self.nodes {
            let state = match (node.is_up(), node.must_run()) {
                (false, _) => "down".to_owned(),
                (true, Ok(())) => "up".to_owned(),
                (true, Err(error)) => format!("up, but {error:#}"),
            };
            text += &format!("{}\t{state}\n", node.name);
        }
        Ok(text)
    }
}
