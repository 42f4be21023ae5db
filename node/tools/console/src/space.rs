//! The usage for the page: that of the members, or for etcd the space from a scan of the console.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Result;
use connect::Session;
use parking_lot::Mutex;
use serde_json::Value;
use usage::{Space, WINDOW_SECONDS_MAX};

/// A scan sends all values over the network. The next one waits this many times its duration.
const PAUSE_FACTOR: u32 = 100;
const PAUSE_MIN: Duration = Duration::from_secs(60);

/// The scans of a store that reports no usage.
#[derive(Default)]
pub(crate) struct Scanned {
    last: Option<(Result<Space, String>, Instant)>,
    next: Option<Instant>,
    /// Of the running scan.
    percent: Option<u32>,
}

/// The load is that of the last `window_seconds`; zero selects the longest period that members keep.
pub(crate) async fn usage(
    session: &Session,
    scanned: &Arc<Mutex<Scanned>>,
    window_seconds: i64,
) -> Result<Value> {
    let window = u32::try_from(window_seconds).ok();
    let window = window.filter(|seconds| (1..WINDOW_SECONDS_MAX).contains(seconds));
    let mut observed = top::observe(session, window.unwrap_or(WINDOW_SECONDS_MAX)).await?;
    let mut scan_error = None;
    if observed.report.load.is_none() {
        let mut state = scanned.lock();
        if state.percent.is_none() && state.next.is_none_or(|next| next <= Instant::now()) {
            state.percent = Some(0);
            tokio::spawn(scan(session.clone(), scanned.clone()));
        }
        observed.report.scan_percent = state.percent;
        match state.last.clone() {
            Some((Ok(mut space), began)) => {
                space.age_seconds = began.elapsed().as_secs();
                observed.report.space = Some(space);
            }
            Some((Err(error), _)) => scan_error = Some(error),
            None => {}
        }
    }
    let mut value = observed.to_json();
    // The page shows each distinct error once.
    let missing = connect::summarize(&observed.missing).into_iter();
    value["missing"] = missing.chain(scan_error).collect();
    Ok(value)
}

async fn scan(session: Session, scanned: Arc<Mutex<Scanned>>) {
    let began = Instant::now();
    let mut progress = |percent| scanned.lock().percent = Some(percent);
    let space = top::scan_ranges(&session, &mut progress).await;
    *scanned.lock() = Scanned {
        last: Some((space.map_err(|error| format!("{error:#}")), began)),
        next: Some(Instant::now() + PAUSE_MIN.max(began.elapsed() * PAUSE_FACTOR)),
        percent: None,
    };
}
