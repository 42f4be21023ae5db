//! The two procedures of the page: to Quorate, back, and to Quorate again, with checks at each
//! stage.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use testkit::writers::Gaps;
use testkit::{Kind, Member};

use super::clients::{Clients, Load};
use super::page::Step;
use super::world::{Access, Source, World};

const MEMBERS: usize = 3;

/// The data of a long form, unless `QUORATE_MIGRATION_MB` is set.
const LONG_MEGABYTES: usize = 1000;

/// The size of a value in a long form, unless that gives fewer than [`LONG_KEYS_MIN`] keys.
const LONG_VALUE_BYTES: usize = 50_000;
const LONG_KEYS_MIN: usize = 1000;

const SHORT_KEYS: usize = 200;

/// A lease would expire during a move if its renewals were lost.
const LONG_LOAD: Load = Load { write_pause: Duration::from_millis(30), leases: 100, ttl_s: 20 };

/// No lease expires because the machine is busy.
const SHORT_LOAD: Load = Load { write_pause: Duration::from_millis(100), leases: 5, ttl_s: 120 };

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Procedure {
    Exchange,
    Join,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    /// Little data, and no waiting: a member is killed, because etcd waits seven seconds for its
    /// watchers when it stops, and membership changes are not checked, which takes five. The members
    /// are compared only after the last one.
    Short,
    /// As `Short`, with all checks after each member.
    Walk,
    /// As in production, with figures.
    Long,
}

/// A cluster with its clients, and the procedures of the page.
pub(super) struct Move {
    pub(super) world: World,
    pub(super) clients: Clients,
    form: Form,
    /// Whether the first Quorate member gets the leadership, as on the page. Otherwise etcd leads
    /// until its last member moves.
    pub(super) leads_early: bool,
    /// The longest gaps since [`Move::take_gaps`], and the step with that of all writers.
    gaps: (Gaps, String),
    /// The data directories of removed members. Deleting a large file delays the syncs of all
    /// members on this disk, so that waits until the gaps are measured.
    removed: Vec<PathBuf>,
}

/// Moves a cluster of three members to Quorate, back, and to Quorate again.
pub(super) fn run(source: Source, access: Access, procedure: Procedure, form: Form) {
    let Some(world) = World::new(source, access) else {
        return;
    };
    let megabytes = std::env::var("QUORATE_MIGRATION_MB");
    let megabytes = megabytes.map_or(LONG_MEGABYTES, |text| text.parse().expect("a number"));
    let mut cluster = prepare(world, access, form, megabytes);
    let stages: &[(Kind, usize)] = match (form, procedure) {
        (Form::Short, Procedure::Join) => &[(Kind::Quorate, MEMBERS), (Kind::Etcd, 1)],
        _ => &[(Kind::Quorate, MEMBERS), (Kind::Etcd, MEMBERS), (Kind::Quorate, MEMBERS)],
    };
    for &(to, count) in stages {
        cluster.take_gaps();
        let began = Instant::now();
        cluster.move_members(procedure, to, count);
        let took = began.elapsed();
        let (gaps, step) = cluster.take_gaps();
        if form == Form::Long {
            figure(&format!(
                "etcd {}, {access:?}, {megabytes} MB, {procedure:?} to {to:?}: {took:.1?}; longest write gap {:.0?} (target 200ms) at {step}, of one writer {:.0?}",
                source.version, gaps.all_writers, gaps.one_writer
            ));
        }
        let moved = cluster.world.members.iter().filter(|member| member.kind == to);
        assert_eq!(moved.count(), count);
        if to == Kind::Quorate && source.version != "3.7" {
            cluster.hasten_version_check();
            cluster.world.await_holders();
        }
        cluster.world.await_version(source.version);
        cluster.clients.check();
    }
    if procedure == Procedure::Join {
        assert!(
            cluster
                .world
                .members
                .iter()
                .all(|member| member.log_text().contains("applied snapshot")),
            "each member has joined from a snapshot"
        );
        // etcd also starts on a disk that Quorate has filled from a snapshot.
        let mut members = cluster.world.members.iter();
        let joined = members.find(|member| member.kind == Kind::Quorate);
        let name = joined.expect("a member of Quorate").name.clone();
        cluster.restart(&name, "start-etcd");
        cluster.compare(Kind::Quorate);
        cluster.clients.check();
    }
    if form == Form::Long {
        cluster.restart_all("start-final");
        cluster.world.await_version("3.7");
        cluster.clients.check();
    }
}

