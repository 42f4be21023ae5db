//! Runs a complete Kubernetes cluster on one Linux machine, and test scenarios on it.
//!
//! ```text
//!  network of the machine          bridge in a network namespace, without a route outside
//!  ┌────────────────────┐     ┌───────────┬──────────────┬──────────────┐
//!  │ kubectl, helm      │     │ control   │ node1        │ node2 …      │
//!  │   127.0.0.1:PORT ──┼─────▶ store ×3  │ containerd   │              │
//!  │      (relay)       │     │ API server│ kubelet      │              │
//!  └────────────────────┘     │ DNS       │ kube-proxy   │              │
//!                             └───────────┴──────────────┴──────────────┘
//! ```
//!
//! All processes run in one PID namespace, and those of each node in another one inside it. The
//! kernel kills all processes of a PID namespace when its first process exits, and removes their
//! mounts and network links. What remains are the control groups and one directory of files, which
//! the process that started the cluster removes. The network, firewall and mounts of the machine
//! are not changed, and no packet can leave the machine.
//!
//! Killing a node kills its first process. Like after a power failure, no program on the node can
//! shut down gracefully.
//!
//! Requires root and Linux. Only the scenarios depend on Quorate's operator.
#![forbid(unsafe_code)]

mod cgroups;
mod cleanup;
mod client;
mod command;
mod control_plane;
mod family;
mod kube;
mod kubeadm;
mod launcher;
mod network;
mod node;
mod process;
mod relay;
mod scenarios;
mod show;
mod supervisor;
mod volumes;

use std::process::ExitCode;

use anyhow::{Result, bail};

fn main() -> ExitCode {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    match run(&words) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("kube-cluster: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(words: &[&str]) -> Result<()> {
    if matches!(words, ["up" | "show" | "test" | "kubeadm" | "cleanup", ..]) {
        process::need_workspace()?;
    }
    match words {
        ["up", rest @ ..] => launcher::up(rest),
        ["show", rest @ ..] => show::show(rest),
        ["test", rest @ ..] => show::test(rest),
        ["kubeadm", rest @ ..] => kubeadm::command(rest),
        ["cleanup", rest @ ..] => cleanup::command(rest),
        ["client", rest @ ..] => client::command(rest),
        // Internal commands that `up` starts.
        ["supervise", plan] => supervisor::run(plan.as_ref()),
        ["relay", target] => relay::serve(target),
        [] | ["help" | "--help" | "-h"] => {
            print!("{HELP}");
            Ok(())
        }
        [word, ..] if command::NAMES.contains(word) => command::run(words),
        [word, ..] => bail!("unknown command {word:?}; `kube-cluster help` lists them"),
    }
}

const HELP: &str = "\
kube-cluster up [--nodes N] [--store etcd|quorate|none] [--ip-families LIST] [--image FILE.tar].. [--keep]
        Runs a Kubernetes cluster of N nodes (1 to 3, default 3) until Ctrl-C. Prints its KUBECONFIG.
        --store  the program of the API server's own three members: etcd, or Quorate;
                 with none there is no control plane, and the nodes run only containerd
        --ip-families  ipv4 (default), ipv6, or for dual-stack ipv4,ipv6 or ipv6,ipv4
        --image  image archives to import on every node
        --keep   keeps the files (logs, volumes) at the end

kube-cluster show [flags of up]
        The same, with the operator installed from its chart and a QuorateCluster of three (= make run-kube).
kube-cluster test [flags of up] [--plain] [--short] [SCENARIO..]
kube-cluster test --kubeconfig FILE [--registry NAME] [--plain] [--short] [SCENARIO..]
        Runs the test scenarios (= make test-kube). With --kubeconfig on that Kubernetes cluster, which pulls
        the images from --registry; scenarios that break nodes are skipped.
        The QuorateCluster has TLS and auth, unless --plain is given.
        --short  leaves out the long scenarios, as `make qualify` does
        --running  uses the cluster of `up`, which must have the images, and keeps its state
kube-cluster kubeadm [--keep | --running] [STAGE..]
        Runs kubeadm on three nodes with the image etcd (= make test-kubeadm). --help lists the stages.
        --running  uses the nodes of `up --store none`, which keep their state for further stages
kube-cluster cleanup [flags of up]
        Starts `show`, interrupts it like Ctrl-C, and fails if anything remains on this machine.
kube-cluster client write|check|delete|users ..
        The client that the scenarios run in a Pod.

kube-cluster kill NODE          kills the node, as in a power failure
kube-cluster start NODE         starts the node with its old disk
kube-cluster replace NODE       starts the node with an empty disk
kube-cluster add                starts a new node, and prints its name
kube-cluster remove NODE        kills the node and deletes its disk; its Node stays until you delete it
kube-cluster cut NODE           disconnects its network; `heal NODE` connects it again
kube-cluster signal NODE CONTAINER KILL|STOP|CONT
                                signals the first process of a container, by container ID
kube-cluster image FILE.tar     imports an image archive on every node
kube-cluster forward IP:PORT    prints a local address that forwards to that of a Pod or Service
kube-cluster guest start URLS   starts a second API server on the store with these URLs, and prints
                                its own; `guest stop` kills it
kube-cluster status             shows the processes and nodes

These commands use the running cluster. If several run, set QUORATE_KUBE_DIR to the directory of one.
Requires root, Linux, and the programs of `cargo xtask tools etcd kube helm kube-node containerd coredns`.
";
