//! [`Cause::ColdReads`](crate::Cause::ColdReads), from the time for which reads wait for pages.

use std::time::Duration;

use super::window::Window;

/// A sample counts if one read has waited this long. Many short waits are normal for a database that
/// is larger than the memory.
const WAIT_LONG: Duration = Duration::from_millis(250);

/// The reads of clients that have waited for the disk during one sample.
#[derive(Debug, Clone, Copy, Default)]
pub struct DiskWaits {
    /// The pages that they have requested in this sample.
    pub pages: u64,
    /// The longest total wait of one read, which may still run.
    pub longest: Duration,
}

/// The rule.
#[derive(Debug, Default)]
pub struct ColdReads(Window<DiskWaits>);

impl ColdReads {
    /// Processes the next sample.
    pub fn sample(&mut self, waits: DiskWaits) -> Option<String> {
        self.0.push(waits, waits.longest >= WAIT_LONG).then(|| {
            let pages: u64 = self.0.samples().map(|waits| waits.pages).sum();
            let longest = self.0.samples().map(|waits| waits.longest).max().unwrap_or_default();
            format!(
                "a read has waited {:.1} s for pages of the database that were not in memory; {pages} were requested from the disk in {} s",
                longest.as_secs_f64(),
                self.0.seconds()
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn judge(pages: u64, waits_ms: [u64; 4]) -> Option<String> {
        let mut rule = ColdReads::default();
        let samples = waits_ms.map(|ms| DiskWaits { pages, longest: Duration::from_millis(ms) });
        samples.into_iter().fold(None, |_, waits| rule.sample(waits))
    }

    #[test]
    fn repeated_long_waits_count_but_neither_a_single_one_nor_a_fast_disk() {
        let text = "a read has waited 2.5 s for pages of the database that were not in memory; 8 were requested from the disk in 4 s";
        assert_eq!(judge(2, [0, 500, 1500, 2500]).as_deref(), Some(text));
        assert_eq!([judge(2, [0, 900, 0, 0]), judge(50_000, [20; 4])], [None, None]);
    }
}
