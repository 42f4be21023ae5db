//! The table of scenarios: the fault, the members that have it, and what is expected of Quorate.

use std::ops::Range;
use std::time::Duration;

use anyhow::{Result, bail};
use testkit::Kind;

pub(crate) const MEMBERS: usize = 3;

/// The programs of the three members.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Program {
    Quorate,
    Etcd,
    /// The sick member and one other are Quorate. The member of etcd leads if the sick one does not.
    OneEtcd,
    /// Only the sick member is Quorate.
    TwoEtcd,
}

#[derive(Debug)]
pub(crate) struct Scenario {
    pub(crate) name: &'static str,
    pub(crate) description: &'static str,
    pub(crate) fault: Fault,
    pub(crate) sick: Sick,
    pub(crate) goal: Goal,
    /// The causes and codes of `quorate explain` that are right for this fault.
    pub(crate) causes: &'static [&'static str],
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    None,
    /// The file system is frozen.
    DiskHangs,
    /// The same, and an administrator tries to remove the healthy follower.
    DiskHangsAndRemoval,
    /// The file system is frozen for this many of every ten seconds.
    DiskStalls(u64),
    SyncsTake(Duration),
    /// One member after the other has slow syncs, while nobody renews a lease.
    SlowDiskMoves,
    /// The file system aborts, and fails all writes and syncs.
    DiskFails,
    DiskFull,
    /// No packet passes between the member and the leader.
    CutFromLeader,
    /// No packet passes between the member and its peers.
    Isolated,
    /// The same for this many of every ten seconds.
    LinksStall(u64),
    /// The member receives no packet of a peer.
    Deaf,
    /// The member receives no packet at its peer port.
    ClosedPort,
    /// The packets to and from peers that match this expression of nftables are lost.
    Loses(&'static str),
    /// The open connections between peers lose all packets, and new ones work.
    ConnectionsDie,
    /// SIGSTOP
    Paused,
    CpuQuota,
    Flood,
    ColdReads,
    FilesUsedUp,
    LogBlocked,
    Clock,
}

/// The members that have the fault. Member 0 is the first of them, except for `Followers`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sick {
    Nobody,
    Leader,
    Follower,
    Followers,
    All,
}

/// What Quorate must achieve in addition to the goals of all scenarios.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Goal {
    /// No call fails after the first seconds, and no event is late.
    Unnoticed,
    /// No member is a better place than another: the leader, the clients and all sessions stay.
    NoWorse,
    /// No lease is revoked, although the clients give up their sessions.
    LeasesStay,
    /// Each follower has a sick link, and may send its clients away while that link stalls.
    FollowersMayLeave,
    /// Nothing more: the members cannot prevent all failures.
    Common,
}

const SLOW: Fault = Fault::SyncsTake(Duration::from_millis(700));
pub(crate) const SLUGGISH: Fault = Fault::SyncsTake(Duration::from_millis(1500));
const SLOWER: Fault = Fault::SyncsTake(Duration::from_secs(3));
const LARGE_LOST: Fault = Fault::Loses("meta length > 1000");
const SOME_LOST: Fault = Fault::Loses("numgen random mod 100 < 20");

const HANGS: &[&str] = &["DiskHangs"];
/// A sync of seconds cannot be distinguished from one that hangs until it returns.
const SLOW_OR_HANGS: &[&str] = &["DiskSlow", "DiskHangs"];
const CUT: &[&str] = &["CutOff", "Disconnected"];
/// The next step of `FallsBehind` names large packets.
const LOSS: &[&str] = &["PacketLoss", "FallsBehind", "CutOff", "Disconnected"];

macro_rules! scenarios {
    ($($name:literal, $fault:expr, $sick:ident, $goal:ident, $causes:expr, $description:literal;)*) => {
        const ALL: &[Scenario] = &[$(Scenario {
            name: $name,
            description: $description,
            fault: $fault,
            sick: Sick::$sick,
            goal: Goal::$goal,
            causes: $causes,
        },)*];
    };
}

