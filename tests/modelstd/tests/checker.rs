//! Tests of the checker: it finds a rare order, and a seed repeats an execution.

use std::cell::RefCell;
use std::panic::catch_unwind;

use modelstd::model::{advance, check, settle, spawn};
use modelstd::sync::Arc;
use modelstd::sync::atomic::{AtomicU64, Ordering};
use modelstd::time::Duration;
use modelstd::{Condvar, Mutex};

fn failure(seeds: std::ops::Range<u64>, scenario: fn()) -> Option<String> {
    let payload = catch_unwind(|| check("package name", seeds, scenario)).err()?;
    Some(*payload.downcast().expect("a message"))
}

#[test]
fn a_lost_update_is_found_and_its_seed_alone_repeats_it() {
    let scenario = || {
        let count = Arc::new(AtomicU64::new(0));
        for count in [count.clone(), count.clone()] {
            spawn("adder", move || count.store(count.load(Ordering::SeqCst) + 1, Ordering::SeqCst));
        }
        settle();
        assert_eq!(count.load(Ordering::SeqCst), 2);
    };
    let message = failure(0..1000, scenario).expect("a failure");
    let seed: u64 = message.split(' ').nth(1).unwrap().parse().unwrap();
    assert!(message.contains(&format!("QUORATE_SEED_FIRST={seed} QUORATE_SEEDS=1")), "{message}");
    assert_eq!(failure(seed..seed + 1, scenario), Some(message));
    assert_eq!(failure(0..seed, scenario), None);
}

#[test]
fn an_execution_depends_only_on_its_seed() {
    thread_local!(static ORDERS: RefCell<Vec<Vec<u8>>> = const { RefCell::new(Vec::new()) });
    check("modelstd an_execution_depends", (0..10).chain((0..10).rev()), || {
        let order = Arc::new(Mutex::new(Vec::new()));
        for thread in 0..4 {
            let order = order.clone();
            spawn("writer", move || (0..4).for_each(|_| order.lock().push(thread)));
        }
        settle();
        let order = order.lock().clone();
        ORDERS.with_borrow_mut(|orders| orders.push(order));
    });
    let orders = ORDERS.take();
    assert!(orders.iter().eq(orders.iter().rev()));
    assert!(orders.iter().any(|order| *order != orders[0]));
}

#[test]
fn a_timeout_ends_only_when_the_clock_is_moved() {
    fn scenario<const SECONDS: u64>() {
        spawn("waiter", || {
            let mutex = Mutex::new(());
            Condvar::new().wait_while_for(&mut mutex.lock(), |()| true, Duration::from_secs(2));
        });
        settle();
        advance(Duration::from_secs(SECONDS));
    }
    assert!(failure(0..1, scenario::<1>).is_some());
    assert_eq!(failure(0..10, scenario::<2>), None);
}
