//! Polls the members' `Status` and summarizes it in one line.

use std::fmt;
use std::time::Duration;

use api::etcdserverpb::{StatusRequest, StatusResponse};
use client::{Connection, Error, Security};

/// A member that takes longer is shown as not answering.
const STATUS_TIMEOUT: Duration = Duration::from_millis(700);

/// etcd's counter of the requests that a member has finished.
const REQUESTS_HANDLED: &str = "grpc_server_handled_total{";
/// The label of this module's own requests, which are not counted as client requests.
const STATUS_METHOD: &str = "grpc_method=\"Status\"";

/// Polls one member over one connection, which is opened again after an error.
#[derive(Debug)]
pub(crate) struct Probe {
    endpoint: String,
    connection: Option<Connection>,
}

/// The state of one member.
#[derive(Debug, Clone)]
pub(crate) struct Answer {
    /// `None` if auth is enabled: the status then needs a user.
    status: Option<StatusResponse>,
    /// Requests finished since the member started; `None` if it does not count them.
    handled: Option<u64>,
}

impl Probe {
    pub(crate) fn new(endpoint: &str) -> Self {
        Self { endpoint: endpoint.to_owned(), connection: None }
    }

    /// `None` if the member does not answer within [`STATUS_TIMEOUT`].
    pub(crate) async fn poll(&mut self) -> Option<Answer> {
        let answer = tokio::time::timeout(STATUS_TIMEOUT, async {
            let status = match self.status().await {
                Err(error) if connect::Cause::of(&error).is_denial() => None,
                status => Some(status?),
            };
            let metrics = client::metrics(&self.endpoint, &Security::default()).await;
            let handled = metrics.ok().and_then(|page| handled(&page.body));
            Ok::<_, Error>(Answer { status, handled })
        });
        match answer.await {
            Ok(Ok(answer)) => Some(answer),
            Ok(Err(_)) | Err(_) => {
                self.connection = None;
                None
            }
        }
    }

    async fn status(&mut self) -> Result<StatusResponse, Error> {
        let connection = match &mut self.connection {
            Some(connection) => connection,
            none => none.insert(Connection::open(&self.endpoint).await?),
        };
        connection.unary("/etcdserverpb.Maintenance/Status", &StatusRequest::default()).await
    }
}

/// The number of finished requests, from the text of `/metrics`.
fn handled(metrics: &str) -> Option<u64> {
    let mut sum = None;
    for line in metrics.lines().filter(|line| line.starts_with(REQUESTS_HANDLED)) {
        let value: f64 = line.rsplit(' ').next()?.parse().ok()?;
        let sum = sum.get_or_insert(0);
        if !line.contains(STATUS_METHOD) {
            // Prometheus writes counters as floats; this one is a whole number.
            *sum += value as u64;
        }
    }
    sum
}

/// Leader, term, revision, lag, database size and throughput of a cluster at one moment.
#[derive(Debug, Default)]
pub(crate) struct Summary {
    leader: Option<String>,
    term: u64,
    revision: i64,
    applied: u64,
    lag: u64,
    db_bytes: i64,
    needs_user: bool,
    down: Vec<String>,
    handled: Option<u64>,
    speed: Option<Speed>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Speed {
    /// Client requests per second, of all methods.
    Requests(u64),
    /// Applied log entries per second, for members that do not count requests.
    Entries(u64),
}

impl Summary {
    /// Summarizes the responses of named members; `before` is the previous summary and its age.
    pub(crate) fn of(
        responses: &[(String, Option<Answer>)],
        before: Option<(&Self, Duration)>,
    ) -> Self {
        let mut summary = Self::default();
        let answered =
            || responses.iter().filter_map(|(name, answer)| Some((name, answer.as_ref()?)));
        let mut applied_least = u64::MAX;
        let mut index_most = 0;
        for (name, Answer { status, handled }) in answered() {
            if let Some(handled) = handled {
                *summary.handled.get_or_insert(0) += handled;
            }
            let Some(status) = status else {
                summary.needs_user = true;
                continue;
            };
            let header = status.header.unwrap_or_default();
            if status.raft_term >= summary.term {
                summary.term = status.raft_term;
                if status.leader != 0 && status.leader == header.member_id {
                    summary.leader = Some(name.clone());
                }
            }
            summary.revision = summary.revision.max(header.revision);
            summary.db_bytes = summary.db_bytes.max(status.db_size);
            summary.applied = summary.applied.max(status.raft_applied_index);
            index_most = index_most.max(status.raft_index);
            applied_least = applied_least.min(status.raft_applied_index);
        }
        summary.lag = index_most.saturating_sub(applied_least);
        summary.down = responses
            .iter()
            .filter(|(_, answer)| answer.is_none())
            .map(|(name, _)| name.clone())
            .collect();
        summary.speed = before.and_then(|(before, ago)| summary.speed_since(before, ago));
        summary
    }

