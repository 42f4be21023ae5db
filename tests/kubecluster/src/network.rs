//! Network namespaces, and the virtual links between them.
//!
//! A namespace exists as long as a process runs in it. The program `pause`, which keeps the
//! namespaces of Pods alive, is used here too.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result};

use crate::family::Family;
use crate::process::{Process, run, system, tool, until};

/// A network namespace, and the process that keeps it alive.
#[derive(Debug)]
pub(crate) struct Network {
    holder: Process,
}

impl Network {
    /// Creates a namespace with only the loopback device.
    pub(crate) fn new(name: &str, logs: &Path) -> Result<Self> {
        let mut command = Command::new("unshare");
        command.arg("--net").arg(tool("pause")?);
        let holder = Process::start(name, &mut command, logs)?;
        let network = Self { holder };
        // `unshare` creates the namespace before it becomes `pause`; until then the process is
        // still in the current one.
        until("network namespace", Duration::from_secs(5), || {
            let namespace_of = |pid: &str| std::fs::read_link(format!("/proc/{pid}/ns/net"));
            anyhow::ensure!(
                namespace_of(&network.pid().to_string())? != namespace_of("self")?,
                "the namespace does not exist yet"
            );
            Ok(())
        })?;
        run(network.enter("ip").args(["link", "set", "lo", "up"]))?;
        Ok(network)
    }

    /// The process that keeps the namespace alive.
    pub(crate) fn pid(&self) -> u32 {
        self.holder.pid()
    }

    /// A command in this network namespace, and otherwise in the current namespaces.
    pub(crate) fn enter(&self, program: impl AsRef<std::ffi::OsStr>) -> Command {
        with_network(self.pid(), program)
    }
}

/// A command in the network namespace of a process, and otherwise in the current namespaces.
pub(crate) fn with_network(pid: u32, program: impl AsRef<std::ffi::OsStr>) -> Command {
    let mut command = Command::new("nsenter");
    command.arg(format!("--net=/proc/{pid}/ns/net")).arg("--").arg(program);
    command
}

/// A bridge in its own network namespace, to which all nodes are connected.
#[derive(Debug)]
pub(crate) struct Switch {
    network: Network,
}

impl Switch {
    /// Creates a bridge without links.
    pub(crate) fn new(logs: &Path) -> Result<Self> {
        let network = Network::new("switch", logs)?;
        run(network.enter("ip").args(["link", "add", "switch", "type", "bridge"]))?;
        run(network.enter("ip").args(["link", "set", "switch", "up"]))?;
        // Forwarded packets must not pass the firewall. The call fails if the kernel module is not
        // loaded, and then it is not needed.
        let _ = run(network.enter("sysctl").args([
            "-qw",
            "net.bridge.bridge-nf-call-iptables=0",
            "net.bridge.bridge-nf-call-ip6tables=0",
        ]));
        Ok(Self { network })
    }

    /// Connects the network namespace of a process to the bridge, through the interface `eth0` with
    /// the addresses of this host number.
    pub(crate) fn attach(
        &self,
        name: &str,
        pid: u32,
        number: u8,
        families: &[Family],
    ) -> Result<()> {
        // The kernel may not have removed the link of a killed node yet.
        let _ = run(self.network.enter("ip").args(["link", "del", name]));
        let switch_pid = self.network.pid().to_string();
        let peer_pid = pid.to_string();
        let mut link = Command::new("ip");
        link.args(["link", "add", name, "netns", &switch_pid, "type", "veth"]);
        // A restarted node keeps its hardware address, which the others have cached.
        let hardware = format!("02:89:00:00:00:{number:02x}");
        link.args(["peer", "name", "eth0", "address", &hardware, "netns", &peer_pid]);
        until("network link", Duration::from_secs(5), || run(&mut link))?;
        run(self.network.enter("ip").args(["link", "set", name, "master", "switch", "up"]))?;
        let inside = |words: &[&str]| run(with_network(pid, "ip").args(words));
        if families.contains(&Family::V6) {
            // Without the detection of duplicates, addresses can be used at once.
            let settings = ["eth0.accept_dad=0", "default.accept_dad=0", "all.forwarding=1"];
            let settings = settings.map(|setting| format!("net.ipv6.conf.{setting}"));
            run(with_network(pid, "sysctl").arg("-qw").args(settings))?;
        }
        for family in families {
            inside(&["addr", "add", &family.interface(number), "dev", "eth0"])?;
        }
        inside(&["link", "set", "eth0", "up"])?;
        inside(&["link", "set", "lo", "up"])?;
        Ok(())
    }

    /// Disconnects a link from the bridge, or connects it again.
    pub(crate) fn set_connected(&self, name: &str, connected: bool) -> Result<()> {
        let state = if connected { "up" } else { "down" };
        run(self.network.enter("ip").args(["link", "set", name, state]))
            .with_context(|| format!("cannot set the link of {name} {state}"))?;
        Ok(())
    }
}

/// Waits for the first child of a process and returns its PID.
pub(crate) fn first_child(pid: u32) -> Result<u32> {
    until("process in the namespace", Duration::from_secs(5), || {
        let text = std::fs::read_to_string(format!("/proc/{pid}/task/{pid}/children"))?;
        let first = text.split_whitespace().next().context("it has no child yet")?;
        Ok(first.parse()?)
    })
}

/// Required programs of the system, with their Debian packages.
pub(crate) const NEEDED: &[(&str, &str)] = &[
    ("runc", "runc"),
    ("nft", "nftables"),
    ("iptables", "iptables"),
    ("conntrack", "conntrack"),
    ("ip", "iproute2"),
    ("unshare", "util-linux"),
    ("nsenter", "util-linux"),
    ("setpriv", "util-linux"),
    ("mount", "mount"),
    ("sysctl", "procps"),
];

/// Where distributions install the CNI plugins.
const CNI_FOLDERS: &[&str] = &["/usr/lib/cni", "/opt/cni/bin", "/usr/libexec/cni"];

/// The directory with the CNI plugins.
pub(crate) fn cni() -> Option<&'static str> {
    CNI_FOLDERS.iter().copied().find(|folder| Path::new(folder).join("bridge").is_file())
}

/// The Debian packages that are missing.
pub(crate) fn missing() -> Vec<&'static str> {
    let mut packages: Vec<&str> = NEEDED
        .iter()
        .filter(|(program, _)| system(program).is_none())
        .map(|(_, package)| *package)
        .collect();
    if cni().is_none() {
        packages.push("containernetworking-plugins");
    }
    packages.dedup();
    packages
}
