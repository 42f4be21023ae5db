//! The three members of a run, with their hosts and disks.

use std::collections::BTreeMap;
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};

use anyhow::Result;
use testkit::{Kind, Member, initial_cluster};

use crate::cgroup::Cgroup;
use crate::disk::Disk;
use crate::network::{self, CLIENT_PORT, Host, PEER_PORT};
use crate::scenarios::MEMBERS;
use crate::syncs::SyncDelay;
use crate::system::{run, text};

/// The fields are dropped in this order: a member can be killed only after its disk is thawed, and
/// its control group removed only after that.
#[derive(Debug)]
pub(crate) struct Site {
    pub(crate) disks: Vec<Disk>,
    pub(crate) members: Vec<Member>,
    /// Of the members whose syncs the fault delays.
    pub(crate) sync_delays: BTreeMap<usize, SyncDelay>,
    /// That of member 0, if the fault needs one.
    pub(crate) cgroup: Option<Cgroup>,
    pub(crate) hosts: Vec<Host>,
    /// A file system in memory that only this run sees.
    pub(crate) scratch: PathBuf,
}

impl Site {
    /// Configures members with default flags, and starts none. Their logs are in `dir`.
    pub(crate) fn create(kinds: [Kind; MEMBERS], dir: &Path) -> Result<Site> {
        let scratch = dir.join("scratch");
        fs::create_dir(&scratch)?;
        run("mount", ["-t", "tmpfs", "tmpfs", &text(&scratch)])?;
        network::create_bridge()?;
        let mut site = Site {
            disks: Vec::new(),
            members: Vec::new(),
            sync_delays: BTreeMap::new(),
            cgroup: None,
            hosts: Vec::new(),
            scratch,
        };
        for (index, kind) in kinds.into_iter().enumerate() {
            let host = Host::create(index, &site.scratch)?;
            let disk = Disk::create(index, &site.scratch)?;
            let url = |port| format!("http://{}:{port}", network::address(index));
            let mut member =
                Member::new(kind, &format!("m{index}"), url(CLIENT_PORT), url(PEER_PORT), dir);
            member.data_dir = disk.mount.join("data");
            member.launcher = host.launcher().to_vec();
            site.hosts.push(host);
            site.disks.push(disk);
            site.members.push(member);
        }
        let initial = initial_cluster(&site.members);
        for member in &mut site.members {
            member.configure([&initial]);
        }
        Ok(site)
    }

    /// Starts all members, and those of `delayed` with a [`SyncDelay`].
    pub(crate) fn spawn(&mut self, delayed: Range<usize>) -> Result<()> {
        for (index, mut member) in std::mem::take(&mut self.members).into_iter().enumerate() {
            if delayed.contains(&index) {
                let (member, delay) = SyncDelay::spawn(member)?;
                self.members.push(member);
                self.sync_delays.insert(index, delay);
            } else {
                member.spawn();
                self.members.push(member);
            }
        }
        Ok(())
    }

    /// Does what systemd or a kubelet would do. Returns the number of members that it has started.
    pub(crate) fn restart_exited(&mut self) -> usize {
        let mut restarts = 0;
        for member in &mut self.members {
            if member.exited().is_some() || !member.is_running() {
                member.spawn();
                restarts += 1;
            }
        }
        restarts
    }

    pub(crate) fn endpoints(&self) -> Vec<String> {
        self.members.iter().map(Member::endpoint).collect()
    }
}
