//! Repeats a step of a lock or an election while the cluster has no raft leader, or is overloaded.

use std::time::{Duration, Instant};

use api::Code;
use marks::mark;

use crate::call::context::Context;
use crate::status::Status;

/// The pause before the next attempt. A step can fail at once, for example during a transfer of the
/// leadership.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Runs `step` until it succeeds or fails for a lasting reason. No attempt begins after `deadline`. A
/// step that has timed out may still take effect, so it must be safe to repeat.
pub(crate) async fn retry<T, F: Future<Output = Result<T, Status>>>(
    context: &Context,
    deadline: Option<Instant>,
    step: impl Fn() -> F,
) -> Result<T, Status> {
    loop {
        let status = match step().await {
            Err(status) if is_transient(&status) => status,
            result => return result,
        };
        mark!("step of a lock is retried");
        tokio::time::sleep(RETRY_PAUSE).await;
        let has_leader = match deadline {
            Some(deadline) => {
                Instant::now() < deadline && context.member.wait_leader(deadline).await.is_ok()
            }
            None => {
                let mut leadership = context.member.progress.leadership();
                let found = leadership.wait_for(|soft| soft.leader.is_some());
                found.await.is_ok()
            }
        };
        if !has_leader {
            return Err(status);
        }
    }
}

fn is_transient(status: &Status) -> bool {
    match status.code {
        Code::Unavailable => status.message != api::Error::Stopped.text(),
        _ => status.message == api::Error::TooManyRequests.text(),
    }
}
