//! Lets threads lose their cores, at system calls and at lines of the program.
//!
//! A race needs a stall within a few instructions, in code that may run once a minute. So a run
//! concentrates on a few source files, and returns to the places that threads have reached.

use std::rc::Rc;

use simkernel::Pace;

use crate::SECOND_US;
use crate::world::World;

const FILES: usize = 3;
const PLACES_IN_FILE: usize = 10;
const KNOWN_PLACES: usize = 4;

/// The places change this often.
const PAUSE_US: u64 = SECOND_US;

pub(super) async fn run(world: Rc<World>) {
    let settings = &world.settings;
    let calls_per_stall = world.pick(&[0, 300, 3_000]);
    let pace =
        Pace { call_ns: settings.call_ns, stall_ns: settings.stall_us * 1000, calls_per_stall };
    world.kernel.borrow_mut().pace = pace;
    let groups = &world.subject.places;
    let mut files = Vec::new();
    let mut known = Vec::new();
    while world.has_faults() {
        if files.is_empty() || world.one_in(30) {
            files = (0..FILES)
                .map(|_| &groups[world.between(0..groups.len() as u64) as usize])
                .collect();
        }
        known.append(&mut world.kernel.borrow_mut().take_stalled());
        known.sort_unstable();
        known.dedup();
        let machines = world.cluster.borrow().supervised();
        for machine in machines {
            let mut places = Vec::new();
            for file in &files {
                places.extend((0..PLACES_IN_FILE).map(|_| world.pick(file)));
            }
            places.extend((0..KNOWN_PLACES.min(known.len())).map(|_| world.pick(&known)));
            world.kernel.borrow_mut().set_stalls(machine, &places);
        }
        world.sleep(PAUSE_US).await;
    }
    if !known.is_empty() {
        world.reach("thread stalled at a line");
    }
    let mut kernel = world.kernel.borrow_mut();
    kernel.pace.calls_per_stall = 0;
    for machine in world.cluster.borrow().nodes.keys() {
        kernel.set_stalls(*machine, &[]);
    }
}
