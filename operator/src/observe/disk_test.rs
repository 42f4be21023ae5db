//! Lets the members test their disks before an action: an idle member does not notice that its disk
//! hangs, and the planner would count on it while it stops another one.

use crate::cluster::responses::{MemberResponses, member_id};
use crate::member_client::Members;

/// Replaces the errors in the responses by those after a test. A member that does not respond any
/// more has served no read. Without a quorum the planner relies on no member, so nothing is tested.
pub(super) async fn test_disks(members: &Members, responses: &mut MemberResponses) {
    if responses.member_list.is_none() {
        return;
    }
    let urls = &responses.urls;
    let serving = responses.by_member.iter_mut();
    let tests = serving
        .filter(|(_, response)| response.served)
        .filter_map(|(name, response)| Some((urls.get(name)?, response)))
        .map(|(url, response)| async move {
            match members.test_disks(url).await {
                Ok(status) => {
                    // A load balancer may lead to another member now.
                    let id = status.header.as_ref().map(|header| header.member_id);
                    if id == Some(member_id(response)) {
                        response.status.errors = status.errors;
                    }
                }
                Err(error) => {
                    tracing::debug!(url, %error, "the member did not test its disks");
                    response.served = false;
                }
            }
        });
    futures::future::join_all(tests).await;
}

#[cfg(test)]
mod tests {
    use planner::Probe;
    use prost::Message as _;

    use super::*;
    use crate::fixtures::{Fixture, grpc_server};

    #[tokio::test]
    async fn a_member_that_serves_reads_is_unhealthy_if_the_test_of_its_disks_fails() {
        const ERROR: &str = "a write of the log has not returned for 2 s";
        for (error, is_healthy) in [(ERROR, false), ("memberID:8 alarm:NOSPACE", true)] {
            let mut fixture = Fixture::settled();
            let mut responses = fixture.responses();
            let mut status = responses.by_member["a-0"].status.clone();
            status.errors.push(error.to_owned());
            let url = grpc_server(Ok(status.encode_to_vec())).await;
            responses.urls.insert("a-0".to_owned(), url);
            test_disks(&Members::default(), &mut responses).await;
            let current = fixture.plan(responses, 1000);
            let Probe::Answered(answer) = &current.observed.members[0].probe else {
                panic!("the member has answered");
            };
            assert_eq!(answer.good_since_ms.is_some(), is_healthy, "{error}");
            assert_eq!(answer.errors.is_empty(), is_healthy, "{error}");
        }
    }
}
