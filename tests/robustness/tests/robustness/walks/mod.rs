//! Random walks: sequences of random membership changes and faults, on real members under load.
//!
//! ```text
//!  seed ─▶ walk ── add, add learner, promote, remove, update, move leader ─▶ members ◀─ load
//!            └──── kill, restart, cut a link, heal ────────────────────────▶  │
//!                                                                             │ the leader's
//!  when members ran (timeline) ─▶ replay ◀── decisions ───────────────────────┘ log
//!                                   └─▶ properties of the model in `quorum`
//! ```
//!
//! After each walk all faults end. Then the cluster must serve clients, its members must agree on
//! the membership and on every key, no acknowledged write may be lost, no lease may have ended
//! while it was renewed, and all others must have expired. No step that a leader allowed may
//! violate P1 or P2 in all views of the cluster that the leader can have had.
//!
//! `make chaos-membership SEED=1 WALKS=200 STEPS=30` runs many walks. The test itself reads
//! `QUORATE_SEED_FIRST`, `QUORATE_WALKS`, `QUORATE_WALK_STEPS`, `QUORATE_WALK_S` (the time limit of
//! a walk; a walk that does not finish its steps in time fails) and `QUORATE_WALKS_AT_ONCE`.
//! `QUORATE_WALK_TRACE` prints every step. `QUORATE_WALK_FLAG` adds a flag to all members: with
//! `--quorate-membership-rule=etcd`, walks find the steps by which etcd's own rule violates P2. A
//! seed determines the plan of a walk; its outcome also depends on the timing of real processes.

mod calls;
mod links;
mod load;
mod nodes;
#[path = "../../../../../node/crates/quorum/tests/model/properties.rs"]
#[expect(dead_code, reason = "the model search uses all of it, the walks a part")]
mod properties;
mod replay;
mod timeline;
mod walk;

use std::panic::catch_unwind;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use walk::{Plan, Summary, walk};

use crate::number;

#[test]
fn random_walks_lose_no_quorum_and_no_write() {
    let first = number("QUORATE_SEED_FIRST", 1);
    let walks = number("QUORATE_WALKS", 2);
    let plan = |seed| Plan {
        seed,
        steps: number("QUORATE_WALK_STEPS", 10) as usize,
        time: Duration::from_secs(number("QUORATE_WALK_S", 60)),
        flags: std::env::var("QUORATE_WALK_FLAG").into_iter().collect(),
        strict: true,
        until_unsafe: false,
    };
    let seeds = Mutex::new(first..first + walks);
    let failures = Mutex::new(Vec::new());
    let all = Mutex::new(Summary::default());
    std::thread::scope(|scope| {
        for _ in 0..number("QUORATE_WALKS_AT_ONCE", 2) {
            scope.spawn(|| {
                loop {
                    let Some(seed) = seeds.lock().expect("not poisoned").next() else {
                        return;
                    };
                    let began = Instant::now();
                    // A walk that panics has failed; the others continue.
                    let walked = catch_unwind(|| walk(plan(seed)));
                    match walked.unwrap_or_else(|_| Err(format!("seed {seed}: the walk panicked")))
                    {
                        Ok(summary) => {
                            print_summary(seed, &summary, began);
                            let mut all = all.lock().expect("not poisoned");
                            all.allowed += summary.allowed;
                            all.unchecked += summary.unchecked;
                            all.steps += summary.steps;
                            all.kills += summary.kills;
                            all.cuts += summary.cuts;
                            all.writes += summary.writes;
                            all.renewals += summary.renewals;
                        }
                        Err(error) => {
                            eprintln!("walk: FAILED {error}");
                            failures.lock().expect("not poisoned").push(error);
                        }
                    }
                }
            });
        }
    });
    let failures = failures.into_inner().expect("not poisoned");
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
    let all = all.into_inner().expect("not poisoned");
    eprintln!(
        "walks: {walks}; {} steps, {} kills, {} cuts, {} writes verified",
        all.steps, all.kills, all.cuts, all.writes
    );
    assert!(all.allowed > 0, "no membership change was allowed");
    assert!(all.writes > 0, "no write was acknowledged: {all:?}");
    assert!(all.renewals > 0, "no lease was renewed: {all:?}");
    assert!(all.kills + all.cuts > 0, "no member was killed and no link was cut: {all:?}");
    assert!(
        all.unchecked <= 1 + all.allowed / 10,
        "too many of the allowed steps could not be checked: {all:?}"
    );
}

/// Proves that the walks detect unsafe steps: without the strict reconfiguration check they take
/// one.
#[test]
fn without_the_strict_reconfig_check_a_walk_takes_an_unsafe_step() {
    const WALKS_MAX: u64 = 4;
    let mut tried = Vec::new();
    // The walk with seed 4 sends its first change before any member counts as connected.
    for seed in 4..4 + WALKS_MAX {
        let began = Instant::now();
        let plan = Plan {
            seed,
            steps: 30,
            time: Duration::from_secs(40),
            flags: vec!["--strict-reconfig-check=false".to_owned()],
            strict: false,
            until_unsafe: true,
        };
        // A walk that loses its quorum also proves that its steps were unsafe, but this test
        // requires that the step is identified.
        match walk(plan) {
            Ok(summary) => {
                print_summary(seed, &summary, began);
                if summary.violations.iter().any(|error| error.starts_with('P')) {
                    return;
                }
                tried.push(format!("{summary:?}"));
            }
            Err(error) => tried.push(error),
        }
    }
    panic!(
        "no unsafe step was found in {WALKS_MAX} walks without the strict reconfiguration check:\n{}",
        tried.join("\n")
    );
}

fn print_summary(seed: u64, summary: &Summary, began: Instant) {
    eprintln!(
        "walk: seed {seed}, {:.0} s: {} steps; allowed {}, rejected {}, without response {}, not checked {}; {} kills, {} cuts; {} writes verified{}",
        began.elapsed().as_secs_f64(),
        summary.steps,
        summary.allowed,
        summary.refused,
        summary.unknown,
        summary.unchecked,
        summary.kills,
        summary.cuts,
        summary.writes,
        summary
            .violations
            .iter()
            .map(|violation| format!("; unsafe: {violation}"))
            .collect::<String>()
    );
}
