//! Decides whether memory, descriptors or files have grown in a run.
//!
//! In the first quarter of the rounds, the logs and the backups reach their limits. A quantity has
//! grown if its median in the last quarter exceeds its maximum in the second quarter, so that a
//! single peak is no failure, and a small leak in every round is one.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;

use kubetest::process;

/// The name of a quantity, and its value at the end of a round.
pub(super) type Sample = Vec<(String, Amount)>;

#[derive(Debug, Clone, Copy)]
pub(super) enum Amount {
    /// May grow by a tenth: the allocator and the files keep room for the largest peak so far.
    Varying(u64),
    /// May grow by two: a connection that is being opened, or a file that is being replaced.
    Count(u64),
}

impl Amount {
    pub(super) fn value(self) -> u64 {
        let (Self::Varying(value) | Self::Count(value)) = self;
        value
    }

    fn with_tolerance(self) -> u64 {
        match self {
            Self::Varying(value) => value + value / 10,
            Self::Count(count) => count + 2,
        }
    }
}

/// The memory, descriptors and threads of a process.
pub(super) fn of_process(name: &str, pid: u32) -> Sample {
    let (_resident, anonymous) = process::memory(pid);
    vec![
        (format!("{name}: anonymous memory, KiB"), Amount::Varying(anonymous)),
        (format!("{name}: descriptors"), Amount::Count(process::descriptors(pid) as u64)),
        (format!("{name}: threads"), Amount::Count(process::threads(pid))),
    ]
}

/// The number and the size of the files below a directory.
pub(super) fn of_files(name: &str, dir: &Path) -> Sample {
    // A file may be purged during the walk.
    let entries = walkdir::WalkDir::new(dir).into_iter().flatten();
    let files = entries.filter_map(|entry| entry.metadata().ok()).filter(|file| file.is_file());
    let sizes: Vec<u64> = files.map(|file| file.len()).collect();
    vec![
        (format!("{name}: files"), Amount::Count(sizes.len() as u64)),
        (format!("{name}: size, KiB"), Amount::Varying(sizes.iter().sum::<u64>() / 1024)),
    ]
}

/// The values of each quantity, one for each round.
#[derive(Debug, Default)]
pub(super) struct History(BTreeMap<String, Vec<Amount>>);

impl History {
    pub(super) fn add(&mut self, sample: Sample) {
        for (name, amount) in sample {
            self.0.entry(name).or_default().push(amount);
        }
    }

    /// The quantities that have grown, with their values.
    pub(super) fn grown(&self) -> Vec<String> {
        let has_grown = |amounts: &[Amount]| {
            let (early, late) = early_and_late(amounts).expect("the run has four rounds");
            late.value() > early.with_tolerance()
        };
        let grown = self.0.iter().filter(|(_, amounts)| has_grown(amounts));
        grown.map(|(name, amounts)| format!("{name}: {amounts:?}")).collect()
    }

    pub(super) fn report(&self) -> String {
        let mut text = "maximum of the second quarter, and median of the last:\n".to_owned();
        for (name, amounts) in &self.0 {
            if let Some((early, late)) = early_and_late(amounts) {
                let _ = writeln!(text, "  {name}: {} -> {}", early.value(), late.value());
            }
        }
        text
    }
}

/// The maximum of the second quarter, and the median of the last one.
fn early_and_late(amounts: &[Amount]) -> Option<(Amount, Amount)> {
    let quarter = amounts.len() / 4;
    let early = amounts[quarter..2 * quarter].iter().max_by_key(|amount| amount.value())?;
    let mut last = amounts[amounts.len() - quarter..].to_vec();
    last.sort_by_key(|amount| amount.value());
    Some((*early, last[quarter / 2]))
}

#[test]
fn a_leak_is_growth_and_a_start_or_a_peak_is_not() {
    let mut history = History::default();
    for round in 0..40 {
        let sample = [
            ("a descriptor for each kill", Amount::Count(100 + round / 4)),
            ("half a megabyte in each round", Amount::Varying(50_000 + 500 * round)),
            ("a log that reaches its limit", Amount::Varying(round.min(9) * 64_000)),
            ("a late peak", Amount::Varying(if round == 39 { 90_000 } else { 50_000 })),
        ];
        history.add(sample.map(|(name, amount)| (name.to_owned(), amount)).into());
    }
    let grown = history.grown();
    let names: Vec<&str> = grown.iter().filter_map(|line| line.split(':').next()).collect();
    assert_eq!(names, ["a descriptor for each kill", "half a megabyte in each round"]);
}
