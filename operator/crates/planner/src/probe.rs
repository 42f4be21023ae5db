//! The result of probing one member, of Quorate or of etcd.

use std::fmt::{Display, Formatter};

use quorum::{Finding, MemberId};

/// The result of probing a member.
///
/// The times are kept in the member's status, so that another replica of the operator has them. If
/// a time is lost, the current time replaces it, and waiting starts again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Probe {
    /// It was not probed, or the probe itself failed.
    Unknown,
    /// It did not answer.
    Silent {
        /// Since when it has not answered.
        since_ms: u64,
        /// Since when it has been unhealthy. Before it stopped answering it may have given bad
        /// answers.
        failed_since_ms: u64,
    },
    Answered(Answer),
}

/// A member's response to Status and to a read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// Its own ID.
    pub id: MemberId,
    pub cluster_id: ClusterId,
    /// Since when every probe has succeeded: it served a linearizable read (a learner: a
    /// serializable one), and reported the recorded cluster ID and no `errors`. `None`: the last
    /// probe failed.
    pub good_since_ms: Option<u64>,
    /// Since when probes have failed. `None`: the last one succeeded.
    pub bad_since_ms: Option<u64>,
    /// The leader, as this member sees it.
    pub leader: Option<MemberId>,
    pub term: u64,
    /// Its commit index. Its log is at least that long.
    pub raft_index: u64,
    pub applied_index: u64,
    /// The errors of its status that are about itself, such as a disk that hangs.
    pub errors: Vec<Finding>,
    /// Its error while entries wait for a commit, although there is a leader.
    pub commit_stall: Option<Box<Finding>>,
    /// Its findings that are no errors, such as a throttled CPU. No decision depends on them.
    pub warnings: Vec<Finding>,
    /// Quorate's version, from the Pod's label: members report only etcd's version.
    pub version: Option<Version>,
    /// In bytes.
    pub db_size: u64,
    /// In bytes.
    pub db_in_use: u64,
}

/// A version of Quorate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Version {
    pub major: u32,
    pub minor: u32,
    pub patch: u32,
}

impl Version {
    /// Parses `1.2.3`.
    pub fn parse(text: &str) -> Option<Version> {
        let mut parts = text.split('.').map(str::parse);
        let mut next = || parts.next()?.ok();
        let version = Version { major: next()?, minor: next()?, patch: next()? };
        parts.next().is_none().then_some(version)
    }
}

impl Display for Version {
    fn fmt(&self, f: &mut Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}.{}.{}", self.major, self.minor, self.patch)
    }
}

/// The ID of a cluster, printed as 16 hexadecimal digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClusterId(pub u64);

impl Display for ClusterId {
    fn fmt(&self, f: &mut Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}
