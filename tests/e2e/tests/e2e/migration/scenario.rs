//! The two procedures of the page: to Quorate, back, and to Quorate again, with checks at each
//! stage.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::time::{Duration, Instant};

use testkit::Kind;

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
    /// watchers when it stops, and membership changes are not checked, which takes five.
    Short,
    /// As in production, with figures.
    Long,
}

struct Move {
    world: World,
    clients: Clients,
    form: Form,
}

/// Moves a cluster of three members to Quorate, back, and to Quorate again.
pub(super) fn run(source: Source, access: Access, procedure: Procedure, form: Form) {
    let Some(world) = World::new(source, access) else {
        return;
    };
    let megabytes = std::env::var("QUORATE_MIGRATION_MB");
    let megabytes = megabytes.map_or(LONG_MEGABYTES, |text| text.parse().expect("a number"));
    let mut cluster = Move::prepare(world, access, form, megabytes);
    let stages: &[(Kind, usize)] = match (form, procedure) {
        (Form::Short, Procedure::Join) => &[(Kind::Quorate, MEMBERS), (Kind::Etcd, 1)],
        _ => &[(Kind::Quorate, MEMBERS), (Kind::Etcd, MEMBERS), (Kind::Quorate, MEMBERS)],
    };
    for &(to, count) in stages {
        cluster.clients.take_gaps();
        let began = Instant::now();
        cluster.each_member(count, |cluster, name| match (procedure, to) {
            (Procedure::Exchange, Kind::Quorate) => cluster.restart(name, "start-held"),
            (Procedure::Exchange, Kind::Etcd) => cluster.restart(name, "start-etcd"),
            (Procedure::Join, Kind::Quorate) => cluster.replace(name, "join-held"),
            (Procedure::Join, Kind::Etcd) => cluster.replace(name, "join-etcd"),
        });
        let took = began.elapsed();
        let gaps = cluster.clients.take_gaps();
        if form == Form::Long {
            figure(&format!(
                "etcd {}, {access:?}, {megabytes} MB, {procedure:?} to {to:?}: {took:.1?}; longest write gap {:.0?} (target 200ms), of one writer {:.0?}",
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
        // etcd also starts on a disk that Quorate has filled from a snapshot.
        let mut members = cluster.world.members.iter();
        let joined = members.find(|member| member.kind == Kind::Quorate);
        let name = joined.expect("a member of Quorate").name.clone();
        cluster.restart(&name, "start-etcd");
        cluster.compare();
        cluster.clients.check();
    }
    if form == Form::Long {
        cluster.each_member(MEMBERS, |cluster, name| cluster.restart(name, "start-final"));
        cluster.world.await_version("3.7");
        cluster.clients.check();
    }
}

impl Move {
    /// Starts etcd with its data and its clients, and takes the first steps of the page.
    fn prepare(mut world: World, access: Access, form: Form, megabytes: usize) -> Move {
        let (keys, value_bytes, load) = match form {
            Form::Short => {
                world.flags.push("--strict-reconfig-check=false".to_owned());
                (SHORT_KEYS, 100, SHORT_LOAD)
            }
            Form::Long => {
                let bytes = megabytes * 1_000_000;
                let quota = 2_000_000_000 + 2 * bytes;
                world.flags.push(format!("--quota-backend-bytes={quota}"));
                let keys = (bytes / LONG_VALUE_BYTES).max(LONG_KEYS_MIN);
                (keys, bytes / keys, LONG_LOAD)
            }
        };
        // The logs are so short that each joining member needs a snapshot. With 1 GB, they keep as
        // many entries as by default.
        let prefix = if world.held == "3.7" { "" } else { "experimental-" };
        world.flags.extend([
            format!("--snapshot-count={}", keys / 4),
            format!("--{prefix}snapshot-catchup-entries={}", keys / 4),
        ]);
        for _ in 0..MEMBERS {
            world.machine();
        }
        for index in 0..MEMBERS {
            world.spawn(index, Step::named("start-etcd"));
        }
        world.await_version(world.held);
        if access == Access::Password {
            world.enable_auth();
        }
        world.dialer.fill(&world.members[0].client_url, keys, value_bytes);
        let clients = Clients::start(&world.dialer, urls(&world), load);
        for step in ["check", "snapshot", "status"] {
            world.run(&Step::named(step).on("node1", &world.members[0]));
        }
        Move { world, clients, form }
    }

    /// Takes a step for `count` of the members that exist now, the leader last, and compares the
    /// members after each; in a short form only after the last.
    fn each_member(&mut self, count: usize, mut step: impl FnMut(&mut Move, &str)) {
        let leader = self.world.leader();
        let mut names: Vec<String> =
            self.world.members.iter().map(|member| member.name.clone()).collect();
        names.rotate_left(leader + 1);
        for (done, name) in (1..=count).zip(names) {
            step(self, &name);
            if self.form == Form::Long || done == count {
                self.compare();
            }
        }
    }

    /// Stops a member, and starts it with a step of the page.
    fn restart(&mut self, name: &str, step: &str) {
        let index = self.index(name);
        if self.world.leader() == index {
            self.world.lead((index + 1) % MEMBERS);
        }
        match self.form {
            Form::Short => self.world.members[index].kill(),
            Form::Long => drop(self.world.members[index].terminate()),
        }
        self.world.start(index, Step::named(step));
        self.world.run(&Step::named("health").on("node1", &self.world.members[index]));
    }

    /// Adds a member that a step of the page starts, promotes it, and removes the old one.
    fn replace(&mut self, name: &str, step: &str) {
        let old = self.index(name);
        let leader = self.world.leader();
        let world = &mut self.world;
        let new = world.machine();
        let add = Step::named("add").on("node1", &world.members[leader]);
        let add = add.on("node4", &world.members[new]);
        world.change(&add, Some("Peer URLs already exists"));
        // A joining etcd takes the members from any peer.
        for index in 0..MEMBERS {
            world.await_members(index);
        }
        let hosts = ["node1", "node2", "node3", "node4"].into_iter().zip(&world.members);
        let join = hosts.fold(Step::named(step), |step, (host, member)| step.on(host, member));
        world.start(new, join);
        world.await_log(new, "applied snapshot");

        let new_id = world.id(new);
        let old_id = world.id(old);
        let promote = Step::named("promote").on("node1", &world.members[leader]);
        let promote = promote.with("NEW_ID", &new_id);
        world.change(&promote, Some("can only promote a learner member"));
        let mut remaining = urls(world);
        remaining.remove(old);
        self.clients.set_urls(remaining);

        let mut leader = world.leader();
        if leader == old {
            world.lead(new);
            leader = new;
        }
        let remove = Step::named("remove").on("node1", &world.members[leader]);
        // It ends by itself at any time from now on.
        let mut removed = world.members.remove(old);
        world.change(&remove.with("OLD_ID", &old_id), Some("member not found"));
        for index in 0..MEMBERS {
            world.await_members(index);
        }
        removed.kill();
        std::fs::remove_dir_all(&removed.data_dir).expect("the test's own directory");
    }

    /// Checks that the move can go on, and that all members print the same hash and the same
    /// members.
    fn compare(&mut self) {
        let world = &mut self.world;
        world.run(&Step::named("check").on("node1", &world.members[0]));
        for name in ["hashes", "members"] {
            let hosts = ["node1", "node2", "node3"].into_iter().zip(&world.members);
            let step = hosts.fold(Step::named(name), |step, (host, member)| step.on(host, member));
            let output = world.run(&step);
            let values: BTreeSet<_> = output.lines().map(|line| line.rsplit(", ").next()).collect();
            assert_eq!((output.lines().count(), values.len()), (MEMBERS, 1), "{output}");
        }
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
fn figure(line: &str) {
    eprintln!("{line}");
    if let Some(path) = std::env::var_os("QUORATE_FIGURES") {
        let file = std::fs::File::options().create(true).append(true).open(path);
        file.and_then(|mut file| writeln!(file, "{line}"))
            .expect("the file of QUORATE_FIGURES is writable");
    }
}
