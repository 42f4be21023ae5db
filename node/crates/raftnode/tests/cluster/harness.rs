//! A simulated cluster: raft nodes, a network without delays, and disks that complete writes
//! immediately or on request.
//!
//! The state machine is a map: an entry `a=1` sets a key. The harness does everything that a caller
//! of `raftnode` must do, as simply as possible.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use platform::SeededRng;
use raftnode::{
    ConfResult, Config, Dropped, Effects, Fetched, Inputs, Payload, Persist, Proposal, RaftNode,
    Recovered, Role, SnapshotReady, SnapshotSent, Stop,
};
use raftpb::conf::{Change, Member};
use raftpb::{
    ConfState, Entry, EntryType, HardState, MemberId, Message, MessageType, Snapshot,
    SnapshotMetadata,
};

pub(crate) const ELECTION_TICKS: u32 = 10;

/// Lower than in production, so that tests can reach these limits.
pub(crate) const UNAPPLIED_BYTES_MAX: u64 = 4 << 20;
pub(crate) const FOLLOWER_UNAPPLIED_BYTES_MAX: u64 = 2 << 20;

/// Rounds of turns after which a cluster must be idle.
const ROUNDS_UNTIL_IDLE: u32 = 10_000;

/// The content of a member's WAL, snapshot file and database.
#[derive(Debug, Clone, Default)]
pub(crate) struct Disk {
    pub hard_state: HardState,
    pub snapshot_index: u64,
    pub snapshot_term: u64,
    /// All entries that were written since the last snapshot.
    pub entries: BTreeMap<u64, Entry>,
    pub machine: Machine,
}

impl Disk {
    fn write(&mut self, persist: &Persist) {
        if let Some(snapshot) = &persist.snapshot {
            self.snapshot_index = snapshot.index();
            self.snapshot_term = snapshot.term();
            self.entries.clear();
        }
        if let Some(first) = persist.entries.first() {
            self.entries.split_off(&first.index);
        }
        for entry in &persist.entries {
            self.entries.insert(entry.index, entry.clone());
        }
        if let Some(hard_state) = persist.hard_state {
            self.hard_state = hard_state;
        }
    }
}

/// The replicated map, and the data for a snapshot.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Machine {
    pub applied: u64,
    pub applied_term: u64,
    pub keys: BTreeMap<String, String>,
    pub members: BTreeMap<u64, bool>,
    pub removed: BTreeSet<u64>,
    /// All applied entries in order, as `index:text`.
    pub log: Vec<String>,
}

impl Machine {
    fn conf_state(&self) -> ConfState {
        let of = |learner: bool| {
            let ids = self.members.iter().filter(move |(_, l)| **l == learner);
            ids.map(|(id, _)| *id).collect()
        };
        ConfState { voters: of(false), learners: of(true), ..ConfState::default() }
    }

    fn apply(&mut self, entry: &Entry) -> Option<ConfResult> {
        assert_eq!(entry.index, self.applied + 1, "applied in order, once");
        self.applied = entry.index;
        self.applied_term = entry.term;
        if entry.entry_type == i32::from(EntryType::EntryNormal) {
            let text = String::from_utf8_lossy(&entry.data).into_owned();
            if let Some((key, value)) = text.split_once('=') {
                self.keys.insert(key.to_owned(), value.to_owned());
            }
            if !text.is_empty() {
                let text = if text.len() > 40 { "(long)" } else { &text };
                self.log.push(format!("{}:{text}", entry.index));
            }
            return None;
        }
        let Ok(Some((conf_change, change))) = raftpb::conf::check_conf_change(entry) else {
            // Only possible with an invalid leader: the API rejects such a change.
            return Some(ConfResult { index: entry.index, change: None });
        };
        self.log.push(format!("{}:{change:?}", entry.index));
        let id = change.id().0;
        let fails = match &change {
            Change::Add(_) | Change::AddLearner(_) => self.members.contains_key(&id),
            Change::Promote(_) => self.members.get(&id) != Some(&true),
            Change::Update { .. } | Change::Remove(_) => !self.members.contains_key(&id),
        };
        let is_bootstrap = entry.term == 1;
        if fails && !is_bootstrap {
            return Some(ConfResult { index: entry.index, change: None });
        }
        match &change {
            Change::Add(_) | Change::Promote(_) => drop(self.members.insert(id, false)),
            Change::AddLearner(_) => drop(self.members.insert(id, true)),
            Change::Remove(_) => {
                self.members.remove(&id);
                self.removed.insert(id);
            }
            Change::Update { .. } => {}
        }
        Some(ConfResult { index: entry.index, change: Some(conf_change) })
    }

