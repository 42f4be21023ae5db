//! A seeded walk through the procedures of the page: in, finish, downgrade, out and in again, from
//! a source with generated settings. After each member, it checks the hashes, the health, the
//! writes, the watchers and the leases.
//!
//! `QUORATE_SEED_FIRST` and `QUORATE_SEEDS` select the seeds.

use platform::{Rng as _, SeededRng};
use testkit::Kind;

use super::super::page::Step;
use super::super::scenario::{Form, Move, Procedure};
use super::super::world::{Access, ETCD_3_5, ETCD_3_6, ETCD_3_7, Source, World};

const SEEDS: u64 = 6;
const STAGES: usize = 6;

/// From the oldest to the newest.
const SOURCES: [Source; 3] = [ETCD_3_5, ETCD_3_6, ETCD_3_7];
const NEWEST: usize = SOURCES.len() - 1;

/// Each as etcd 3.5 takes it, and as later versions do.
const SETTINGS: [[&str; 2]; 7] = [
    ["--quota-backend-bytes=3000000000"; 2],
    ["--auto-compaction-retention=1h"; 2],
    ["--max-txn-ops=512"; 2],
    // Without it, the cluster is too quiet to take a snapshot.
    ["--snapshot-count=100"; 2],
    ["--experimental-snapshot-catchup-entries=50", "--snapshot-catchup-entries=50"],
    ["--experimental-watch-progress-notify-interval=5s", "--watch-progress-notify-interval=5s"],
    ["--experimental-enable-lease-checkpoint=true", "--feature-gates=LeaseCheckpoint=true"],
];

/// An owner may add these on the way in. Some or all versions of etcd lack them.
const ADDED: [&str; 5] = [
    "--auto-defrag=false",
    "--index-cache-min-bytes=0",
    "--usage=false",
    "--log-format=json",
    "--warning-apply-duration=1s",
];

#[derive(Clone, Copy, Debug)]
enum Stage {
    /// Moves at most this many members to Quorate.
    In(Procedure, usize),
    Out(Procedure),
    Finish,
    /// Lowers the cluster version to that of this source.
    Downgrade(usize),
}

pub(super) fn run_seeds() {
    let number = |name, default| {
        std::env::var(name).map_or(default, |text: String| text.parse().expect("a number"))
    };
    let first = number("QUORATE_SEED_FIRST", 1);
    for seed in first..first + number("QUORATE_SEEDS", SEEDS) {
        eprintln!("to repeat this walk: QUORATE_SEED_FIRST={seed} QUORATE_SEEDS=1");
        run(&mut SeededRng::new(seed));
    }
}

fn run(rng: &mut SeededRng) -> Option<()> {
    // 3.5 leaves the most in the log.
    let mut version = pick(rng, &[0, 0, 1, 2]);
    let access = pick(rng, &[Access::Open, Access::Tls, Access::Password]);
    let members = pick(rng, &[1, 3]);
    let stages = stages(rng, members);
    let mut world = World::new(SOURCES[version], access)?;
    let settings = SETTINGS.iter().filter(|_| rng.one_in(2));
    world.flags.extend(settings.map(|names| names[version.min(1)].to_owned()));
    let serves_v2 = rng.one_in(2);
    if serves_v2 {
        // Only etcd 3.5 reads it. Its `/health` then writes to the log.
        world.set_variable("ETCD_ENABLE_V2", "true");
    }
    eprintln!(
        "{members} of etcd {}, {access:?}, v2 {serves_v2}, {:?}: {stages:?}",
        world.held, world.flags
    );

    let mut cluster = Move::start(world, access, Form::Walk, members, (20, 100));
    for stage in stages {
        eprintln!("{stage:?} at version {}", SOURCES[version].version);
        match stage {
            Stage::In(procedure, count) => {
                add_flag(&mut cluster.world.flags, pick(rng, &ADDED));
                cluster.leads_early = rng.one_in(2);
                cluster.move_members(procedure, Kind::Quorate, count);
            }
            Stage::Out(procedure) => {
                cluster.world.install("etcd", &SOURCES[version].program()?);
                cluster.move_members(procedure, Kind::Etcd, members);
            }
            Stage::Finish => {
                cluster.restart_all("start-final");
                version = NEWEST;
            }
            Stage::Downgrade(lower) => {
                cluster.world.held = SOURCES[lower].version;
                cluster.restart_all("start-held");
                for next in SOURCES[lower..version].iter().rev() {
                    downgrade(&mut cluster.world, next.version);
                }
                version = lower;
            }
        }
        cluster.world.held = SOURCES[version].version;
        cluster.world.await_version(cluster.world.held);
        cluster.clients.check();
    }
    Some(())
}

/// Each stage is possible after those before it.
fn stages(rng: &mut SeededRng, members: usize) -> Vec<Stage> {
    let mut stages = Vec::new();
    while stages.len() < STAGES {
        let procedure = pick(rng, &[Procedure::Exchange, Procedure::Join]);
        let stage = match stages.last() {
            None | Some(Stage::Out(_)) => {
                Stage::In(procedure, if rng.one_in(5) { 1 } else { members })
            }
            Some(Stage::In(_, count)) if *count == members && !rng.one_in(3) => Stage::Finish,
            Some(Stage::Finish) if rng.one_in(2) => Stage::Downgrade(pick(rng, &[0, 1])),
            Some(Stage::Downgrade(_)) if rng.one_in(4) => Stage::Finish,
            Some(_) => Stage::Out(procedure),
        };
        stages.push(stage);
    }
    stages
}

/// A setting under two names is an error.
fn add_flag(flags: &mut Vec<String>, flag: &str) {
    let name = flag.trim_start_matches('-').split('=').next().unwrap_or_default();
    flags.retain(|other| !other.contains(name));
    flags.push(flag.to_owned());
}

fn downgrade(world: &mut World, version: &str) {
    let step = Step::named("downgrade").on("node1", &world.members[0]);
    world.run(&step.with("enable 3.6", &format!("enable {version}")));
    world.await_version(version);
    // The check passes when the downgrade has ended by itself.
    let check = Step::named("check-out").on("node1", &world.members[0]);
    world.run(&check.with("--to-etcd=3.5", &format!("--to-etcd={version}")));
}

fn pick<T: Copy>(rng: &mut SeededRng, choices: &[T]) -> T {
    choices[rng.below(choices.len() as u64) as usize]
}
