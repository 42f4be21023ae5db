//! A seeded mutation fuzzer for the parsers of this project.
//!
//! Each target is a test in a module `fuzz` next to its parser. It takes valid input, changes it
//! with [`mutate`], repairs the checksums in some runs so that the change gets past them, and parses
//! it. One seed determines one input, so a failure prints the seed that repeats it.
//!
//! These runs have no feedback from coverage, so that they are fast and can be repeated. A target that
//! uses [`run_on_bytes`] also runs under libFuzzer, which has it: see `cargo xtask fuzz`.

#[cfg(feature = "coverage")]
mod coverage;

use std::sync::mpsc::{self, TryRecvError};
use std::time::{Duration, Instant};

pub use platform::{Rng, SeededRng};

/// An input that takes longer counts as a hang, and ends the test program.
const INPUT_TIME_MAX: Duration = Duration::from_secs(120);

/// Values at which lengths, offsets and counts overflow.
const BOUNDARIES: [u64; 8] = [0, 1 << 7, 1 << 8, 1 << 15, 1 << 16, 1 << 31, 1 << 32, 1 << 63];

/// Runs a target for `inputs` seeds, or for `QUORATE_FUZZ_S` seconds. The target returns whether the
/// parser has accepted the input.
///
/// # Panics
///
/// If the target panics, or if all inputs or none were accepted: such a target tests too little.
pub fn run(name: &'static str, inputs: u64, mut target: impl FnMut(&mut SeededRng) -> bool) {
    let time = std::env::var("QUORATE_FUZZ_S").ok().map(|text| {
        let seconds = text.parse().expect("QUORATE_FUZZ_S is a number");
        Duration::from_secs(seconds)
    });
    let started = Instant::now();
    let watchdog = watchdog(move |seed| {
        format!("fuzz {name} hangs: QUORATE_SEED_FIRST={seed} QUORATE_SEEDS=1")
    });
    let mut total = 0;
    let mut accepted = 0;
    for seed in testplatform::seeds(0..time.map_or(inputs, |_| u64::MAX)) {
        watchdog.send(seed).expect("the watchdog runs");
        accepted += u64::from(target(&mut SeededRng::new(seed)));
        total += 1;
        if total >= inputs && time.is_some_and(|time| started.elapsed() >= time) {
            break;
        }
    }
    eprintln!("fuzz {name}: {total} inputs, {accepted} accepted");
    assert!(
        total < inputs || (1..total).contains(&accepted),
        "{name} has accepted {accepted} of {total} inputs, expected some and not all"
    );
}

/// As [`run`], for a target in two parts: `generate` makes an input, and `check` must hold for any bytes.
///
/// Under `cargo xtask fuzz`, the generated inputs are only the start, and libFuzzer changes them.
pub fn run_on_bytes(
    name: &'static str,
    inputs: u64,
    mut generate: impl FnMut(&mut SeededRng) -> Vec<u8>,
    mut check: impl FnMut(&mut SeededRng, &[u8]) -> bool + 'static,
) {
    #[cfg(feature = "coverage")]
    if let Some(session) = coverage::Session::from_environment() {
        session.run(name, generate, check);
    }
    run(name, inputs, |rng| {
        let bytes = generate(rng);
        check(rng, &bytes)
    });
}

/// Starts a thread that receives each seed, and aborts the program if the next one is late.
fn watchdog(message: impl Fn(u64) -> String + Send + 'static) -> mpsc::Sender<u64> {
    let (sender, seeds) = mpsc::channel();
    std::thread::spawn(move || {
        let mut seed = 0;
        let mut since = Instant::now();
        // Waking up for every seed would take more time than small inputs do.
        loop {
            std::thread::sleep(Duration::from_millis(200));
            loop {
                match seeds.try_recv() {
                    Ok(next) => {
                        seed = next;
                        since = Instant::now();
                    }
                    Err(TryRecvError::Empty) => break,
                    Err(TryRecvError::Disconnected) => return,
                }
            }
            if since.elapsed() > INPUT_TIME_MAX {
                // The test harness would capture the text of `eprintln!`, and lose it.
                let text = message(seed) + "\n";
                let _ = std::io::Write::write_all(&mut std::io::stderr(), text.as_bytes());
                std::process::abort();
            }
        }
    });
    sender
}

/// Returns a random element.
pub fn pick<'a, T>(rng: &mut SeededRng, all: &'a [T]) -> &'a T {
    &all[below(rng, all.len())]
}

/// Returns a number in `0..bound`, or 0.
pub fn below(rng: &mut SeededRng, bound: usize) -> usize {
    rng.below(bound as u64) as usize
}

/// Returns a small number, or one next to a power of two.
pub fn number(rng: &mut SeededRng) -> u64 {
    if rng.one_in(2) {
        rng.below(80)
    } else {
        pick(rng, &BOUNDARIES).wrapping_add(rng.below(4)).wrapping_sub(2)
    }
}

/// Makes one to four changes, which may change the length.
pub fn mutate(rng: &mut SeededRng, bytes: &mut Vec<u8>) {
    for _ in 0..=rng.below(4) * rng.below(2) {
        let at = below(rng, bytes.len() + 1);
        let end = bytes.len().min(at + 1 + below(rng, 64));
        match rng.below(10) {
            0 => bytes.truncate(at),
            1 => drop(bytes.drain(at..end)),
            2 => {
                let part = bytes[at..end].to_vec();
                let to = below(rng, bytes.len());
                bytes.splice(to..to, part);
            }
            3 => drop(bytes.splice(at..end.min(at + 1), varint(number(rng)))),
            _ => overwrite(rng, bytes),
        }
    }
}

/// Makes one change that keeps the length.
pub fn overwrite(rng: &mut SeededRng, bytes: &mut [u8]) {
    let Some(last) = bytes.len().checked_sub(1) else {
        return;
    };
    let mut at = below(rng, last + 1);
    let width = *pick(rng, &[1, 2, 4, 8]);
    if rng.one_in(2) {
        at -= at % width;
    }
    let new = match rng.below(6) {
        0 => vec![bytes[at] ^ (1 << rng.below(8))],
        1 => vec![bytes[at].wrapping_add(rng.below(9) as u8).wrapping_sub(4)],
        2 => rng.next_u64().to_le_bytes()[..width].to_vec(),
        3 => number(rng).to_le_bytes()[..width].to_vec(),
        4 => number(rng).to_be_bytes()[8 - width..].to_vec(),
        _ => {
            let from = below(rng, last + 1);
            bytes[from..=last.min(from + 2 * width - 1)].to_vec()
        }
    };
    for (byte, new) in bytes[at..].iter_mut().zip(new) {
        *byte = new;
    }
}

/// Protobuf's encoding of a number.
fn varint(mut value: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    while value >= 0x80 {
        bytes.push(value as u8 | 0x80);
        value >>= 7;
    }
    bytes.push(value as u8);
    bytes
}
