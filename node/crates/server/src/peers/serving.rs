//! Asks the other voters for a linearizable read, to find out whether clients would do better there.

use std::time::Instant;

use futures::future::{join, join_all};
use health::PEER_CHECK_TIME_MAX;
use raftpb::MemberId;

use crate::peers::{Peers, with_deadlines};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Answer {
    Silent,
    Down,
    /// It answers, but serves no read or is not fit for more clients.
    NoBetter,
    Serving,
}

impl Peers {
    /// Checks all other voters at the same time.
    pub(crate) async fn check_serving(&self, leader: MemberId) -> health::Peers {
        let cluster = self.state.get().cluster.get();
        let others: Vec<MemberId> =
            cluster.voters().map(|voter| voter.id).filter(|id| *id != self.id).collect();
        let answers = join_all(others.iter().map(|id| self.check_voter(*id))).await;
        let count = |wanted: Answer| answers.iter().filter(|answer| **answer == wanted).count();
        health::Peers {
            voters: cluster.voters().count(),
            serving: count(Answer::Serving),
            silent: count(Answer::Silent),
            down: count(Answer::Down),
            leader_serves: others
                .iter()
                .zip(&answers)
                .any(|(id, answer)| *id == leader && *answer == Answer::Serving),
        }
    }

    async fn check_voter(&self, id: MemberId) -> Answer {
        let now = Instant::now();
        let mut best = Answer::Silent;
        for (url, deadline) in with_deadlines(&self.urls(id), now, now + PEER_CHECK_TIME_MAX) {
            let peer_client = self.peer_client(deadline);
            let urls = [url];
            // A member answers the second request without a read.
            let answers = join(peer_client.check_serving(&urls[0]), peer_client.version(&urls));
            best = best.max(match answers.await {
                (Ok(()), _) => return Answer::Serving,
                (Err(_), Err(error)) if error.is_silence() => Answer::Silent,
                (Err(_), Err(_)) => Answer::Down,
                (Err(_), Ok(_)) => Answer::NoBetter,
            });
        }
        best
    }
}
