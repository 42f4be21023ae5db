//! Random sequences of procedures. `QUORATE_PROCEDURE_STEPS` sets their length.

use platform::{Rng as _, SeededRng};

use super::world::{Program, Run, World};

const STEPS_DEFAULT: usize = 6;
const MEMBERS_MAX: usize = 4;

#[test]
fn members_agree_after_any_procedures_from_etcd_3_5() {
    walks(&[Program::Etcd3_5_16, Program::Etcd3_5_35]);
}

#[test]
fn members_agree_after_any_procedures_from_later_versions() {
    walks(&[Program::Etcd3_6, Program::Etcd3_7, Program::Quorate]);
}

fn walks(first: &[Program]) {
    let steps = std::env::var("QUORATE_PROCEDURE_STEPS");
    let steps = steps.map_or(STEPS_DEFAULT, |steps| steps.parse().expect("a number"));
    for seed in testplatform::seeds(0..1) {
        let program = first[seed as usize % first.len()];
        let mut choices = Choices {
            rng: SeededRng::new(seed * 8 + program as u64),
            minor: program.minor(),
            log_of_3_5: false,
            records_of_3_5_16: false,
        };
        let size = [1, 3][choices.below(2)];
        let runs: Vec<Run> = (0..size).map(|_| choices.flags(program)).collect();
        let Some(mut world) = World::start("procedures", &runs) else {
            return;
        };
        eprintln!("seed {seed}: start {runs:?}");
        for _ in 0..steps {
            while !step(&mut world, &mut choices) {}
            let minors = world.nodes.iter().map(|node| node.run.0.minor());
            choices.minor = choices.minor.max(minors.min().expect("a member"));
            world.check_minority(choices.below(MEMBERS_MAX));
            world.agree();
        }
    }
}

/// Runs a random procedure. Returns false if that is not possible now.
fn step(world: &mut World, choices: &mut Choices) -> bool {
    let voters = world.voters();
    let members = world.nodes.len();
    let learner = world.nodes.iter().position(|node| node.is_learner);
    let via = choices.one_of(&voters);
    let voter = choices.one_of(&voters);
    let any = choices.below(members);
    match (choices.below(16), learner) {
        (0..=3, _) => {
            let kills = choices.rng.one_in(2);
            let run = choices.run();
            eprintln!("exchange {any}, kill {kills}: {run:?}");
            if kills {
                world.nodes[any].member.kill();
            } else {
                world.nodes[any].member.terminate();
            }
            // A majority must acknowledge writes, and the member may need a snapshot afterwards.
            if voters.len() > 2 || learner == Some(any) {
                world.write(12);
            }
            world.start_as(any, run);
            world.agree();
        }
        (4..=8, Some(learner)) => {
            eprintln!("promote {learner} through {via}");
            world.promote(via, learner);
        }
        (4..=8, None) if members < MEMBERS_MAX => {
            let run = choices.run();
            eprintln!("join through {via}: {run:?}");
            world.join(via, run);
        }
        (9, _) if any != via => {
            eprintln!("remove {any} through {via}");
            world.remove(via, any);
        }
        // etcd 3.5.16 lists a learner as a voter after a change of its URL.
        (10, _) => {
            eprintln!("relocate {voter} through {via}");
            world.relocate(via, voter);
        }
        (11, _) => {
            eprintln!("add the URL of {any} again through {via}");
            let url = &world.nodes[any].member.peer_url;
            assert!(world.request_learner(via, url).is_err());
        }
        (12 | 13, _) => {
            choices.log_of_3_5 = choices.minor == 5;
            choices.records_of_3_5_16 = false;
            let runs: Vec<Run> = (0..=choices.below(3)).map(|_| choices.run()).collect();
            let kept = choices.below(4);
            let token = choices.one_of(&["etcd-cluster", "new"]);
            eprintln!("restore {via}, keep {kept}, token {token}: {runs:?}");
            world.restore(via, &runs, kept, token);
            for index in 0..runs.len() {
                world.spawn(index);
            }
            world.agree();
        }
        (14, _) => {
            // etcd cannot do this on the disk of a learner, and before 3.6 may keep learners.
            let run = match learner {
                Some(_) => choices.flags(Program::Quorate),
                None => choices.run(),
            };
            eprintln!("force {any}: {run:?}");
            world.lose_all_but(any);
            world.force(run);
        }
        (15, _) if choices.minor == 7 => {
            choices.minor = 6;
            choices.records_of_3_5_16 = false;
            let run = choices.flags(Program::Etcd3_6);
            eprintln!("downgrade with {any}: {run:?}");
            world.downgrade(any, run);
        }
        _ => return false,
    }
    true
}

/// Random choices among the programs that etcd supports in the present cluster.
struct Choices {
    rng: SeededRng,
    /// The cluster version that the members have, or will have soon.
    minor: u8,
    /// etcd 3.7 panics at the entries with which members of 3.5 publish themselves.
    log_of_3_5: bool,
    /// etcd 3.6 does not repair all that 3.5.16 has left out of a database.
    records_of_3_5_16: bool,
}

impl Choices {
    fn below(&mut self, limit: usize) -> usize {
        self.rng.below(limit as u64) as usize
    }

    fn one_of<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.below(all.len())]
    }

    fn run(&mut self) -> Run {
        let mut programs = Program::ALL.to_vec();
        programs.retain(|program| match program {
            _ if program.minor() < self.minor => false,
            Program::Etcd3_6 => !self.records_of_3_5_16,
            Program::Etcd3_7 => !self.log_of_3_5,
            Program::Etcd3_5_16 => self.records_of_3_5_16,
            Program::Etcd3_5_35 | Program::Quorate => true,
        });
        programs.push(Program::Quorate);
        let program = self.one_of(&programs);
        self.flags(program)
    }

    fn flags(&mut self, program: Program) -> Run {
        self.log_of_3_5 |= program.minor() == 5;
        self.records_of_3_5_16 |= program == Program::Etcd3_5_16;
        let mut flags = vec![format!("--snapshot-count={}", self.one_of(&[4, 15, 10_000]))];
        let catchup = self.one_of(&[2, 5000]);
        if program == Program::Etcd3_5_35 {
            flags.push(format!("--experimental-snapshot-catchup-entries={catchup}"));
        } else if program.minor() > 5 {
            flags.push(format!("--snapshot-catchup-entries={catchup}"));
            flags.push(format!("--max-learners={}", 1 + self.below(2)));
        }
        Run(program, flags)
    }
}