/// Starts three members of etcd whose logs are so short that each joining member needs a snapshot.
fn prepare(mut world: World, access: Access, form: Form, megabytes: usize) -> Move {
    let (keys, value_bytes) = if form == Form::Long {
        let bytes = megabytes * 1_000_000;
        let quota = 2_000_000_000 + 2 * bytes;
        world.flags.push(format!("--quota-backend-bytes={quota}"));
        let keys = (bytes / LONG_VALUE_BYTES).max(LONG_KEYS_MIN);
        (keys, bytes / keys)
    } else {
        (SHORT_KEYS, 100)
    };
    // With 1 GB, the logs keep as many entries as by default.
    let prefix = if world.held == "3.7" { "" } else { "experimental-" };
    world.flags.extend([
        format!("--snapshot-count={}", keys / 4),
        format!("--{prefix}snapshot-catchup-entries={}", keys / 4),
    ]);
    Move::start(world, access, form, MEMBERS, (keys, value_bytes))
}

impl Move {
    /// Starts etcd with its clients and `data`, a number of keys and the size of their values, and
    /// takes the first steps of the page.
    pub(super) fn start(
        mut world: World,
        access: Access,
        form: Form,
        members: usize,
        data: (usize, usize),
    ) -> Move {
        if form != Form::Long {
            world.flags.push("--strict-reconfig-check=false".to_owned());
        }
        for _ in 0..members {
            world.machine();
        }
        for index in 0..members {
            world.spawn(index, Step::named("start-etcd"));
        }
        world.await_version(world.held);
        if access == Access::Password {
            world.enable_auth();
        }
        let (keys, value_bytes) = data;
        world.dialer.fill(&world.members[0].client_url, keys, value_bytes);
        let load = if form == Form::Long { LONG_LOAD } else { SHORT_LOAD };
        let clients = Clients::start(&world.dialer, urls(&world), load);
        for step in ["check", "snapshot", "verify"] {
            world.run(&Step::named(step).on("node1", &world.members[0]));
        }
        Move {
            world,
            clients,
            form,
            leads_early: true,
            gaps: Default::default(),
            removed: Vec::new(),
        }
    }

    /// Moves at most `count` of the members that run the other program.
    pub(super) fn move_members(&mut self, procedure: Procedure, to: Kind, count: usize) {
        let mut names = self.names_leader_last(|member| member.kind != to);
        names.truncate(count);
        if to == Kind::Etcd && self.form != Form::Short {
            self.world.take_flags_for_etcd(self.world.held);
        }
        for name in &names {
            match (procedure, to) {
                (Procedure::Exchange, Kind::Quorate) => self.restart(name, "start-held"),
                (Procedure::Exchange, Kind::Etcd) => self.restart(name, "start-etcd"),
                (Procedure::Join, Kind::Quorate) => self.replace(name, "join-held"),
                (Procedure::Join, Kind::Etcd) => self.replace(name, "join-etcd"),
            }
            if self.form != Form::Short || Some(name) == names.last() {
                self.compare(to);
            }
            if procedure == Procedure::Exchange {
                self.take_leadership_from_etcd(self.index(name));
            }
        }
    }

    /// Restarts each member with a step of the page.
    pub(super) fn restart_all(&mut self, step: &str) {
        for name in self.names_leader_last(|_| true) {
            self.restart(&name, step);
            self.compare(Kind::Quorate);
        }
    }

    fn names_leader_last(&mut self, is_wanted: impl Fn(&Member) -> bool) -> Vec<String> {
        let leader = self.world.leader();
        let (up_to_leader, after) = self.world.members.split_at(leader + 1);
        let members = after.iter().chain(up_to_leader).filter(|member| is_wanted(member));
        members.map(|member| member.name.clone()).collect()
    }

    /// Stops a member, and starts it with a step of the page.
    fn restart(&mut self, name: &str, step: &str) {
        let index = self.index(name);
        if self.world.leader() == index {
            self.lead((index + 1) % self.world.members.len());
        }
        if self.form == Form::Long {
            self.world.members[index].terminate();
        } else {
            self.world.members[index].kill();
        }
        self.measure(&format!("the stop of {name}"));
        self.world.start(index, Step::named(step));
        self.world.run(&Step::named("health").on("node1", &self.world.members[index]));
        self.measure(&format!("the start of {name}"));
    }

