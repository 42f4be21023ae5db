//! The time of each call and each command with a tenth of `--many` keys, and with all of them.
//!
//! The table has the second time, and its ratio to the first. A job that reads everything may take
//! ten times as long, and any other should stay the same.

mod calls;
mod commands;

use std::time::Instant;

use anyhow::Result;

use super::store::Store;
use super::{Figure, Flags, Goal};
use crate::compare::Side;

const VALUE_BYTES: usize = 500;

/// Tenfold, and some more for a deeper tree and for caches.
const LINEAR: f64 = 13.0;

/// A job that does not depend on the size may still be this much slower in one run.
const CONSTANT: f64 = 2.0;

/// The times of one size.
struct Times<'a> {
    store: &'a Store,
    /// The number of keys. Leases and users are fractions of it.
    keys: u64,
    rows: Vec<Row>,
}

/// A name, milliseconds or NaN, and the growth that they may have.
type Row = (String, f64, f64);

pub(super) fn run(flags: &Flags, create: &dyn Fn() -> Result<Store>) -> Result<Vec<Figure>> {
    let small = measure(flags, flags.many / 10, create)?;
    let large = measure(flags, flags.many, create)?;
    let pairs = small.into_iter().zip(large);
    let figures = pairs.flat_map(|((_, small_ms, _), (name, large_ms, growth))| {
        [
            Figure::new(format!("{name}, ms"), large_ms, Goal::None),
            Figure::new(format!("{name}: growth"), large_ms / small_ms, Goal::AtMost(growth)),
        ]
    });
    Ok(figures.collect())
}

fn measure(flags: &Flags, keys: u64, create: &dyn Fn() -> Result<Store>) -> Result<Vec<Row>> {
    let store = create()?;
    store.announce(&format!("calls and commands with {keys} keys"));
    let backups = commands::prepare(&store, flags, keys)?;
    store.fill(keys, VALUE_BYTES, 0)?;
    let mut times = Times { store: &store, keys, rows: Vec::new() };
    calls::reads_and_writes(&mut times);
    commands::run(&mut times, flags, backups)?;
    calls::leases_and_users(&mut times)?;
    calls::membership(&mut times);
    commands::undo(&mut times, flags)?;
    calls::deletions(&mut times)?;
    let mut rows = times.rows;
    if store.side == Side::Quorate {
        // The next store has the same directory.
        drop(store);
        rows.extend(commands::audit(create()?, flags, keys)?);
    }
    Ok(rows)
}

impl Times<'_> {
    /// Records the mean time of `count` operations, which `work` performs.
    fn add(&mut self, name: &str, growth: f64, count: u64, work: impl FnOnce() -> Result<()>) {
        let began = Instant::now();
        let ms = match work() {
            Ok(()) => began.elapsed().as_secs_f64() * 1e3 / count as f64,
            Err(error) => {
                self.store.announce(&format!("  {name}: {error:#}"));
                f64::NAN
            }
        };
        self.rows.push((name.to_owned(), ms, growth));
    }
}