    pub(crate) fn to_snapshot(&self) -> Snapshot {
        let keys: Vec<String> = self.keys.iter().map(|(k, v)| format!("{k}={v}")).collect();
        Snapshot {
            data: keys.join("\n").into_bytes().into(),
            metadata: Some(SnapshotMetadata {
                conf_state: Some(self.conf_state()),
                index: self.applied,
                term: self.applied_term,
            }),
        }
    }

    fn from_snapshot(snapshot: &Snapshot) -> Machine {
        let metadata = snapshot.metadata.clone().expect("a snapshot has metadata");
        let conf_state = metadata.conf_state.expect("and a conf state");
        let text = String::from_utf8(snapshot.data.to_vec()).expect("made by to_snapshot");
        let voters = conf_state.voters.iter().map(|id| (*id, false));
        let learners = conf_state.learners.iter().map(|id| (*id, true));
        Machine {
            applied: metadata.index,
            applied_term: metadata.term,
            keys: text
                .lines()
                .filter_map(|line| line.split_once('='))
                .map(|(k, v)| (k.to_owned(), v.to_owned()))
                .collect(),
            members: voters.chain(learners).collect(),
            removed: BTreeSet::new(),
            log: vec![format!("{}:snapshot", metadata.index)],
        }
    }
}

pub(crate) struct Node {
    pub id: u64,
    pub raft: RaftNode,
    pub disk: Disk,
    pub machine: Machine,
    pub slow_disk: bool,
    pub unwritten: VecDeque<Persist>,
    /// Whether its state machine has stopped applying entries.
    pub cannot_apply: bool,
    pub unapplied: VecDeque<Entry>,
    pub inputs: Inputs,
    pub stopped: Option<Stop>,
    pub refused: Vec<String>,
    pub dropped: Vec<Dropped>,
    pub declined: Vec<(u64, raftnode::DropReason)>,
    pub fetches: u64,
    pub seed: u64,
}

impl Node {
    pub(crate) fn start(id: u64, seed: u64, disk: Disk) -> Node {
        Node::start_with(id, seed, disk, |_| {})
    }

    fn start_with(id: u64, seed: u64, disk: Disk, configure: fn(&mut Config)) -> Node {
        let mut config = Config::new(MemberId(id), Box::new(SeededRng::new(seed ^ id)));
        config.election_ticks = ELECTION_TICKS;
        config.unapplied_bytes_max = UNAPPLIED_BYTES_MAX;
        config.follower_unapplied_bytes_max = FOLLOWER_UNAPPLIED_BYTES_MAX;
        configure(&mut config);
        let machine = disk.machine.clone();
        let recovered = Recovered {
            hard_state: disk.hard_state,
            snapshot_index: disk.snapshot_index,
            snapshot_term: disk.snapshot_term,
            conf_state: machine.conf_state(),
            entries: disk.entries.values().cloned().collect(),
            applied: machine.applied,
            removed: machine.removed.contains(&id),
        };
        Node {
            id,
            raft: RaftNode::new(config, recovered).expect("a valid disk"),
            disk,
            machine,
            slow_disk: false,
            unwritten: VecDeque::new(),
            cannot_apply: false,
            unapplied: VecDeque::new(),
            inputs: Inputs::default(),
            stopped: None,
            refused: Vec::new(),
            dropped: Vec::new(),
            declined: Vec::new(),
            fetches: 0,
            seed,
        }
    }
}

/// The nodes, and the messages between them.
#[derive(Default)]
pub(crate) struct Cluster {
    pub nodes: BTreeMap<u64, Node>,
    pub down: BTreeMap<u64, (Disk, u64)>,
    pub wire: VecDeque<Message>,
    /// Pairs that are disconnected.
    pub cut: BTreeSet<(u64, u64)>,
    /// Senders and receivers between which only messages without entries pass.
    pub lost_appends: BTreeSet<(u64, u64)>,
    pub trace: Vec<String>,
    pub show_messages: bool,
    /// Whether requests for a snapshot get no response.
    pub hold_snapshots: bool,
    next_tag: u64,
}

