//! Clusters of Quorate and etcd members on 127.0.0.1.

use std::path::Path;
use std::time::Duration;

use tempfile::TempDir;

use crate::member::{Kind, Member, initial_cluster};
use crate::tools::{Etcdctl, tool};
use crate::wait::eventually;

const TOKEN: &str = "testkit";

/// The configuration of a cluster.
#[derive(Debug, Clone)]
pub struct Spec {
    /// The program of each member.
    pub kinds: Vec<Kind>,
    /// Additional flags for all members.
    pub flags: Vec<String>,
}

impl Spec {
    pub fn of(kind: Kind, n: usize) -> Self {
        Self { kinds: vec![kind; n], flags: Vec::new() }
    }

    /// Adds a flag for all members.
    #[must_use]
    pub fn flag(mut self, flag: &str) -> Self {
        self.flags.push(flag.to_owned());
        self
    }
}

/// Members on 127.0.0.1, in one temporary directory.
#[derive(Debug)]
pub struct Cluster {
    pub members: Vec<Member>,
    dir: TempDir,
}

impl Cluster {
    /// Configures the members and starts none. Returns `None` if a program is missing.
    pub fn prepare(spec: &Spec) -> Option<Self> {
        tool("etcdctl")?;
        for kind in &spec.kinds {
            kind.program()?;
        }
        let dir =
            TempDir::with_prefix("quorate-test-").expect("a temporary directory can be created");
        let mut members: Vec<Member> = spec
            .kinds
            .iter()
            .enumerate()
            .map(|(index, kind)| member(*kind, index, dir.path()))
            .collect();
        // Member lists are ordered by ID, and an ID is a hash of the peer URL. The URLs are
        // assigned so that the order of the IDs equals the order of the members here, in every
        // cluster.
        let mut urls: Vec<String> = members.iter().map(|m| m.peer_url.clone()).collect();
        urls.sort_by_key(|url| membership::member_id(std::slice::from_ref(url), TOKEN, None));
        for (member, url) in members.iter_mut().zip(urls) {
            member.peer_url = url;
        }
        let initial = initial_cluster(&members);
        for member in &mut members {
            configure(member, &initial, "new", &spec.flags);
        }
        Some(Self { members, dir })
    }

    /// Creates the cluster and starts all members. Returns `None` if a program is missing.
    pub fn start(spec: &Spec) -> Option<Self> {
        let mut cluster = Self::prepare(spec)?;
        cluster.start_all();
        Some(cluster)
    }

    /// Starts every member that is not running, and waits until all serve.
    pub fn start_all(&mut self) {
        for member in &mut self.members {
            if !member.is_running() {
                member.spawn();
            }
        }
        for member in &mut self.members {
            member.wait_ready();
        }
    }

    /// Configures one more member, to be started with `existing` after a `member add`.
    pub fn add_member(&mut self, kind: Kind, extra: &[String]) -> &mut Member {
        let index = self.members.len();
        let mut member = member(kind, index, self.dir.path());
        let initial = initial_cluster(self.members.iter().chain([&member]));
        configure(&mut member, &initial, "existing", extra);
        self.members.push(member);
        self.members.last_mut().expect("pushed just now")
    }

    pub fn endpoints(&self) -> Vec<String> {
        self.members.iter().map(Member::endpoint).collect()
    }

    /// etcdctl with the endpoints of all members.
    pub fn etcdctl(&self) -> Etcdctl {
        Etcdctl::new(&self.endpoints()).expect("etcdctl was found before the cluster was created")
    }

    /// The cluster's temporary directory.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// The index of the member whose status names itself as the leader. Waits for an election.
    pub fn leader(&self) -> usize {
        eventually("an election", Duration::from_secs(30), || {
            for (index, member) in self.members.iter().enumerate() {
                if !member.is_running() {
                    continue;
                }
                let output = member.etcdctl().run(&["endpoint", "status", "-w", "json"]);
                let Ok(json) = serde_json::from_slice::<serde_json::Value>(&output.stdout) else {
                    continue;
                };
                let status = &json[0]["Status"];
                if status["leader"] == status["header"]["member_id"] && status["leader"] != 0 {
                    return Ok(index);
                }
            }
            Err("no member reports itself as the leader".to_owned())
        })
    }
}

/// A member of a cluster, with free ports and without flags.
fn member(kind: Kind, index: usize, dir: &Path) -> Member {
    Member::local(kind, &format!("m{index}"), "http", dir)
}

fn configure(member: &mut Member, initial: &str, state: &str, extra: &[String]) {
    let state = format!("--initial-cluster-state={state}");
    let token = format!("--initial-cluster-token={TOKEN}");
    member.configure([initial.to_owned(), state, token].iter().chain(extra));
}
