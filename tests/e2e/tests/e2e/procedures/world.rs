//! A cluster of any programs, the procedures on it, and the checks after each procedure.

use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use api::etcdserverpb as pb;
use api::etcdserverpb::cluster_client::ClusterClient;
use api::etcdserverpb::kv_client::KvClient;
use api::etcdserverpb::maintenance_client::MaintenanceClient;
use serde_json::Value;
use tempfile::TempDir;
use testkit::{Kind, Member, eventually, ports, quorate, report_skipped_test, tool};
use tokio::runtime::Runtime;
use tonic::transport::{Channel, Endpoint};

/// The limit for anything that must happen, on a busy machine.
pub(super) const PATIENCE: Duration = Duration::from_secs(90);

const ELECTION_TIMEOUT_MS: u64 = 400;

/// A call that takes longer is repeated.
const CALL_TIMEOUT: Duration = Duration::from_secs(3);

/// Enough for a member that takes a minority for a quorum to elect itself and to commit.
const MINORITY_TIME: Duration = Duration::from_millis(ELECTION_TIMEOUT_MS * 5 / 2);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Program {
    /// Never changes a member in its database: promotions, URLs and names are only in the log.
    Etcd3_5_16,
    Etcd3_5_35,
    Etcd3_6,
    Etcd3_7,
    Quorate,
}

impl Program {
    pub(super) const ALL: [Program; 5] = [
        Program::Etcd3_5_16,
        Program::Etcd3_5_35,
        Program::Etcd3_6,
        Program::Etcd3_7,
        Program::Quorate,
    ];

    fn path(self) -> Option<PathBuf> {
        match self {
            Program::Etcd3_5_16 => tool("etcd-3.5.16"),
            Program::Etcd3_5_35 => tool("etcd-3.5.35"),
            Program::Etcd3_6 => tool("etcd-last-release"),
            Program::Etcd3_7 => tool("etcd"),
            Program::Quorate => Some(quorate()),
        }
    }

    pub(super) fn minor(self) -> u8 {
        match self {
            Program::Etcd3_5_16 | Program::Etcd3_5_35 => 5,
            Program::Etcd3_6 => 6,
            Program::Etcd3_7 | Program::Quorate => 7,
        }
    }
}

/// A program with its additional flags.
#[derive(Clone, Debug)]
pub(super) struct Run(pub(super) Program, pub(super) Vec<String>);

impl Program {
    pub(super) fn with(self, flags: &[&str]) -> Run {
        Run(self, flags.iter().map(ToString::to_string).collect())
    }

    pub(super) fn plain(self) -> Run {
        self.with(&[])
    }
}

pub(super) struct Node {
    pub(super) member: Member,
    pub(super) run: Run,
    pub(super) is_learner: bool,
    /// `--initial-cluster` and its state, which stay those of the first start.
    initial: Vec<String>,
}

pub(super) struct World {
    pub(super) nodes: Vec<Node>,
    /// The number of acknowledged keys.
    keys: i64,
    names: usize,
    runtime: Runtime,
    dir: TempDir,
}

impl World {
    /// Starts a new cluster. Returns `None` and reports the test as skipped if a tool is missing.
    pub(super) fn start(test: &str, runs: &[Run]) -> Option<World> {
        let programs = Program::ALL.iter().all(|program| program.path().is_some());
        if !programs || tool("etcdctl").is_none() || tool("etcdutl").is_none() {
            report_skipped_test(test, "a version of etcd is missing; run `make tools`");
            return None;
        }
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let mut world = World {
            nodes: Vec::new(),
            keys: 0,
            names: 0,
            runtime: runtime.enable_all().build().expect("a runtime"),
            dir: TempDir::with_prefix("quorate-test-").expect("a temporary directory"),
        };
        for run in runs {
            let node = world.node(run.clone());
            world.nodes.push(node);
        }
        for index in 0..runs.len() {
            world.set_initial(index, "new");
            world.spawn(index);
        }
        world.agree();
        Some(world)
    }

    fn node(&mut self, run: Run) -> Node {
        self.names += 1;
        let name = format!("m{}", self.names);
        Node {
            member: Member::local(Kind::Quorate, &name, "http", self.dir.path()),
            run,
            is_learner: false,
            initial: Vec::new(),
        }
    }

    fn initial_cluster(&self) -> String {
        testkit::initial_cluster(self.nodes.iter().map(|node| &node.member))
    }