impl Cluster {
    /// Creates a new cluster with these voters.
    pub(crate) fn new(voters: &[u64], seed: u64) -> Cluster {
        // The entries that each initial member writes to its WAL.
        let added = (1..).zip(voters).map(|(index, &id)| Entry {
            term: 1,
            index,
            ..Change::Add(member(id)).to_entry(0)
        });
        let disk = Disk {
            hard_state: HardState { term: 1, vote: 0, commit: voters.len() as u64 },
            entries: added.map(|entry| (entry.index, entry)).collect(),
            ..Disk::default()
        };
        let mut cluster = Cluster::default();
        for &id in voters {
            let node = Node::start(id, seed, disk.clone());
            cluster.nodes.insert(id, node);
        }
        cluster.settle();
        cluster.trace.clear();
        cluster
    }

    pub(crate) fn node(&mut self, id: u64) -> &mut Node {
        self.nodes.get_mut(&id).unwrap_or_else(|| panic!("n{id} runs"))
    }

    /// Returns the running leader with the highest term.
    pub(crate) fn leader(&self) -> Option<u64> {
        let leads = |node: &&Node| node.raft.status().role == Role::Leader;
        let leaders = self.nodes.values().filter(leads);
        leaders.max_by_key(|node| node.raft.status().term).map(|node| node.id)
    }

    /// Ticks one node until it is the leader.
    pub(crate) fn elect(&mut self, id: u64) {
        for _ in 0..20 * ELECTION_TICKS {
            if self.node(id).raft.status().role == Role::Leader {
                return;
            }
            self.tick(id, 1);
        }
        panic!("n{id} is not elected: {:?}", self.node(id).raft);
    }

    pub(crate) fn tick(&mut self, id: u64, ticks: u32) {
        for _ in 0..ticks {
            if let Some(node) = self.nodes.get_mut(&id) {
                node.inputs.ticks += 1;
            }
            self.settle();
        }
    }

    /// Ticks all nodes together.
    pub(crate) fn tick_all(&mut self, ticks: u32) {
        for _ in 0..ticks {
            for node in self.nodes.values_mut() {
                node.inputs.ticks += 1;
            }
            self.settle();
        }
    }

    /// Queues a proposal and returns its tag.
    pub(crate) fn propose(&mut self, id: u64, payload: Payload) -> u64 {
        self.next_tag += 1;
        let tag = self.next_tag;
        self.node(id).inputs.proposals.push(Proposal { tag, payload });
        tag
    }

    pub(crate) fn put(&mut self, id: u64, text: &str) {
        let data = text.to_owned().into_bytes().into();
        self.propose(id, Payload::Data(data));
        self.settle();
    }

    pub(crate) fn change(&mut self, id: u64, change: &Change) {
        let change = change.to_conf_change(self.next_tag + 1);
        self.propose(id, Payload::ConfChange(change));
        self.settle();
    }

    pub(crate) fn read(&mut self, id: u64) -> u64 {
        self.next_tag += 1;
        let tag = self.next_tag;
        self.node(id).inputs.reads.push(tag);
        self.settle();
        tag
    }

    pub(crate) fn crash(&mut self, id: u64) {
        // The database is committed immediately, so it can be ahead of the last synced commit
        // index.
        let node = self.node(id);
        node.disk.machine = node.machine.clone();
        self.crash_before_commit(id);
    }

    /// Crashes before the first commit of the database: everything applied since the start is lost.
    pub(crate) fn crash_before_commit(&mut self, id: u64) {
        let node = self.nodes.remove(&id).unwrap_or_else(|| panic!("n{id} is not running"));
        self.down.insert(id, (node.disk, node.seed + 100));
    }

    pub(crate) fn restart(&mut self, id: u64) {
        self.restart_with(id, |_| {});
    }

    pub(crate) fn restart_with(&mut self, id: u64, configure: fn(&mut Config)) {
        let (disk, seed) = self.down.remove(&id).unwrap_or_else(|| panic!("n{id} is not stopped"));
        self.nodes.insert(id, Node::start_with(id, seed, disk, configure));
        self.settle();
    }

