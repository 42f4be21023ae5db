//! A limit for log lines that a peer or a client can cause: a caller in a loop must not make the
//! log unreadable.

use std::time::{Duration, Instant};

/// Lines in one [`LOG_WINDOW`]; the others are counted.
const LOG_LINES_MAX: u32 = 10;

const LOG_WINDOW: Duration = Duration::from_secs(10);

#[derive(Default)]
pub struct LogWindow {
    began: Option<Instant>,
    lines: u32,
    suppressed: u64,
}

impl LogWindow {
    /// Returns the number of lines that were omitted since the last one, or `None` if this line
    /// must be omitted, too.
    pub fn line(&mut self, now: Instant) -> Option<u64> {
        if self.began.is_none_or(|began| now.duration_since(began) > LOG_WINDOW) {
            self.began = Some(now);
            self.lines = 0;
        }
        if self.lines >= LOG_LINES_MAX {
            self.suppressed += 1;
            return None;
        }
        self.lines += 1;
        Some(std::mem::take(&mut self.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_number_of_log_lines_is_limited() {
        let mut log = LogWindow::default();
        let start = Instant::now();
        let written = (0..1000).filter(|_| log.line(start).is_some()).count();
        assert_eq!(written, LOG_LINES_MAX as usize);
        let later = start + LOG_WINDOW + Duration::from_millis(1);
        assert_eq!(log.line(later), Some(1000 - u64::from(LOG_LINES_MAX)));
        assert_eq!(log.line(later), Some(0));
    }
}
