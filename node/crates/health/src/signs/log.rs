//! [`Cause::LogBlocked`](crate::Cause::LogBlocked), from the queues of the log.

use super::window::Window;

/// Samples in which an output has not finished a write.
const BLOCKED_SAMPLES: u64 = 3;

/// The counters of one output since the start.
#[derive(Debug, Clone, Copy, Default)]
pub struct LogOutput {
    pub queued_lines: u64,
    /// Written or dropped.
    pub finished_lines: u64,
}

/// The rule.
#[derive(Debug, Default)]
pub struct Log {
    /// The last sample of each output, and for how many it has been blocked.
    outputs: Vec<(LogOutput, u64)>,
    dropped_lines: u64,
    drops: Window<u64>,
}

impl Log {
    /// Processes the next sample. `dropped_lines` counts those of all outputs since the start.
    pub fn sample(&mut self, outputs: &[LogOutput], dropped_lines: u64) -> Option<String> {
        self.outputs.resize(outputs.len(), Default::default());
        for ((last, blocked), now) in self.outputs.iter_mut().zip(outputs) {
            let is_blocked = waiting_lines(last) > 0 && now.finished_lines == last.finished_lines;
            *blocked = if is_blocked { *blocked + 1 } else { 0 };
            *last = *now;
        }
        let added = dropped_lines.saturating_sub(self.dropped_lines);
        self.dropped_lines = dropped_lines;
        let drops_lines = self.drops.push(added, added > 0);

        let longest = self.outputs.iter().max_by_key(|(_, blocked)| *blocked);
        if let Some((output, blocked)) = longest.filter(|(_, blocked)| *blocked >= BLOCKED_SAMPLES)
        {
            return Some(format!(
                "an output of the log has accepted no line for {} s, and is {} lines behind",
                blocked * super::INTERVAL.as_secs(),
                waiting_lines(output)
            ));
        }
        drops_lines.then(|| {
            format!(
                "an output of the log is too slow or fails: {} lines were dropped in {} s",
                self.drops.samples().sum::<u64>(),
                self.drops.seconds()
            )
        })
    }
}

fn waiting_lines(output: &LogOutput) -> u64 {
    output.queued_lines.saturating_sub(output.finished_lines)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Samples of queued, finished and dropped lines, next to an output that is idle.
    fn judge(samples: &[(u64, u64, u64)]) -> Option<String> {
        let mut log = Log::default();
        samples.iter().fold(None, |_, &(queued_lines, finished_lines, dropped)| {
            log.sample(&[LogOutput { queued_lines, finished_lines }, LogOutput::default()], dropped)
        })
    }

    #[test]
    fn an_output_is_blocked_while_lines_wait_and_none_is_written() {
        let blocked = [(5, 4, 0), (6, 4, 0), (6, 4, 0), (9, 4, 0), (9, 9, 0)];
        let text = "an output of the log has accepted no line for 3 s, and is 5 lines behind";
        assert_eq!(judge(&blocked[..4]).as_deref(), Some(text));
        assert_eq!([judge(&blocked[..3]), judge(&blocked)], [None, None]);
        assert_eq!(judge(&[(4, 4, 0), (4, 4, 0), (4, 4, 0), (4, 4, 0), (5, 4, 0)]), None);
        assert_eq!(judge(&[(50, 1, 0), (60, 2, 0), (70, 3, 0), (80, 4, 0)]), None);
    }

    #[test]
    fn an_output_that_keeps_losing_lines_counts_too() {
        let text = "an output of the log is too slow or fails: 7 lines were dropped in 3 s";
        assert_eq!(judge(&[(1, 1, 1), (3, 3, 3), (7, 7, 7)]).as_deref(), Some(text));
        assert_eq!(judge(&[(9, 9, 7); 3]), None);
    }
}
