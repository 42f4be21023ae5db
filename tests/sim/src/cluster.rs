//! What the simulation knows about the machines of the members.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::task::Waker;

use simkernel::{DiskFault, MachineId};
use testplatform::MemDisk;

/// The machine of all clients.
pub(crate) const CLIENTS: MachineId = 0;

pub(crate) const DATA: &str = "/data";
pub(crate) const WAL: &str = "/data/member/wal";
pub(crate) const SNAP: &str = "/data/member/snap";
pub(crate) const DATABASE: &str = "/data/member/snap/db";
pub(crate) const INDEX_CACHE: &str = "/data/member/index";
pub(crate) const SCRUB_PLACE: &str = "/data/member/scrub";
pub(crate) const FINDING: &str = "/data/member/repair-request";

pub(crate) const CLIENT_PORT: u16 = 2379;
pub(crate) const PEER_PORT: u16 = 2380;

#[derive(Default)]
pub(crate) struct Cluster {
    pub nodes: BTreeMap<MachineId, Node>,
    /// The faults that last, by their numbers.
    pub conditions: BTreeMap<u64, Condition>,
    /// The member that has last logged its election.
    pub leader: Option<MachineId>,
    /// Until then the operator makes one change after the other.
    pub hurries_until_us: u64,
    /// The voters can spare one of them, and the operator is changing nothing.
    pub may_lose_voter: bool,
    /// The next fault waits for a log line.
    pub awaited_line: Option<AwaitedLine>,
}

/// The machine of one member. No other member ever uses it.
#[derive(Default)]
pub(crate) struct Node {
    pub disk: MemDisk,
    pub stage: Stage,
    /// `None` while it has no process.
    pub started_us: Option<u64>,
    pub ended_us: u64,
    /// It is not started before this time.
    pub down_until_us: u64,
    /// The end of its last fault.
    pub recovered_us: u64,
    /// Its process was sent this signal.
    pub signal: Option<i32>,
    /// Its disk has returned errors during the life of its process.
    pub has_disk_errors: bool,
    /// Its log or a `.snap` file is damaged, or its machine is gone. The operator replaces it.
    pub is_lost: bool,
    pub damage: Damage,
    /// Somebody has asked for its removal.
    pub may_be_removed: bool,
    /// When the operator has first seen that it is removed.
    pub removed_us: Option<u64>,
    /// When a linearizable read and a write have last succeeded at it.
    pub served_us: [u64; 2],
    /// The voters and learners that its raft has last logged.
    pub logged_members: [Vec<u64>; 2],
    /// The index of the last membership change but one in its log when its process started.
    pub known_change: u64,
}

/// What the faults have done to the database of a member.
#[derive(Debug, Default)]
pub(crate) struct Damage {
    /// Whether it was ever damaged or deleted. A reader of an old commit may find that much later.
    pub has_occurred: bool,
    /// Until the file is intact, and the member has served with it.
    pub is_pending: bool,
    /// Its process has lost files, or has logged that it gives up.
    pub may_exit: bool,
    /// Its process has logged a repair.
    pub is_repaired: bool,
    /// The inodes of the damaged files.
    files: BTreeSet<u64>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Stage {
    /// It may have been added to the cluster, and was not started yet.
    #[default]
    Planned,
    /// Its process is restarted whenever it ends.
    Supervised,
    Retired,
}

/// A fault that lasts.
pub(crate) struct Condition {
    /// The members that need not work meanwhile.
    pub sick: Vec<MachineId>,
    pub effects: Vec<Effect>,
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum Effect {
    Link { from: MachineId, to: MachineId, fault: LinkFault },
    Disk { machine: MachineId, prefix: &'static str, fault: DiskFault },
    Pause(MachineId),
    BlockedLog(MachineId),
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum LinkFault {
    Cut,
    Firewall,
    Resets { packets_per_reset: u64 },
    Slow { us: u64 },
    Lossy { packets_per_loss: u64 },
    LosesLarge { bytes_max: usize },
}

pub(crate) struct AwaitedLine {
    pub part: &'static str,
    pub waker: Waker,
    pub logged_by: Option<MachineId>,
}

impl Cluster {
    pub(crate) fn node(&mut self, machine: MachineId) -> &mut Node {
        self.nodes.get_mut(&machine).expect("it was added")
    }

    /// The machines that have a process, or will get another one.
    pub(crate) fn supervised(&self) -> Vec<MachineId> {
        let supervised = self.nodes.iter().filter(|(_, node)| node.stage == Stage::Supervised);
        supervised.map(|(machine, _)| *machine).collect()
    }

    /// Since when a member has been running without a fault.
    pub(crate) fn healthy_since_us(&self, machine: MachineId) -> Option<u64> {
        self.voting_since_us(machine).filter(|_| !self.nodes[&machine].damage.is_pending)
    }

    /// The same, but its database may be damaged.
    pub(crate) fn voting_since_us(&self, machine: MachineId) -> Option<u64> {
        let node = self.nodes.get(&machine)?;
        let is_sick = self.conditions.values().any(|condition| condition.sick.contains(&machine));
        let is_healthy = !is_sick && !node.is_lost && node.signal.is_none();
        Some(node.started_us.filter(|_| is_healthy)?.max(node.recovered_us))
    }

    pub(crate) fn effects(&self) -> impl Iterator<Item = Effect> {
        self.conditions.values().flat_map(|condition| condition.effects.iter().copied())
    }

    /// Whether the disk of a machine returns errors now.
    pub(crate) fn has_disk_errors(&self, wanted: MachineId) -> bool {
        self.effects().any(|effect| match effect {
            Effect::Disk { machine, fault: DiskFault::Full | DiskFault::Fails(_), .. } => {
                machine == wanted
            }
            _ => false,
        })
    }
}

impl Damage {
    /// A fault has damaged this file, or has deleted the database.
    pub(crate) fn begin(&mut self, inode: Option<u64>) {
        self.has_occurred = true;
        self.is_pending = true;
        self.files.extend(inode);
    }

    /// Whether a fault has damaged the present database file.
    pub(crate) fn is_in(&self, disk: &MemDisk) -> bool {
        database_inode(disk).is_some_and(|inode| self.files.contains(&inode))
    }
}

/// `None` if the disk has no database.
pub(crate) fn database_inode(disk: &MemDisk) -> Option<u64> {
    disk.inode(Path::new(DATABASE)).ok().map(|inode| inode.number)
}

/// A machine answers at the addresses of all networks, so a member can change its URL.
pub(crate) fn peer_url(machine: MachineId, network: u64) -> String {
    format!("http://10.0.{network}.{machine}:{PEER_PORT}")
}

/// The machine of a [`peer_url`].
pub(crate) fn machine_of(url: &str) -> MachineId {
    let number = url.rsplit(['.', ':']).nth(1).and_then(|number| number.parse().ok());
    number.expect("only the simulation chooses URLs")
}