    fn set_initial(&mut self, index: usize, state: &str) {
        let state = format!("--initial-cluster-state={state}");
        self.nodes[index].initial = vec![self.initial_cluster(), state];
    }

    /// Starts the process of a member without waiting for it.
    pub(super) fn spawn(&mut self, index: usize) {
        let Node { member, run: Run(program, flags), initial, .. } = &mut self.nodes[index];
        member.program = program.path();
        member.configure([
            format!("--election-timeout={ELECTION_TIMEOUT_MS}"),
            format!("--heartbeat-interval={}", ELECTION_TIMEOUT_MS / 10),
            // The check would add five seconds to each membership change.
            "--strict-reconfig-check=false".to_owned(),
        ]);
        if *program == Program::Quorate {
            // A start from the cache compares its index with that of the records.
            member.flags.push("--index-cache-min-bytes=0".to_owned());
        }
        member.flags.extend(initial.iter().chain(&*flags).cloned());
        member.spawn();
    }

    /// The indexes of the voters.
    pub(super) fn voters(&self) -> Vec<usize> {
        let all = 0..self.nodes.len();
        all.filter(|index| !self.nodes[*index].is_learner).collect()
    }

    // ---- procedures ----

    /// Writes new keys through the first running voter. Returns the last revision.
    pub(super) fn write(&mut self, count: usize) -> i64 {
        let mut voters = self.voters().into_iter();
        let via = voters.find(|index| self.nodes[*index].member.is_running());
        let via = via.expect("a voter runs");
        let mut revision = 0;
        for _ in 0..count {
            self.keys += 1;
            let key = format!("k{}", self.keys);
            revision = self.until("a write", |world| world.put(via, &key));
        }
        revision
    }

    /// Starts a stopped member with another program.
    pub(super) fn start_as(&mut self, index: usize, run: Run) {
        self.nodes[index].run = run;
        self.spawn(index);
    }

    /// Exchanges the program after a clean stop.
    pub(super) fn exchange(&mut self, index: usize, run: Run) {
        self.nodes[index].member.terminate();
        self.start_as(index, run);
        self.agree();
    }

    /// Adds a learner through a voter, and does not start it. Returns its index.
    pub(super) fn add(&mut self, via: usize, run: Run) -> usize {
        let mut node = self.node(run);
        node.is_learner = true;
        let url = node.member.peer_url.clone();
        self.until("an addition", |world| match world.listed(via, &url) {
            Ok(_) => Ok(()),
            Err(_) => world.request_learner(via, &url),
        });
        self.nodes.push(node);
        self.set_initial(self.nodes.len() - 1, "existing");
        self.nodes.len() - 1
    }

    pub(super) fn request_learner(&self, via: usize, url: &str) -> Result<(), String> {
        let request = pb::MemberAddRequest { peer_urls: vec![url.to_owned()], is_learner: true };
        self.call(via, async |channel| ClusterClient::new(channel).member_add(request).await)
            .map(drop)
    }

    /// Adds a learner and starts it. Returns its index.
    pub(super) fn join(&mut self, via: usize, run: Run) -> usize {
        // A joining etcd member compares its version with the cluster's. The leader sets that only
        // while it reaches every member, so not between an addition and the start of the learner.
        let has_newer = self.nodes.iter().any(|node| node.run.0.minor() > 5);
        for other in 0..self.nodes.len() {
            // After a restore, etcd 3.5 has no version until it leads; that of the others is enough.
            let may_lack = has_newer && self.nodes[other].run.0.minor() == 5;
            self.until("a cluster version", |world| {
                let version = world.version(other, "etcdcluster");
                (version.starts_with("3.") && version != "3.0.0"
                    || may_lack && version == "not_decided")
                    .then_some(())
                    .ok_or(version)
            });
        }
        let index = self.add(via, run);
        // A joining etcd member requests the members from any peer.
        for other in 0..index {
            self.until("the same members", |world| world.check_members(other, false));
        }
        self.spawn(index);
        self.agree();
        index
    }

    pub(super) fn promote(&mut self, via: usize, index: usize) {
        let id = self.id(via, index);
        let url = self.nodes[index].member.peer_url.clone();
        self.until("a promotion", |world| {
            if world.listed(via, &url)?["isLearner"] != true {
                return Ok(());
            }
            let request = pb::MemberPromoteRequest { id };
            let promote = async |channel| ClusterClient::new(channel).member_promote(request).await;
            world.call(via, promote).map(drop)
        });
        self.nodes[index].is_learner = false;
        self.agree();
    }

