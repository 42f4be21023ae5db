//! Why an endpoint does not answer. Its member cannot report that, so the command collects evidence.
//!
//! ```text
//!   the connection is refused ──────────────────────────────────────────────▶ Down
//!   no answer ┬ no TCP connection ──────────────────────────────────────────▶ Unreachable
//!             └ the kernel accepts ┬ metrics, or messages to peers, arrive ─▶ Unresponsive
//!                                  └ nothing arrives ───────────────────────▶ Frozen
//! ```

use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;

use connect::{Cause, Target};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use crate::glimpse::{RECEIVED_BYTES, by_peer};
use crate::observed::Answer;

/// Why an endpoint does not answer, in the order of the evidence for a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Silence {
    Unreachable,
    Down,
    Frozen,
    Unresponsive,
}

impl Silence {
    /// `None` if the error has another cause, such as TLS or auth.
    pub(crate) fn of(cause: Cause, is_accepted: bool, has_metrics: bool) -> Option<Silence> {
        match cause {
            Cause::Refused => Some(Silence::Down),
            Cause::Timeout if has_metrics => Some(Silence::Unresponsive),
            Cause::Timeout if is_accepted => Some(Silence::Frozen),
            Cause::Timeout => Some(Silence::Unreachable),
            _ => None,
        }
    }

    /// The name of the cause, which is part of the interface.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Silence::Down => "Down",
            Silence::Unreachable => "Unreachable",
            Silence::Unresponsive => "Unresponsive",
            Silence::Frozen => "Frozen",
        }
    }

    /// The evidence for it.
    pub(crate) fn text(self) -> &'static str {
        match self {
            Silence::Down => "no process listens there",
            Silence::Unreachable => "its machine accepts no connection",
            Silence::Unresponsive => "its process runs, but does not serve new clients in time",
            Silence::Frozen => "its machine accepts connections, but the process seems frozen",
        }
    }

    pub(crate) fn next_step(self) -> &'static str {
        match self {
            Silence::Down => {
                "read the end of its log, which has the reason of an exit, and start it; if it runs, check the port"
            }
            Silence::Unreachable => {
                "check whether its machine runs, and the network and the firewall from this machine to it"
            }
            Silence::Unresponsive => {
                "check whether it has used up its file descriptors, and its CPU limit and load; its log names each"
            }
            Silence::Frozen => {
                "continue or kill the process, which cannot send its clients away; check for a paused container, a debugger or swapping, and any proxy in front of it"
            }
        }
    }
}

/// Runs a query, and returns also whether the endpoint has accepted a TCP connection. That is tried only
/// if the query is late, and delays nothing.
pub(crate) async fn with_probe<T>(
    endpoint: &str,
    late_after: Duration,
    query: impl Future<Output = T>,
) -> (T, bool) {
    let probe = async {
        tokio::time::sleep(late_after).await;
        TcpStream::connect(endpoint.trim_start_matches("https://")).await.is_ok()
    };
    let mut query = pin!(query);
    tokio::select! {
        biased;
        is_accepted = probe => (query.await, is_accepted),
        result = &mut query => (result, false),
    }
}

/// The members from which one of these endpoints has received raft messages since its answer.
pub(crate) async fn senders(
    answers: Vec<(String, Answer)>,
    target: &Target,
    timeout: Duration,
) -> BTreeSet<u64> {
    let mut reads = JoinSet::new();
    for (endpoint, answer) in answers {
        let security = target.security.clone();
        reads.spawn(async move {
            let page = tokio::time::timeout(timeout, client::metrics(&endpoint, &security)).await;
            let page = page.ok()?.ok().filter(|page| answer.is_source_of(&page.body))?;
            let mut now = by_peer(&page.body, RECEIVED_BYTES);
            now.retain(|id, bytes| answer.received_bytes.get(id).is_some_and(|old| *bytes > *old));
            Some(now.into_keys())
        });
    }
    let mut senders = BTreeSet::new();
    while let Some(read) = reads.join_next().await {
        senders.extend(read.ok().flatten().into_iter().flatten());
    }
    senders
}