    /// Adds a member that a step of the page starts, promotes it, and removes the old one.
    fn replace(&mut self, name: &str, step: &str) {
        let old = self.index(name);
        let new = self.world.add_learner(step);
        self.measure(&format!("the join of the successor of {name}"));
        // etcd returns no hash to clients while it is a learner.
        let is_quorate = self.world.members[new].kind == Kind::Quorate;
        if is_quorate {
            self.verify_between_steps();
        }
        self.world.promote(new);
        self.measure(&format!("the promotion of the successor of {name}"));
        if !is_quorate {
            self.verify_between_steps();
        }
        let mut remaining = urls(&self.world);
        remaining.remove(old);
        self.clients.set_urls(remaining);

        self.take_leadership_from_etcd(new);
        if self.world.leader() == old {
            self.lead(new);
        }
        self.verify_between_steps();
        let removed = self.world.remove(old);
        self.removed.push(removed);
        self.measure(&format!("the removal of {name}"));
    }

    fn take_leadership_from_etcd(&mut self, index: usize) {
        if self.leads_early && self.world.members[index].kind == Kind::Quorate {
            let leader = self.world.leader();
            if self.world.members[leader].kind == Kind::Etcd {
                self.lead(index);
            }
        }
    }

    fn lead(&mut self, index: usize) {
        let leader = self.world.leader();
        let from = self.world.members[leader].kind;
        self.world.lead(index);
        self.measure(&format!("the transfer of the leadership from {from:?}"));
    }

    fn verify_between_steps(&mut self) {
        if self.form != Form::Short {
            self.verify();
        }
    }

    fn verify(&mut self) {
        self.world.run(&Step::named("verify").on("node1", &self.world.members[0]));
        self.measure("the comparison of the hashes");
    }

    /// Checks that the move to this program can go on, and that all members have the same keys and
    /// list the same members.
    fn compare(&mut self, to: Kind) {
        self.verify();
        let world = &mut self.world;
        let check = Step::named(if to == Kind::Etcd { "check-out" } else { "check" });
        let check = check.with("--to-etcd=3.5", &format!("--to-etcd={}", world.held));
        world.run(&check.on("node1", &world.members[0]));
        let list = |url| format!("etcdctl --endpoints={url} member list");
        let commands: Vec<String> = urls(world).iter().map(list).collect();
        let lists: BTreeSet<_> = commands.iter().map(|list| world.repeat(list, None)).collect();
        assert_eq!(lists.len(), 1, "{lists:?}");
        self.measure("the check");
        if self.form == Form::Walk {
            self.world.await_health();
            self.clients.check();
        }
    }

    /// Assigns the gaps since the last call to this step.
    fn measure(&mut self, step: &str) {
        if self.form != Form::Long {
            return;
        }
        let gaps = self.clients.take_gaps();
        let (longest, its_step) = &mut self.gaps;
        eprintln!("write gap {:.0?} at {step}", gaps.all_writers);
        longest.one_writer = longest.one_writer.max(gaps.one_writer);
        if gaps.all_writers > longest.all_writers {
            longest.all_writers = gaps.all_writers;
            *its_step = step.to_owned();
        }
    }

    /// Returns the longest gaps of the steps since the last call, and begins a new measurement.
    fn take_gaps(&mut self) -> (Gaps, String) {
        for directory in self.removed.drain(..) {
            std::fs::remove_dir_all(directory).expect("the test's own directory");
        }
        self.clients.take_gaps();
        std::mem::take(&mut self.gaps)
    }

    /// A new leader checks the versions at once, any other within four seconds.
    fn hasten_version_check(&mut self) {
        let next = (self.world.leader() + 1) % MEMBERS;
        self.world.lead(next);
    }

    fn index(&self, name: &str) -> usize {
        let index = self.world.members.iter().position(|member| member.name == name);
        index.expect("a member")
    }
}

fn urls(world: &World) -> Vec<String> {
    world.members.iter().map(|member| member.client_url.clone()).collect()
}

/// Prints a line, and appends it to the file of `QUORATE_FIGURES`, which `make more` prints.
pub(crate) fn figure(line: &str) {
    eprintln!("{line}");
    if let Some(path) = std::env::var_os("QUORATE_FIGURES") {
        let file = std::fs::File::options().create(true).append(true).open(path);
        file.and_then(|mut file| writeln!(file, "{line}"))
            .expect("the file of QUORATE_FIGURES is writable");
    }
}
