//! The network of a run: a bridge in its own namespace, which is that of the clients, and a namespace
//! for each member.

use std::fs::File;
use std::path::{Path, PathBuf};

use anyhow::Result;

use crate::system::{run, text};

pub(crate) const CLIENT_PORT: u16 = 2379;
pub(crate) const PEER_PORT: u16 = 2380;

/// The namespace of one member.
#[derive(Debug)]
pub(crate) struct Host {
    /// The mount that keeps the namespace.
    namespace: PathBuf,
}

pub(crate) fn address(member: usize) -> String {
    format!("10.0.0.{}", member + 1)
}

pub(crate) fn create_bridge() -> Result<()> {
    let commands = [
        "link set lo up",
        "link add name switch type bridge",
        "address add 10.0.0.100/24 dev switch",
        "link set switch up",
    ];
    commands.into_iter().try_for_each(|command| run("ip", command.split(' ')))
}

impl Host {
    pub(crate) fn create(member: usize, scratch: &Path) -> Result<Host> {
        let host = Host { namespace: scratch.join(format!("net{member}")) };
        File::create(&host.namespace)?;
        let namespace = text(&host.namespace);
        run("unshare", [&format!("--net={namespace}"), "true"])?;
        let link =
            format!("link add name port{member} up master switch type veth peer name eth0 netns");
        run("ip", link.split(' ').chain([namespace.as_str()]))?;
        let address = format!("{}/24", address(member));
        host.run(&["ip", "address", "add", &address, "dev", "eth0"])?;
        host.run(&["ip", "link", "set", "eth0", "up"])?;
        host.run(&["ip", "link", "set", "lo", "up"])?;
        Ok(host)
    }

    /// The command that executes a program here.
    pub(crate) fn launcher(&self) -> [String; 2] {
        ["nsenter".to_owned(), format!("--net={}", text(&self.namespace))]
    }

    /// Adds a rule of nftables for the packets that arrive from another member. A packet that is
    /// dropped here is lost silently, whereas a rule at the sender would return an error to it.
    pub(crate) fn filter(&self, from: usize, rule: &str) -> Result<()> {
        let commands = format!(
            "add table ip fault; \
             add chain ip fault input {{ type filter hook input priority 0; }}; \
             add rule ip fault input ip saddr {} {rule}",
            address(from)
        );
        self.run(&["nft", &commands])
    }

    pub(crate) fn remove_filters(&self) -> Result<()> {
        self.run(&["nft", "flush ruleset"])
    }

    fn run(&self, command: &[&str]) -> Result<()> {
        let [program, namespace] = self.launcher();
        run(&program, [namespace.as_str()].iter().chain(command))
    }
}
