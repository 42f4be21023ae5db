//! One run: starts the tasks, and alternates between them and the kernel.

use std::rc::Rc;

use simkernel::{Kernel, Machine, Notice};

use crate::executor::Executor;
use crate::report::{Failure, Report};
use crate::subject::Subject;
use crate::violation::Checked;
use crate::world::World;
use crate::{
    MILLISECOND_US, Options, clients, faults, healing, liveness, members, operator, overload,
    repairs, withdrawal,
};

/// Runs one seed.
///
/// # Errors
///
/// A property was violated.
///
/// # Panics
///
/// If this machine cannot run the simulated kernel.
pub fn run(subject: &Rc<Subject>, seed: u64, options: Options) -> Result<Report, Failure> {
    let mut kernel = Kernel::new(seed).expect("this machine can run the simulated kernel");
    kernel.uncovered = subject.uncovered.take();
    kernel.observed_words = subject.marks.keys().copied().collect();
    // The first machine is that of the clients.
    kernel.add_machine(Machine::default());
    let world = Rc::new(World::new(subject.clone(), kernel, seed, options));
    world.line(format_args!("{:?}", world.settings));

    members::start_cluster(&world);
    clients::start(&world);
    faults::start(&world);
    world.spawn(operator::run(world.clone()));
    world.spawn(overload::run(world.clone()));
    world.spawn(liveness::run(world.clone()));
    world.spawn(withdrawal::run(world.clone()));
    world.spawn(withdrawal::check_relay(world.clone()));
    world.spawn(repairs::run(world.clone()));
    world.spawn(healing::run(world.clone()));
    let result = alternate(&world);

    // The marks of a process are read at its end.
    for machine in world.cluster.borrow().nodes.keys() {
        world.kernel.borrow_mut().signal(*machine, libc::SIGKILL);
    }
    subject.uncovered.replace(std::mem::take(&mut world.kernel.borrow_mut().uncovered));
    result.map(|()| report(&world, seed)).map_err(|violation| {
        let at_us = violation.at_us.unwrap_or(world.now_us());
        Failure { seed, at_us, violation, timeline: world.trace.borrow().timeline(at_us) }
    })
}

fn alternate(world: &Rc<World>) -> Checked {
    let mut executor = Executor::default();
    loop {
        world.spawned.take().into_iter().for_each(|task| executor.spawn(task));
        if let Some(result) = world.result.take() {
            return result;
        }
        let notice = world.kernel.borrow_mut().take_notice();
        let notice = match notice {
            None if executor.poll_next() => None,
            None => world.kernel.borrow_mut().run(),
            notice => notice,
        };
        if let Some(notice) = notice {
            take(world, notice);
        }
    }
}

fn take(world: &Rc<World>, notice: Notice) {
    match notice {
        Notice::Ended { machine, end } => members::on_end(world, machine, &end),
        Notice::Logged { machine, text } => {
            for line in text.lines() {
                faults::on_log_line(world, machine, line);
                members::on_log_line(world, machine, line);
            }
        }
        Notice::Wrote { machine, path, file, offset, bytes } => {
            if world.properties.borrow_mut().logs.on_write(machine, &path, file, offset, &bytes) {
                faults::on_write(world, machine, file, offset, &bytes);
            }
        }
        Notice::Synced { machine, file } => {
            let disk = world.cluster.borrow().nodes[&machine].disk.clone();
            let now_us = world.now_us();
            let checked = world.properties.borrow_mut().on_sync(machine, &disk, Some(file), now_us);
            world.check(checked);
        }
        Notice::Syncing { machine } => {
            let cluster = world.cluster.borrow();
            world.properties.borrow_mut().alarms.measure(machine, &cluster.nodes[&machine].disk);
        }
        Notice::Ambushed { machine } => faults::on_ambush(world, machine),
    }
}

fn report(world: &World, seed: u64) -> Report {
    let kernel = world.kernel.borrow();
    let counters = world.counters.borrow();
    let marks = kernel.changed_words.iter().map(|address| world.subject.marks[address].clone());
    Report {
        seed,
        members: world.settings.members,
        simulated_ms: world.now_us() / MILLISECOND_US,
        completed: counters.completed,
        events: counters.events,
        faults: counters.faults,
        committed: world.properties.borrow().logs.committed(),
        system_calls: kernel.calls(),
        reached: counters.reached.keys().map(|path| (*path).to_owned()).chain(marks).collect(),
        fingerprint: kernel.fingerprint() ^ world.trace.borrow().fingerprint(),
    }
}