    /// Removes a member through another one, and returns it.
    pub(super) fn remove(&mut self, via: usize, index: usize) -> Node {
        let id = self.id(via, index);
        let url = self.nodes[index].member.peer_url.clone();
        // It may end at any time from now on.
        let mut node = self.nodes.remove(index);
        let via = via - usize::from(index < via);
        self.until("a removal", |world| {
            if world.listed(via, &url).is_err() {
                return Ok(());
            }
            let request = pb::MemberRemoveRequest { id };
            let remove = async |channel| ClusterClient::new(channel).member_remove(request).await;
            world.call(via, remove).map(drop)
        });
        self.agree();
        node.member.kill();
        node
    }

    /// Gives a member another peer URL, and restarts it there.
    pub(super) fn relocate(&mut self, via: usize, index: usize) {
        let id = self.id(via, index);
        let url = new_url();
        self.until("an update", |world| {
            if world.listed(via, &url).is_ok() {
                return Ok(());
            }
            let request = pb::MemberUpdateRequest { id, peer_urls: vec![url.clone()] };
            let update = async |channel| ClusterClient::new(channel).member_update(request).await;
            world.call(via, update).map(drop)
        });
        self.nodes[index].member.peer_url = url;
        self.exchange(index, self.nodes[index].run.clone());
    }

    /// Replaces the cluster by one that etcdutl restores from the snapshot of a voter, and starts no
    /// member. The first `kept` members keep their names and URLs.
    pub(super) fn restore(&mut self, from: usize, runs: &[Run], kept: usize, token: &str) {
        let file = self.dir.path().join("snapshot.db").display().to_string();
        self.nodes[from].member.etcdctl().ok(&["snapshot", "save", &file]);
        for node in &mut self.nodes {
            node.member.kill();
            std::fs::remove_dir_all(&node.member.data_dir).expect("the test's own directory");
        }
        self.nodes.truncate(kept.min(runs.len()));
        for (index, run) in runs.iter().enumerate() {
            if index == self.nodes.len() {
                let node = self.node(run.clone());
                self.nodes.push(node);
            }
            self.nodes[index].run = run.clone();
            self.nodes[index].is_learner = false;
        }
        for index in 0..runs.len() {
            self.set_initial(index, "new");
            let member = &self.nodes[index].member;
            let output = Command::new(tool("etcdutl").expect("found at the start"))
                .args(["snapshot", "restore", &file, &self.initial_cluster()])
                .args(member.restore_flags(token))
                .output()
                .expect("etcdutl starts");
            assert!(output.status.success(), "{output:?}");
        }
    }

    /// Stops a member cleanly, loses all others, and returns them.
    pub(super) fn lose_all_but(&mut self, index: usize) -> Vec<Node> {
        let mut survivor = self.nodes.remove(index);
        for node in &mut self.nodes {
            node.member.kill();
        }
        survivor.member.terminate();
        survivor.is_learner = false;
        std::mem::replace(&mut self.nodes, vec![survivor])
    }

    /// Starts the only member with `--force-new-cluster`, once.
    pub(super) fn force(&mut self, mut run: Run) {
        run.1.push("--force-new-cluster".to_owned());
        self.start_as(0, run);
        self.nodes[0].run.1.pop();
        self.agree();
    }

    /// Lowers the cluster version from 3.7 to 3.6, and keeps it there with one member of 3.6.
    pub(super) fn downgrade(&mut self, index: usize, run: Run) {
        self.await_version("3.7.0");
        self.until("a downgrade", |world| {
            let enable = world.request_downgrade(pb::downgrade_request::DowngradeAction::Enable);
            enable.or_else(|error| if error.contains("in progress") { Ok(()) } else { Err(error) })
        });
        self.await_version("3.6.0");
        self.exchange(index, run);
        // etcd 3.6 does not join during a downgrade.
        self.until("the end of the downgrade", |world| {
            let _ = world.request_downgrade(pb::downgrade_request::DowngradeAction::Cancel);
            let mut nodes = world.nodes.iter();
            let ended = nodes.all(|node| peer_get(&node.member, "/downgrade/enabled") == false);
            ended.then_some(()).ok_or_else(|| "enabled".to_owned())
        });
    }

