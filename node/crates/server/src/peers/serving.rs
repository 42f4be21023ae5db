//! Asks the other voters for a linearizable read, to find out whether clients would do better there.

use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::{join_all, join3};
use health::PEER_CHECK_TIME_MAX;
use rafthttp::Question;
use raftpb::MemberId;

use crate::peers::{Peers, with_deadlines};

/// A member moves its watches within this time after it has stopped applying entries.
const WATCH_MOVE_TIME_MAX: Duration = Duration::from_secs(4);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Answer {
    Silent,
    Down,
    /// It answers, but serves no read or is not fit for more clients.
    NoBetter,
    Serving,
    /// It also accepts the calls of this member's clients.
    Relaying,
}

impl Peers {
    /// Checks all other voters at the same time. `relay` is the peer that executes this member's
    /// calls now, and `audit_rules` are those of this member.
    pub(crate) async fn check_serving(
        &self,
        leader: MemberId,
        relay: Option<MemberId>,
        audit_rules: Option<u64>,
    ) -> health::Peers {
        let cluster = self.state.get().cluster.get();
        let others: Vec<MemberId> =
            cluster.voters().map(|voter| voter.id).filter(|id| *id != self.id).collect();
        let answers = join_all(others.iter().map(|id| self.check_voter(*id, audit_rules))).await;
        let count = |wanted: Answer| answers.iter().filter(|answer| **answer == wanted).count();
        let at_least = |least: Answer| {
            let answers = others.iter().zip(&answers);
            answers.filter(move |(_, answer)| **answer >= least).map(|(id, _)| *id)
        };
        health::Peers {
            voters: cluster.voters().count(),
            serving: at_least(Answer::Serving).count(),
            silent: count(Answer::Silent),
            down: count(Answer::Down),
            leader_serves: at_least(Answer::Serving).any(|id| id == leader),
            // A change opens all tunnels again, and the leader answers one round trip earlier.
            relay: at_least(Answer::Relaying)
                .max_by_key(|id| (Some(*id) == relay, *id == leader))
                .map(|id| id.0),
            is_relay_down: others
                .iter()
                .zip(&answers)
                .any(|(id, answer)| Some(*id) == relay && *answer == Answer::Down),
        }
    }

    /// Waits for the voters that have just fallen behind, at most for `limit`. Such a member is about
    /// to move its watches to this one, and a compaction must not remove their next revisions before.
    pub async fn wait_for_lagging_voters(&self, limit: Duration) {
        let deadline = Instant::now() + limit.min(WATCH_MOVE_TIME_MAX);
        let cluster = self.state.get().cluster.get();
        // A member that is not connected has been silent for longer than it needs.
        let voters = cluster.voters().filter(|voter| {
            self.handle.runs_quorate(voter.id) && self.active_since(voter.id).is_some()
        });
        let empty = || Bytes::from_static(b"{}");
        let waits = voters.map(|voter| self.ask(voter.id, Question::CaughtUp, empty(), deadline));
        join_all(waits).await;
    }

    async fn check_voter(&self, id: MemberId, audit_rules: Option<u64>) -> Answer {
        let now = Instant::now();
        let mut best = Answer::Silent;
        for (url, deadline) in with_deadlines(&self.urls(id), now, now + PEER_CHECK_TIME_MAX) {
            let peer_client = self.peer_client(deadline);
            let urls = [url];
            // A member answers the second request without a read.
            let answers =
                join3(peer_client.check_serving(&urls[0]), peer_client.version(&urls), async {
                    self.runs_quorate(id)
                        && self.accepts_relay(&urls[0], audit_rules, deadline).await
                });
            best = best.max(match answers.await {
                (Ok(()), _, true) => return Answer::Relaying,
                (Ok(()), _, false) => return Answer::Serving,
                (Err(_), Err(error), _) if error.is_silence() => Answer::Silent,
                (Err(_), Err(_), _) => Answer::Down,
                (Err(_), Ok(_), _) => Answer::NoBetter,
            });
        }
        best
    }
}
