//! Asks a member what fills its database.

use usage::{Report, Request};

use super::{ASK, Error, Members};

/// A report has up to a thousand prefixes.
const REPORT_BYTES_MAX: u64 = 1 << 20;

/// A small database is scanned within this time; the scan of a large one serves a later reconcile.
const SCAN_WAIT_MS: u32 = 500;

impl Members {
    /// The three largest prefixes as a phrase; `None` if the member has not returned any.
    pub(crate) async fn largest_prefixes(&self, url: &str) -> Option<String> {
        let report = self.logged_in(url, || self.space(url)).await.ok()?;
        report.space?.largest_prefixes()
    }

    async fn space(&self, url: &str) -> Result<Report, Error> {
        let request = Request { window_seconds: 0, wants_space: true, wait_ms: SCAN_WAIT_MS };
        self.call(url, "usage", ASK).with_bytes_max(REPORT_BYTES_MAX).send(request).await
    }
}
