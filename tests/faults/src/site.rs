//! The three members of a run, with their hosts and disks.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Result;
use testkit::{Kind, Member, initial_cluster};

use crate::cgroup::Cgroup;
use crate::disk::Disk;
use crate::network::{self, CLIENT_PORT, Host, PEER_PORT};
use crate::scenarios::MEMBERS;
use crate::system::{run, text};

/// The fields are dropped in this order: a member can be killed only after its disk is thawed, and
/// its control group removed only after that.
#[derive(Debug)]
pub(crate) struct Site {
    pub(crate) disks: Vec<Disk>,
    pub(crate) members: Vec<Member>,
    /// That of member 0, if the fault needs one.
    pub(crate) cgroup: Option<Cgroup>,
    pub(crate) hosts: Vec<Host>,
    /// A file system in memory that only this run sees.
    pub(crate) scratch: PathBuf,
}

impl Site {
    /// Configures members with default flags, and starts none. Their logs are in `dir`.
    pub(crate) fn create(kind: Kind, dir: &Path) -> Result<Site> {
        let scratch = dir.join("scratch");
        fs::create_dir(&scratch)?;
        run("mount", ["-t", "tmpfs", "tmpfs", &text(&scratch)])?;
        network::create_bridge()?;
        let mut site = Site {
            disks: Vec::new(),
            members: Vec::new(),
            cgroup: None,
            hosts: Vec::new(),
            scratch,
        };
        for index in 0..MEMBERS {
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

    pub(crate) fn endpoints(&self) -> Vec<String> {
        self.members.iter().map(Member::endpoint).collect()
    }
}