scenarios! {
    "none", Fault::None, Nobody, Unnoticed, &[], "no fault";
    "disk-hang-leader", Fault::DiskHangs, Leader, Unnoticed, HANGS, "the leader's file system is frozen";
    "disk-hang-follower", Fault::DiskHangs, Follower, Unnoticed, HANGS, "a follower's file system is frozen";
    "disk-hang-remove", Fault::DiskHangsAndRemoval, Follower, Unnoticed, HANGS, "the same, and then the healthy follower is to be removed";
    "disk-hang-majority", Fault::DiskHangs, Followers, NoWorse, HANGS, "the file systems of both followers are frozen";
    "disk-hang-all", Fault::DiskHangs, All, NoWorse, HANGS, "all file systems are frozen";
    "disk-slow-leader", SLOW, Leader, Unnoticed, &["DiskSlow"], "the leader's syncs take 0.7 s";
    "disk-slow-all", SLOW, All, NoWorse, &[], "the syncs of all members take 0.7 s";
    "disk-sluggish-leader", SLUGGISH, Leader, Unnoticed, SLOW_OR_HANGS, "the leader's syncs take 1.5 s";
    "disk-sluggish-follower", SLUGGISH, Follower, Unnoticed, SLOW_OR_HANGS, "a follower's syncs take 1.5 s";
    "disk-slower-leader", SLOWER, Leader, Unnoticed, SLOW_OR_HANGS, "the leader's syncs take 3 s";
    "disk-slower-follower", SLOWER, Follower, Unnoticed, SLOW_OR_HANGS, "a follower's syncs take 3 s";
    "disk-slower-all", SLOWER, All, NoWorse, SLOW_OR_HANGS, "the syncs of all members take 3 s";
    "disk-moves", Fault::SlowDiskMoves, All, Common, SLOW_OR_HANGS, "the syncs of one member after the other take 0.8 s, for 8 s each";
    "stall-3-leader", Fault::DiskStalls(3), Leader, Unnoticed, SLOW_OR_HANGS, "the leader's file system is frozen for 3 of every 10 s";
    "stall-3-follower", Fault::DiskStalls(3), Follower, Unnoticed, SLOW_OR_HANGS, "a follower's file system is frozen for 3 of every 10 s";
    "stall-4-leader", Fault::DiskStalls(4), Leader, Unnoticed, SLOW_OR_HANGS, "the leader's file system is frozen for 4 of every 10 s";
    "stall-4-follower", Fault::DiskStalls(4), Follower, Unnoticed, SLOW_OR_HANGS, "a follower's file system is frozen for 4 of every 10 s";
    "stall-6-leader", Fault::DiskStalls(6), Leader, Unnoticed, SLOW_OR_HANGS, "the leader's file system is frozen for 6 of every 10 s";
    "stall-6-follower", Fault::DiskStalls(6), Follower, Unnoticed, SLOW_OR_HANGS, "a follower's file system is frozen for 6 of every 10 s";
    "disk-eio", Fault::DiskFails, Leader, Unnoticed, &["DiskFails", "Down"], "the leader's writes and syncs fail";
    "disk-full", Fault::DiskFull, Leader, Unnoticed, &["DiskFails"], "the leader's file system is full";
    "partial", Fault::CutFromLeader, Follower, Unnoticed, CUT, "a follower reaches the other follower, but not the leader";
    "isolated-leader", Fault::Isolated, Leader, Unnoticed, CUT, "the leader reaches only clients";
    "isolated-follower", Fault::Isolated, Follower, Unnoticed, CUT, "a follower reaches only clients";
    "cut", Fault::LinksStall(3), Follower, Unnoticed, LOSS, "a follower reaches only clients for 3 of every 10 s";
    "deaf-leader", Fault::Deaf, Leader, Unnoticed, CUT, "the leader sends to its peers, but receives nothing";
    "deaf-follower", Fault::Deaf, Follower, Unnoticed, CUT, "a follower sends to its peers, but receives nothing";
    "closed-port", Fault::ClosedPort, Leader, Unnoticed, LOSS, "a firewall closes the leader's peer port";
    "mtu-leader", LARGE_LOST, Leader, Unnoticed, LOSS, "the leader's peer packets above 1000 bytes are lost";
    "mtu-follower", LARGE_LOST, Follower, Unnoticed, LOSS, "a follower's peer packets above 1000 bytes are lost";
    "loss", SOME_LOST, Leader, FollowersMayLeave, &["PacketLoss"], "20 % of the leader's peer packets are lost";
    "silent-drop", Fault::ConnectionsDie, All, Common, &["PacketLoss", "CutOff", "NoQuorum", "no_leader", "no_quorum"], "all peer connections die silently, and new ones work";
    "pause-leader", Fault::Paused, Leader, Common, &["Frozen"], "the leader's process is frozen";
    "pause-follower", Fault::Paused, Follower, Common, &["Frozen"], "a follower's process is frozen";
    "pause-all", Fault::Paused, All, LeasesStay, &["Frozen"], "all processes are frozen";
    "cpu", Fault::CpuQuota, Leader, Common, &["CpuThrottled"], "the leader has 1 % of a core";
    "flood", Fault::Flood, Leader, Common, &["CpuThrottled", "Overloaded"], "the leader has 10 % of a core, and 40 lists of 5000 keys a second";
    "cold-reads", Fault::ColdReads, Leader, Unnoticed, &["ColdReads"], "a client reads evicted keys at the leader, whose disk serves one read a second";
    "files", Fault::FilesUsedUp, Leader, Unnoticed, &["FilesUsedUp"], "300 connections leak at the leader, which may open 256 files";
    "log-leader", Fault::LogBlocked, Leader, Unnoticed, &["LogBlocked"], "nobody reads the leader's log pipe, and a client compacts";
    "log-follower", Fault::LogBlocked, Follower, Unnoticed, &["LogBlocked"], "the same at a follower, and the leader changes";
    "clock", Fault::Clock, Leader, Unnoticed, &["ClockDiffers"], "the leader's wall clock is an hour ahead, and then an hour behind";
}

