//! The time that a request may take to arrive, in any protocol.

use std::cell::Cell;
use std::pin::Pin;
use std::task::Poll;
use std::time::{Duration, Instant};

use api::Code;

use crate::limits::Limit;
use crate::limits::intake::Intake;
use crate::limits::memory;
use crate::status::Status;

/// A unary request must arrive within this time, or it fails with `DeadlineExceeded`. Unfinished
/// requests take memory, and a client that has lost interest would never end them. A request of the
/// default size limit needs 25 KB/s.
pub const REQUEST_ARRIVAL_MAX: Duration = Duration::from_secs(60);

/// A client has at least this time to send a unary request, even if others need the memory that it
/// holds.
pub const ARRIVAL_MIN: Duration = Duration::from_secs(5);

/// How long the rest of a rejected request is read and dropped.
pub(crate) const REFUSED_READ: Duration = Duration::from_secs(10);

/// Waits for `reading` for at most `arrival_max`, and for less while clients hold much memory.
pub(crate) async fn in_time<T>(
    intake: &Intake,
    mut reading: Pin<&mut impl Future<Output = Result<T, Status>>>,
    arrival_max: Duration,
) -> Result<T, Status> {
    // Most requests have arrived already and need no timer.
    let poll_once = std::future::poll_fn(|cx| Poll::Ready(reading.as_mut().poll(cx)));
    if let Poll::Ready(result) = poll_once.await {
        return result;
    }
    // Boxed, so that the futures of other calls stay small.
    Box::pin(memory::WAS_PAUSED.scope(Cell::new(false), with_timer(intake, reading, arrival_max)))
        .await
}

async fn with_timer<T>(
    intake: &Intake,
    mut reading: Pin<&mut impl Future<Output = Result<T, Status>>>,
    arrival_max: Duration,
) -> Result<T, Status> {
    let began = Instant::now();
    let interval = arrival_max.min(ARRIVAL_MIN);
    loop {
        if let Ok(result) = tokio::time::timeout(interval, reading.as_mut()).await {
            return result;
        }
        if began.elapsed() >= arrival_max {
            intake.limits.count(Limit::ArrivalTime);
            let text = format!("quorate: the request did not arrive within {arrival_max:?}");
            return Err(Status::new(Code::DeadlineExceeded, text));
        }
        if !memory::WAS_PAUSED.with(Cell::take)
            && let Some(status) = intake.memory.end_slow_request()
        {
            return Err(status);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_unary_request_must_arrive_in_time() {
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        let reading = std::pin::pin!(std::future::pending::<Result<(), Status>>());
        let result =
            runtime.block_on(in_time(&Intake::for_test(), reading, Duration::from_millis(20)));
        let text = "quorate: the request did not arrive within 20ms";
        assert_eq!(result, Err(Status::new(Code::DeadlineExceeded, text)));
    }
}
