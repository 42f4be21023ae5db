//! The parts of a member that [`bootstrap`](super::bootstrap) returns.

use apply::Applier;
use backend::Committer;
use membership::V2Keys;
use raftnode::Recovered;
use raftpb::MemberId;
use snap::Snapshotter;
use wal::Wal;

use crate::index_cache::LoadedCache;

/// The parts of a member.
pub struct Bootstrapped {
    pub id: MemberId,
    pub cluster_id: u64,
    pub wal: Wal,
    pub snapshotter: Snapshotter,
    /// The initial state of the raft core.
    pub recovered: Recovered,
    pub applier: Applier,
    pub committer: Committer,
    pub source: Source,
    /// The cache from which the index was loaded.
    pub loaded_cache: Option<LoadedCache>,
    /// The keys of the v2 API at the applied index.
    pub v2_keys: V2Keys,
}

/// The source of the list of members at the start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Source {
    /// `--initial-cluster`: the first start of a new cluster.
    Flags,
    /// The members of the running cluster: the first start of a joining member.
    Peers,
    /// Its own database: every later start.
    Database,
}

impl Source {
    /// The name of the source in the log.
    pub fn text(self) -> &'static str {
        match self {
            Self::Flags => "--initial-cluster",
            Self::Peers => "the members of the running cluster",
            Self::Database => "the database",
        }
    }
}