    fn request_downgrade(
        &self,
        action: pb::downgrade_request::DowngradeAction,
    ) -> Result<(), String> {
        let request = pb::DowngradeRequest { action: action.into(), version: "3.6".to_owned() };
        self.call(self.voters()[0], async |channel| {
            MaintenanceClient::new(channel).downgrade(request).await
        })
        .map(drop)
    }

    /// Waits until all members have this cluster version, and from 3.6 on this storage version.
    pub(super) fn await_version(&mut self, expected: &str) {
        for index in 0..self.nodes.len() {
            let has_storage = self.nodes[index].run.0.minor() > 5;
            for field in ["etcdcluster", if has_storage { "storage" } else { "etcdcluster" }] {
                self.until(&format!("{field} {expected}"), |world| {
                    let version = world.version(index, field);
                    (version == expected).then_some(()).ok_or(version)
                });
            }
        }
    }

    /// Makes a voter the leader.
    pub(super) fn lead(&mut self, index: usize) {
        let target_id = self.id(index, index);
        self.until("a transfer of the leadership", |world| {
            for voter in world.voters() {
                let request = pb::MoveLeaderRequest { target_id };
                let transfer =
                    async |channel| MaintenanceClient::new(channel).move_leader(request).await;
                // Only the leader succeeds.
                if world.call(voter, transfer).is_ok() && voter == index {
                    return Ok(());
                }
            }
            Err("another member leads".to_owned())
        });
    }

    // ---- checks ----

    /// Waits until all members have the expected members and keys, and the voters the same hash.
    pub(super) fn agree(&mut self) {
        let revision = self.write(1);
        let mut hashes = BTreeSet::new();
        for index in 0..self.nodes.len() {
            let name = self.nodes[index].member.name.clone();
            self.until(&format!("the members of {name}"), |world| world.check_members(index, true));
            self.until(&format!("the keys of {name}"), |world| world.check_keys(index));
            if !self.nodes[index].is_learner {
                hashes.insert(self.until(&format!("the hash of {name}"), |world| {
                    let request = pb::HashKvRequest { revision };
                    let hash =
                        async |channel| MaintenanceClient::new(channel).hash_kv(request).await;
                    Ok(world.call(index, hash)?.hash)
                }));
            }
        }
        assert_eq!(hashes.len(), 1, "the voters have different data");
    }

    /// With `all_started`, Quorate must have all names, even if an etcd member did not store them.
    fn check_members(&self, index: usize, all_started: bool) -> Result<(), String> {
        let names = all_started && self.nodes[index].run.0 == Program::Quorate;
        let list = peer_get(&self.nodes[index].member, "/members");
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let found = list.as_array().into_iter().flatten().map(|member| {
            let name = names.then(|| text(&member["name"]));
            (text(&member["peerURLs"][0]), member["isLearner"] == true, name)
        });
        let expected = self.nodes.iter().map(|node| {
            let name = names.then(|| node.member.name.clone());
            (node.member.peer_url.clone(), node.is_learner, name)
        });
        let mut found: Vec<_> = found.collect();
        let mut expected: Vec<_> = expected.collect();
        found.sort();
        expected.sort();
        (found == expected).then_some(()).ok_or(format!("{found:?}, expected {expected:?}"))
    }

    /// A voter reads through raft, and so proves that its leader counts it.
    fn check_keys(&self, index: usize) -> Result<(), String> {
        let request = pb::RangeRequest {
            key: "k".into(),
            range_end: "l".into(),
            count_only: true,
            serializable: self.nodes[index].is_learner,
            ..pb::RangeRequest::default()
        };
        let count =
            self.call(index, async |channel| KvClient::new(channel).range(request).await)?.count;
        (count == self.keys).then_some(()).ok_or(format!("{count} keys of {}", self.keys))
    }

    /// Pauses half of the voters, rounded up and counted from the voter `first`, and checks that the
    /// others acknowledge no write.
    pub(super) fn check_minority(&mut self, first: usize) {
        let mut voters = self.voters();
        let count = voters.len();
        if count < 2 {
            return;
        }
        voters.rotate_left(first % count);
        let (paused, minority) = voters.split_at(count.div_ceil(2));
        for index in paused {
            self.nodes[*index].member.pause();
        }
        self.check_no_write(minority);
        for index in paused {
            self.nodes[*index].member.resume();
        }
    }