/// The scenarios whose names begin with one of `beginnings`; all if there is none.
pub(crate) fn select(beginnings: &[String]) -> Result<Vec<&'static Scenario>> {
    let matches = |scenario: &Scenario, beginning: &String| scenario.name.starts_with(beginning);
    for beginning in beginnings {
        if !ALL.iter().any(|scenario| matches(scenario, beginning)) {
            let names: Vec<&str> = ALL.iter().map(|scenario| scenario.name).collect();
            bail!("no scenario begins with {beginning:?}, expected {}", names.join(", "));
        }
    }
    let is_chosen = |scenario: &&Scenario| {
        beginnings.is_empty() || beginnings.iter().any(|beginning| matches(scenario, beginning))
    };
    Ok(ALL.iter().filter(is_chosen).collect())
}

impl Program {
    pub(crate) const ALL: [Program; 4] =
        [Program::Quorate, Program::Etcd, Program::OneEtcd, Program::TwoEtcd];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Program::Quorate => "quorate",
            Program::Etcd => "etcd",
            Program::OneEtcd => "one-etcd",
            Program::TwoEtcd => "two-etcd",
        }
    }

    pub(crate) fn kinds(self) -> [Kind; MEMBERS] {
        match self {
            Program::Quorate => [Kind::Quorate; MEMBERS],
            Program::Etcd => [Kind::Etcd; MEMBERS],
            Program::OneEtcd => [Kind::Quorate, Kind::Etcd, Kind::Quorate],
            Program::TwoEtcd => [Kind::Quorate, Kind::Etcd, Kind::Etcd],
        }
    }

    pub(crate) fn is_mixed(self) -> bool {
        matches!(self, Program::OneEtcd | Program::TwoEtcd)
    }
}

impl Scenario {
    pub(crate) fn runs_with(&self, program: Program) -> bool {
        match program {
            Program::Quorate => true,
            // A Go program reads the clock without the C library, in which the fault moves it.
            Program::Etcd => self.fault != Fault::Clock,
            // One fault of each kind, to limit the time of all runs.
            Program::OneEtcd | Program::TwoEtcd => {
                let faults = [
                    Fault::DiskHangs,
                    Fault::DiskStalls(4),
                    SLUGGISH,
                    Fault::Isolated,
                    Fault::LinksStall(3),
                ];
                self.sick.is_one() && faults.contains(&self.fault)
            }
        }
    }
}

impl Fault {
    /// Whether it stays with its members without a pause.
    pub(crate) fn is_steady(self) -> bool {
        !matches!(self, Fault::DiskStalls(_) | Fault::LinksStall(_) | Fault::SlowDiskMoves)
    }

    pub(crate) fn delays_syncs(self) -> bool {
        matches!(self, Fault::SyncsTake(_) | Fault::SlowDiskMoves)
    }
}

impl Sick {
    pub(crate) fn members(self) -> Range<usize> {
        match self {
            Sick::Nobody => 0..0,
            Sick::Leader | Sick::Follower => 0..1,
            Sick::Followers => 1..MEMBERS,
            Sick::All => 0..MEMBERS,
        }
    }

    pub(crate) fn is_one(self) -> bool {
        self.members().len() == 1
    }

    /// The leader when the fault begins.
    pub(crate) fn leader(self) -> usize {
        usize::from(self == Sick::Follower)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_whole_name_selects_only_its_scenario() {
        // A run receives its scenario in this way.
        for scenario in ALL {
            assert_eq!(select(&[scenario.name.to_owned()]).unwrap().len(), 1, "{}", scenario.name);
        }
        assert_eq!(select(&["mtu".to_owned(), "none".to_owned()]).unwrap().len(), 3);
        assert!(select(&["mtu".to_owned(), "hang".to_owned()]).is_err());
    }
}