    /// Starts a member with an empty disk. It is added to the cluster before or after this call.
    pub(crate) fn join(&mut self, id: u64) {
        self.nodes.insert(id, Node::start(id, 7, Disk::default()));
    }

    pub(crate) fn partition(&mut self, side: &[u64]) {
        let all: Vec<u64> = self.nodes.keys().chain(self.down.keys()).copied().collect();
        for &a in side {
            for &b in all.iter().filter(|b| !side.contains(b)) {
                self.cut.insert((a, b));
                self.cut.insert((b, a));
            }
        }
    }

    /// Completes the pending writes of a slow disk.
    pub(crate) fn sync(&mut self, id: u64) {
        let node = self.node(id);
        while let Some(persist) = node.unwritten.pop_front() {
            node.disk.write(&persist);
            node.inputs.persisted = Some(persist.number);
        }
        self.settle();
    }

    /// Completes the oldest pending write of a slow disk, without a turn.
    pub(crate) fn sync_one(&mut self, id: u64) {
        let node = self.node(id);
        if let Some(persist) = node.unwritten.pop_front() {
            node.disk.write(&persist);
            node.inputs.persisted = Some(persist.number);
        }
    }

    /// Continues to apply entries.
    pub(crate) fn resume_apply(&mut self, id: u64) {
        self.node(id).cannot_apply = false;
        self.node(id).inputs.is_fit_to_lead = Some(true);
        self.execute(id, Effects::default());
        self.settle();
    }

    /// Executes turns and delivers messages until the cluster is idle.
    pub(crate) fn settle(&mut self) {
        for round in 0..ROUNDS_UNTIL_IDLE {
            self.show_messages |= round + 20 > ROUNDS_UNTIL_IDLE;
            let mut moved = false;
            let ids: Vec<u64> = self.nodes.keys().copied().collect();
            for id in ids {
                moved |= self.turn(id);
            }
            moved |= !self.wire.is_empty();
            while let Some(message) = self.wire.pop_front() {
                let link = (message.from, message.to);
                let is_too_large = !message.entries.is_empty() && self.lost_appends.contains(&link);
                if is_too_large || self.cut.contains(&link) {
                    continue;
                }
                if let Some(node) = self.nodes.get_mut(&message.to) {
                    node.inputs.messages.push(message);
                }
            }
            if !moved {
                return;
            }
        }
        let last = self.trace.len().saturating_sub(40);
        panic!("the cluster does not become idle: {:#?}", &self.trace[last..]);
    }

    /// Executes one turn of a node with its queued inputs. Returns false if it had no inputs and no
    /// effects.
    pub(crate) fn turn(&mut self, id: u64) -> bool {
        let Some(node) = self.nodes.get_mut(&id) else {
            return false;
        };
        let mut inputs = std::mem::take(&mut node.inputs);
        let is_idle = format!("{inputs:?}") == format!("{:?}", Inputs::default());
        let mut effects = Effects::default();
        node.raft.turn_into(&mut inputs, &mut effects);
        let had_work = !is_idle;
        self.execute(id, effects) || had_work
    }

