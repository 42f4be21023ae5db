//! The second round of queries: can the members that have answered store entries?
//!
//! An idle member does not use its disk, so a Quorate member is asked to test it. A member of any
//! program that is behind the others is asked again until it has applied an entry.

use std::time::Duration;

use api::etcdserverpb as pb;
use client::Connection;
use connect::Target;
use quorum::{DISK_TEST_TIME_MAX, Finding, LOG_STALL_MIN, TEST_DISKS_METADATA};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::observed::{Answer, PolledEndpoint, Program};

const STATUS: &str = "/etcdserverpb.Maintenance/Status";

/// The pause between two queries of a member that is behind.
const PAUSE: Duration = Duration::from_millis(100);

/// Sets the errors, the verdict and the state of the log in the answers. A member that stops answering keeps its
/// first answer.
pub(crate) async fn test_all(polled: &mut [PolledEndpoint], target: &Target) {
    let has_waited = polled.iter().any(|member| member.answer.is_err());
    let mut tests = JoinSet::new();
    for (index, member) in polled.iter().enumerate() {
        let Ok(mut answer) = member.answer.clone() else {
            continue;
        };
        let committed = committed(polled, answer.cluster);
        if answer.program == Program::Etcd && answer.applied >= committed {
            continue;
        }
        let endpoint = member.endpoint.clone();
        let target = target.clone();
        tests.spawn(timeout(DISK_TEST_TIME_MAX, async move {
            let link = target.open(&endpoint).await.ok()?;
            let mut connection = link.without_login().ok()?;
            let errors = answer.errors.clone();
            test(connection.clone(), &mut answer, committed).await?;
            let is_outdated = has_waited || answer.errors != errors;
            if is_outdated
                && answer.health.is_some()
                && let Ok(report) = connection.unary(health::METHOD, &health::Request {}).await
            {
                answer.health = Some(crate::verdict::sanitize(report));
            }
            Some((index, answer))
        }));
    }
    while let Some(tested) = tests.join_next().await {
        if let Ok(Ok(Some((index, answer)))) = tested {
            polled[index].answer = Ok(answer);
        }
    }
}

/// The errors of a `Status` response that are about the member itself.
pub(crate) fn own_errors(status: &pb::StatusResponse) -> Vec<Finding> {
    Finding::parse_all(&status.errors).into_iter().filter(Finding::is_fault).collect()
}

/// The highest commit index that a member of a cluster has reported.
fn committed(polled: &[PolledEndpoint], cluster: u64) -> u64 {
    polled
        .iter()
        .filter_map(|member| member.answer.as_ref().ok())
        .filter(|answer| answer.cluster == cluster)
        .map(|answer| answer.committed)
        .max()
        .unwrap_or_default()
}

async fn test(mut connection: Connection, answer: &mut Answer, committed: u64) -> Option<()> {
    let deadline = Instant::now() + LOG_STALL_MIN;
    let mut testing = connection.clone();
    testing.set_header(TEST_DISKS_METADATA, "true".try_into().ok()?);
    let request = pb::StatusRequest::default();
    let mut status: pb::StatusResponse = testing.unary(STATUS, &request).await.ok()?;
    loop {
        // Behind a load balancer, this connection can reach another member.
        if status.header.as_ref()?.member_id != answer.member {
            return None;
        }
        answer.errors = own_errors(&status);
        let applied = status.raft_applied_index;
        let advances = applied > answer.applied || applied >= committed;
        // A member without a leader receives no entries, which is reported as such.
        if advances || status.leader == 0 || !answer.errors.is_empty() {
            return Some(());
        }
        if Instant::now() >= deadline {
            answer.log_is_stalled = true;
            return Some(());
        }
        sleep(PAUSE).await;
        status = connection.unary(STATUS, &request).await.ok()?;
    }
}