    /// The name of the leader of the highest term that any member reports.
    pub(crate) fn leader(&self) -> Option<&str> {
        self.leader.as_deref()
    }

    fn speed_since(&self, before: &Self, ago: Duration) -> Option<Speed> {
        let per_second = |now: u64, then: u64| {
            // A restarted member counts from zero: no figure rather than a wrong one.
            let done = now.checked_sub(then)?;
            Some((done as f64 / ago.as_secs_f64().max(0.001)).round() as u64)
        };
        match (self.handled, before.handled) {
            (Some(now), Some(then)) => per_second(now, then).map(Speed::Requests),
            _ if before.applied == 0 => None,
            _ => per_second(self.applied, before.applied).map(Speed::Entries),
        }
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.needs_user {
            f.write_str("auth is enabled; `quorate explain --user=NAME` shows the status")?;
        } else {
            write!(
                f,
                "leader {}  term {}  revision {}  lag {}  db {}",
                self.leader().unwrap_or("none"),
                self.term,
                self.revision,
                self.lag,
                readable::size(self.db_bytes.try_into().unwrap_or(0)),
            )?;
        }
        match self.speed {
            Some(Speed::Requests(speed)) => write!(f, "  {speed} requests/s")?,
            Some(Speed::Entries(speed)) => write!(f, "  {speed} entries/s")?,
            None => {}
        }
        if !self.down.is_empty() {
            write!(f, "  not answering: {}", self.down.join(" "))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::etcdserverpb::ResponseHeader;

    fn answer(member: u64, leader: u64, term: u64, index: u64, applied: u64) -> Answer {
        Answer {
            status: Some(StatusResponse {
                header: Some(ResponseHeader {
                    member_id: member,
                    revision: 7,
                    ..Default::default()
                }),
                leader,
                raft_term: term,
                raft_index: index,
                raft_applied_index: applied,
                db_size: 20_000_000,
                ..Default::default()
            }),
            handled: Some(100 * member),
        }
    }

    #[test]
    fn the_summary_shows_the_leader_of_the_highest_term_and_the_largest_lag() {
        let before = Summary { handled: Some(100), ..Summary::default() };
        let responses = [
            ("m1".to_owned(), Some(answer(1, 1, 2, 50, 50))),
            ("m2".to_owned(), Some(answer(2, 2, 3, 60, 40))),
            ("m3".to_owned(), None),
        ];
        let summary = Summary::of(&responses, Some((&before, Duration::from_secs(2))));
        assert_eq!(
            summary.to_string(),
            "leader m2  term 3  revision 7  lag 20  db 20 MB  100 requests/s  not answering: m3"
        );
    }

    #[test]
    fn a_member_that_needs_a_user_is_not_shown_as_down() {
        let denied = Answer { status: None, handled: None };
        let responses = [("m1".to_owned(), Some(denied)), ("m2".to_owned(), None)];
        assert_eq!(
            Summary::of(&responses, None).to_string(),
            "auth is enabled; `quorate explain --user=NAME` shows the status  not answering: m2"
        );
    }

    #[test]
    fn no_speed_is_shown_after_a_counter_was_reset() {
        let before = Summary { handled: Some(1000), ..Summary::default() };
        let responses = [("m1".to_owned(), Some(answer(1, 1, 2, 50, 50)))];
        let summary = Summary::of(&responses, Some((&before, Duration::from_secs(1))));
        assert_eq!(summary.speed, None);
    }

    #[test]
    fn status_requests_are_not_counted() {
        let metrics = "x 1\n\
            grpc_server_handled_total{grpc_code=\"OK\",grpc_method=\"Put\"} 1.5e+06\n\
            grpc_server_handled_total{grpc_code=\"OK\",grpc_method=\"Range\"} 3\n\
            grpc_server_handled_total{grpc_code=\"OK\",grpc_method=\"Status\"} 99\n";
        assert_eq!(handled(metrics), Some(1_500_003));
        assert_eq!(handled("x 1\n"), None);
    }
}