    pub(super) fn check_no_write(&self, minority: &[usize]) {
        let mut writes = tokio::task::JoinSet::new();
        for member in minority.iter().map(|index| &self.nodes[*index].member) {
            let url = member.client_url.clone();
            let name = member.name.clone();
            let write = async move {
                let mut attempts = tokio::time::interval(MINORITY_TIME / 10);
                loop {
                    attempts.tick().await;
                    let put =
                        async { KvClient::new(connect(&url).await?).put(put("minority")).await };
                    if let Ok(Ok(_)) = tokio::time::timeout(MINORITY_TIME / 5, put).await {
                        return name;
                    }
                }
            };
            writes.spawn_on(write, self.runtime.handle());
        }
        let first = self
            .runtime
            .block_on(async { tokio::time::timeout(MINORITY_TIME, writes.join_next()).await });
        assert!(first.is_err(), "a minority has acknowledged a write: {first:?}");
    }

    /// Waits until a member has exited with an error, and returns its log.
    pub(super) fn failure(&mut self, index: usize) -> String {
        let member = &mut self.nodes[index].member;
        assert!(!member.wait_exit(PATIENCE).success());
        member.log_text()
    }

    // ---- calls ----

    /// Repeats an attempt until it succeeds. No member may exit meanwhile.
    pub(super) fn until<T>(
        &mut self,
        what: &str,
        attempt: impl Fn(&World) -> Result<T, String>,
    ) -> T {
        eventually(what, PATIENCE, || {
            self.nodes.iter_mut().for_each(|node| node.member.assert_no_exit());
            attempt(self)
        })
    }

    fn put(&self, via: usize, key: &str) -> Result<i64, String> {
        let response =
            self.call(via, async |channel| KvClient::new(channel).put(put(key)).await)?;
        Ok(response.header.unwrap_or_default().revision)
    }

    fn call<T>(
        &self,
        via: usize,
        call: impl AsyncFnOnce(Channel) -> Result<tonic::Response<T>, tonic::Status>,
    ) -> Result<T, String> {
        let member = &self.nodes[via].member;
        let response = self.runtime.block_on(async {
            let call = async { call(connect(&member.client_url).await?).await };
            tokio::time::timeout(CALL_TIMEOUT, call).await
        });
        match response {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) => Err(format!("{}: {}", member.name, status.message())),
            Err(_) => Err(format!("{}: no response", member.name)),
        }
    }

    /// The record of the member with a peer URL, as another member has it.
    fn listed(&self, via: usize, url: &str) -> Result<Value, String> {
        let list = peer_get(&self.nodes[via].member, "/members");
        let mut members = list.as_array().into_iter().flatten();
        let found = members.find(|member| member["peerURLs"][0] == url);
        found.cloned().ok_or(format!("{url} is not in {list}"))
    }

    fn id(&self, via: usize, index: usize) -> u64 {
        let record = self.listed(via, &self.nodes[index].member.peer_url);
        record.expect("a member")["id"].as_u64().expect("an ID")
    }

    fn version(&self, index: usize, field: &str) -> String {
        let version = peer_get(&self.nodes[index].member, "/version");
        version[field].as_str().unwrap_or_default().to_owned()
    }
}

pub(super) fn new_url() -> String {
    format!("http://127.0.0.1:{}", ports::free())
}

fn put(key: &str) -> pb::PutRequest {
    pb::PutRequest { key: key.to_owned().into(), ..pb::PutRequest::default() }
}

async fn connect(url: &str) -> Result<Channel, tonic::Status> {
    let endpoint = Endpoint::from_shared(url.to_owned()).expect("a URL");
    let channel = endpoint.connect().await;
    channel.map_err(|error| tonic::Status::unavailable(error.to_string()))
}

/// The JSON of a path on the peer port, which learners serve too; null after any failure.
fn peer_get(member: &Member, path: &str) -> Value {
    let get = || {
        let mut stream = TcpStream::connect(member.peer_url.trim_start_matches("http://")).ok()?;
        stream.set_read_timeout(Some(CALL_TIMEOUT)).ok()?;
        let request = format!("GET {path} HTTP/1.0\r\n\r\n");
        stream.write_all(request.as_bytes()).ok()?;
        // etcd closes the connection only five seconds after its response.
        let mut response = String::new();
        let mut buffer = [0; 4096];
        loop {
            let length = stream.read(&mut buffer).ok().filter(|length| *length > 0)?;
            response.push_str(&String::from_utf8_lossy(&buffer[..length]));
            let body = response.split_once("\r\n\r\n").unwrap_or_default().1;
            if let Ok(value) = serde_json::from_str(body) {
                return Some(value);
            }
        }
    };
    get().unwrap_or_default()
}