    fn execute(&mut self, id: u64, effects: Effects) -> bool {
        let is_idle = format!("{effects:?}") == format!("{:?}", Effects::default());
        let Cluster { nodes, wire, trace, show_messages, hold_snapshots, .. } = self;
        let node = nodes.get_mut(&id).expect("the node is running");
        if let Some(state) = effects.soft_state {
            let leader = state.leader.map_or("none".to_owned(), |id| format!("n{id}"));
            trace.push(format!("n{id} {:?} term {} leader {leader}", state.role, state.term));
        }
        for message in effects.messages {
            if *show_messages {
                trace.push(describe(&message));
            }
            if message.msg_type == i32::from(MessageType::MsgSnap) {
                node.inputs.snapshots_sent.push(SnapshotSent {
                    peer: MemberId(message.to),
                    term: message.term,
                    index: message.snapshot.as_ref().map_or(0, Snapshot::index),
                    ok: true,
                });
            }
            wire.push_back(message);
        }
        if let Some(persist) = effects.persist {
            if *show_messages {
                trace.push(format!(
                    "n{id} writes{}{}",
                    persist
                        .entries
                        .iter()
                        .map(|e| format!(" {}/{}", e.index, e.term))
                        .collect::<String>(),
                    if persist.must_sync { ", synced" } else { "" }
                ));
            }
            if node.slow_disk {
                node.unwritten.push_back(persist);
            } else {
                node.disk.write(&persist);
                node.inputs.persisted = Some(persist.number);
            }
        }
        if let Some(snapshot) = effects.install {
            // An applier finishes its earlier jobs first.
            for entry in node.unapplied.drain(..) {
                node.inputs.conf_results.extend(node.machine.apply(&entry));
            }
            node.machine = Machine::from_snapshot(&snapshot);
            node.inputs.snapshot_installed = Some(snapshot.index());
            trace.push(format!("n{id} installs snapshot {}", snapshot.index()));
        }
        let committed_nothing = effects.committed.is_empty();
        node.unapplied.extend(effects.committed);
        while !node.cannot_apply
            && let Some(entry) = node.unapplied.pop_front()
        {
            let result = node.machine.apply(&entry);
            let is_conf = result.is_some();
            node.inputs.conf_results.extend(result);
            node.inputs.applied = Some(entry.index);
            let what = node.machine.log.last().filter(|_| !entry.data.is_empty());
            if let Some(what) = what.filter(|_| !is_conf) {
                trace.push(format!("n{id} applies {what}"));
            } else if is_conf && entry.term > 1 {
                trace.push(format!("n{id} applies {}:conf change", entry.index));
            }
        }
        for read in effects.reads {
            match read.result {
                Ok(index) => trace.push(format!("n{id} read ok index {index}")),
                Err(error) => trace.push(format!("n{id} read failed: {error}")),
            }
        }
        node.declined.extend(effects.declined);
        for dropped in effects.dropped {
            trace.push(format!("n{id} drops proposal: {}", dropped.reason));
            node.dropped.push(dropped);
        }
        if let Some(conf_state) = effects.conf_state
            && node.machine.applied > 0
            && committed_nothing
        {
            trace.push(format!(
                "n{id} voters {:?} learners {:?}",
                conf_state.voters, conf_state.learners
            ));
        }
        for peer in effects.snapshots_wanted {
            trace.push(format!("n{id} requests a snapshot for n{peer}"));
            if !*hold_snapshots {
                node.inputs
                    .snapshots_ready
                    .push(SnapshotReady { peer, snapshot: Some(node.machine.to_snapshot()) });
            }
        }
        for fetch in effects.fetches {
            node.fetches += 1;
            let range = node.disk.entries.range(fetch.from..fetch.to);
            let mut bytes = 0;
            let fits = |(_, entry): &(&u64, &Entry)| {
                bytes += entry.data.len() as u64;
                bytes <= fetch.max_bytes
            };
            let entries: Vec<Entry> = range.take_while(fits).map(|(_, e)| e.clone()).collect();
            node.inputs.fetched.push(Fetched {
                from: fetch.from,
                entries: (!entries.is_empty()).then_some(entries),
            });
        }
        for refused in effects.refused {
            node.refused.push(format!("{}: {}", refused.from, refused.reason));
        }
        if let Some(stop) = effects.stop
            && node.stopped.is_none()
        {
            trace.push(format!("n{id} stops: {stop}"));
            node.stopped = Some(stop);
        }
        !is_idle
    }
}

/// A member with one peer URL.
pub(crate) fn member(id: u64) -> Member {
    Member {
        id: MemberId(id),
        name: format!("n{id}"),
        peer_urls: vec![format!("http://n{id}:2380")],
        ..Member::default()
    }
}

pub(crate) fn describe(message: &Message) -> String {
    let msg_type = MessageType::try_from(message.msg_type).expect("sent by a node");
    let mut text = format!("n{} → n{} {msg_type:?}", message.from, message.to);
    if message.term > 0 {
        text += &format!(" term {}", message.term);
    }
    if message.index > 0 {
        text += &format!(" index {}", message.index);
    }
    if message.commit > 0 {
        text += &format!(" commit {}", message.commit);
    }
    if message.reject {
        text += " reject";
    }
    if !message.entries.is_empty() {
        text += &format!(" entries {}", message.entries.len());
    }
    text
}
