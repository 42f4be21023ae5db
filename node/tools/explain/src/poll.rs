//! Queries all endpoints concurrently, each with its own deadline, with requests that need no
//! quorum.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api::etcdserverpb as pb;
use client::Error;
use connect::{Cause, Failure, Target, within};
use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared, join_all};
use tokio::task::JoinSet;

use crate::glimpse::{ACTIVE_PEERS, Glimpse, RECEIVED_BYTES, by_peer, gauge, series};
use crate::observed::{Alarm, Answer, Listed, PolledEndpoint, Program};
use crate::silence::{self, Silence};

/// The limits for the prefixes in an answer, which may come from any server.
const STAGES_MAX: usize = 40;
const PREFIX_CHARS_MAX: usize = 160;

/// Limit for endpoints from member lists, which are data from the network.
const ENDPOINTS_MAX: usize = 200;

/// Only Quorate has metrics with this prefix, and only etcd has the Go metric below.
const QUORATE_METRIC: &str = "\nquorate_";
const ETCD_METRIC: &str = "\ngo_goroutines ";

/// An endpoint that has returned no status.
#[derive(Clone, Debug)]
pub struct Unanswered {
    pub failure: Failure,
    /// From its metrics, which need no user.
    pub(crate) glimpse: Option<Glimpse>,
    pub(crate) silence: Option<Silence>,
    /// The request for its metrics, if that is still open.
    pub(crate) late_metrics: Option<MetricsRequest>,
}

type MetricsRequest = Shared<BoxFuture<'static, Option<String>>>;

/// Queries the given endpoints, then the client URLs of listed members that have not answered yet.
/// `unanswered` receives the details of the errors.
pub(crate) async fn all(
    given: &[String],
    target: &Target,
    timeout: Duration,
    unanswered: &mut Vec<Unanswered>,
) -> Vec<PolledEndpoint> {
    let normal = |url: &String| target.security.endpoint(url);
    let mut endpoints: Vec<String> = given.to_vec();
    let mut known = BTreeSet::new();
    endpoints.retain(|endpoint| known.insert(endpoint.clone()));
    let mut polled = round(&endpoints, target, timeout, unanswered).await;
    let answered: BTreeSet<u64> = answers(&polled).map(|answer| answer.member).collect();
    let mut named: Vec<String> = answers(&polled)
        .flat_map(|answer| &answer.members)
        .filter(|member| !answered.contains(&member.id))
        .flat_map(|member| &member.client_urls)
        .map(normal)
        .filter(|endpoint| known.insert(endpoint.clone()))
        .collect();
    named.truncate(ENDPOINTS_MAX);
    polled.extend(round(&named, target, timeout, unanswered).await);
    let listed: Vec<u64> = answers(&polled)
        .filter(|answer| !answer.members.is_empty())
        .map(|answer| answer.cluster)
        .collect();
    for endpoint in &mut polled {
        if matches!(&endpoint.answer, Ok(answer) if !listed.contains(&answer.cluster)) {
            let text = "it is a learner or is still joining, and returns no member list; add the endpoint of a voter";
            endpoint.answer = Err(text.to_owned());
        }
    }
    let witnesses = polled.clone();
    tokio::join!(
        crate::storage::test_all(&mut polled, target),
        check_frozen(unanswered, &witnesses, target, timeout)
    );
    polled
}

/// A member whose raft messages have arrived while the command waited for it is not frozen.
async fn check_frozen(
    unanswered: &mut [Unanswered],
    polled: &[PolledEndpoint],
    target: &Target,
    timeout: Duration,
) {
    let is_frozen = |error: &Unanswered| error.silence == Some(Silence::Frozen);
    if !unanswered.iter().any(is_frozen) {
        return;
    }
    let witness =
        |polled: &PolledEndpoint| Some((polled.endpoint.clone(), polled.answer.clone().ok()?));
    let senders =
        silence::senders(polled.iter().filter_map(witness).collect(), target, timeout).await;
    let running: BTreeSet<String> = answers(polled)
        .flat_map(|answer| &answer.members)
        .filter(|member| senders.contains(&member.id))
        .flat_map(|member| &member.client_urls)
        .map(|url| target.security.endpoint(url))
        .collect();
    for error in unanswered {
        if is_frozen(error) && running.contains(&error.failure.endpoint) {
            error.silence = Some(Silence::Unresponsive);
        }
    }
}

/// A member that lacks CPU time names that in its metrics, but needs longer for them. A single report
/// can wait, since the process is known to run. A new request would queue behind the first.
pub(crate) async fn wait_for_glimpses(unanswered: &mut [Unanswered], time: Duration) {
    let wait = async |error: &mut Unanswered| {
        if error.silence == Some(Silence::Unresponsive)
            && let Some(request) = error.late_metrics.take()
            && let Ok(Some(page)) = tokio::time::timeout(time, request).await
        {
            error.glimpse = Glimpse::of(&page);
        }
    };
    join_all(unanswered.iter_mut().map(wait)).await;
}

fn answers(polled: &[PolledEndpoint]) -> impl Iterator<Item = &Answer> {
    polled.iter().filter_map(|polled| polled.answer.as_ref().ok())
}

async fn round(
    endpoints: &[String],
    target: &Target,
    timeout: Duration,
    unanswered: &mut Vec<Unanswered>,
) -> Vec<PolledEndpoint> {
    let mut polls = JoinSet::new();
    for (index, endpoint) in endpoints.iter().cloned().enumerate() {
        let target = target.clone();
        polls.spawn(async move {
            let answer = poll(&endpoint, &target, timeout).await;
            (index, endpoint, answer)
        });
    }
    let mut results = Vec::new();
    while let Some(result) = polls.join_next().await {
        results.extend(result.ok());
    }
    results.sort_by_key(|(index, ..)| *index);
    let mut polled = Vec::new();
    for (_, endpoint, answer) in results {
        unanswered.extend(answer.as_ref().err().cloned());
        let answer = answer.map_err(|error| error.failure.reason());
        polled.push(PolledEndpoint { endpoint, answer });
    }
    polled
}

/// Queries one endpoint of [`client::Security::endpoint`], with the current token of the target if
/// there is one. It does not log in.
///
/// # Errors
/// Why there is no status.
#[expect(clippy::result_large_err, reason = "an answer is larger still")]
pub async fn poll(
    endpoint: &str,
    target: &Target,
    timeout: Duration,
) -> Result<Answer, Unanswered> {
    let request = request_metrics(endpoint.to_owned(), target.security.clone()).boxed().shared();
    let metrics = tokio::time::timeout(timeout, request.clone());
    let late_after = timeout.min(target.dial_timeout) / 2;
    let answer =
        silence::with_probe(endpoint, late_after, within(timeout, calls(endpoint, target)));
    let ((answer, is_accepted), metrics) = tokio::join!(answer, metrics);
    let mut answer = answer.map_err(|error| {
        let mut failure = target.failure(endpoint, &error);
        let glimpse = metrics.as_ref().ok().and_then(|page| Glimpse::of(page.as_ref()?));
        // A member checks a new token only after it has applied the login.
        if failure.cause == Cause::Timeout && glimpse.is_some() && target.sends_token_to(endpoint) {
            failure.seen += "; it serves its metrics, but may be too far behind to know the login";
        }
        let silence = Silence::of(failure.cause, is_accepted, glimpse.is_some());
        Unanswered { failure, glimpse, silence, late_metrics: metrics.is_err().then_some(request) }
    })?;
    if let Ok(Some(metrics)) = metrics
        && answer.is_source_of(&metrics)
    {
        answer.program = program(&metrics);
        answer.connected = Some(connected(&metrics));
        answer.received_bytes = by_peer(&metrics, RECEIVED_BYTES);
        if let Some((version, _)) = series(&metrics, "quorate_build_info", "version").next() {
            answer.program_version = readable::printable(version);
        }
        answer.holds_version = gauge(&metrics, "quorate_cluster_version_held") > 0;
        answer.history_full_seconds = gauge(&metrics, "quorate_history_full_seconds");
        let label = |name| series(&metrics, "quorate_prefix_stage", name).map(|(text, _)| text);
        answer.stages = label("prefix").zip(label("stage")).take(STAGES_MAX).map(stage).collect();
        // The status of etcd 3.5 has no quota.
        if answer.quota_bytes == 0 {
            answer.quota_bytes = gauge(&metrics, "etcd_server_quota_backend_bytes");
        }
    }
    // Metrics do not name every prefix.
    if !answer.stages.is_empty()
        && let Ok(Some(report)) =
            tokio::time::timeout(timeout, usage_of(endpoint, target, usage::Request::default()))
                .await
    {
        let named = report.stages.iter().take(STAGES_MAX);
        answer.stages = named.map(|named| stage((&named.prefix, &named.stage))).collect();
    }
    let is_full = answer.alarms.iter().any(|alarm| alarm.kind == "NOSPACE");
    if is_full && answer.program != Program::Etcd {
        let largest = largest_prefixes(endpoint, target, timeout / 2);
        answer.largest_prefixes = tokio::time::timeout(timeout, largest).await.ok().flatten();
    }
    Ok(answer)
}

async fn request_metrics(endpoint: String, security: client::Security) -> Option<String> {
    Some(client::metrics(&endpoint, &security).await.ok()?.body)
}

/// `None` without the role `root`, and until the member has scanned its database.
async fn largest_prefixes(endpoint: &str, target: &Target, wait: Duration) -> Option<String> {
    let request = usage::Request {
        window_seconds: 0,
        wants_space: true,
        wait_ms: wait.as_millis().try_into().ok()?,
    };
    usage_of(endpoint, target, request).await?.space?.largest_prefixes()
}

async fn usage_of(
    endpoint: &str,
    target: &Target,
    request: usage::Request,
) -> Option<usage::Report> {
    let mut connection = target.open(endpoint).await.ok()?.without_login().ok()?;
    connection.unary(usage::METHOD, &request).await.ok()
}

fn stage((prefix, stage): (&str, &str)) -> usage::PrefixStage {
    let prefix = readable::printable_within(prefix, PREFIX_CHARS_MAX);
    usage::PrefixStage { prefix, stage: stage.to_owned() }
}

async fn calls(endpoint: &str, target: &Target) -> Result<Answer, Error> {
    let mut connection = target.open(endpoint).await?.without_login()?;
    let mut second = connection.clone();
    let mut third = connection.clone();
    // Not linearizable, so that the member answers from its own state without a quorum.
    let list = pb::MemberListRequest { linearizable: false };
    let status = pb::StatusRequest::default();
    let status = connection.unary("/etcdserverpb.Maintenance/Status", &status);
    let list = second.unary("/etcdserverpb.Cluster/MemberList", &list);
    let request = health::Request {};
    let report = third.unary(health::METHOD, &request);
    let limit = target.command_timeout;
    let (status, list, report) =
        tokio::join!(within(limit, status), within(limit, list), within(limit, report));
    let status: pb::StatusResponse = status?;
    let list: pb::MemberListResponse = match list {
        Err(error) if Cause::of(&error) != Cause::Other => return Err(error),
        // Learners and joining members return only their status.
        list => list.unwrap_or_default(),
    };
    target.add_members(endpoint, &list.members);
    let errors = crate::storage::own_errors(&status);
    let header = status.header.unwrap_or_default();
    Ok(Answer {
        cluster: header.cluster_id,
        member: header.member_id,
        leader: status.leader,
        term: status.raft_term,
        committed: status.raft_index,
        applied: status.raft_applied_index,
        revision: header.revision,
        is_learner: status.is_learner,
        version: status.version,
        program: Program::Unknown,
        program_version: String::new(),
        database_bytes: status.db_size,
        database_used_bytes: status.db_size_in_use,
        quota_bytes: status.db_size_quota,
        alarms: status.errors.iter().filter_map(|text| alarm(text)).collect(),
        errors,
        health: report.ok().map(crate::verdict::sanitize),
        log_is_stalled: false,
        is_downgrading: status.downgrade_info.is_some_and(|info| info.enabled),
        holds_version: false,
        history_full_seconds: 0,
        stages: Vec::new(),
        storage_version: status.storage_version,
        members: list
            .members
            .into_iter()
            .map(|member| Listed {
                id: member.id,
                name: member.name,
                peer_urls: member.peer_urls.into_iter().map(without_user).collect(),
                client_urls: member.client_urls.into_iter().map(without_user).collect(),
                is_learner: member.is_learner,
            })
            .collect(),
        connected: None,
        received_bytes: BTreeMap::new(),
        largest_prefixes: None,
    })
}

/// etcd accepts URLs with a user and a password, which must not be printed.
fn without_user(url: String) -> String {
    match (url.split_once("://"), url.rsplit_once('@')) {
        (Some((scheme, _)), Some((_, address))) => format!("{scheme}://{address}"),
        _ => url,
    }
}

/// Parses an alarm from the errors of a `Status` response, where Go prints the message as
/// `memberID:123 alarm:NOSPACE` with one space or two. Returns `None` for other errors, such as `no
/// leader`. The request that lists alarms is not used because it goes through the raft log.
fn alarm(text: &str) -> Option<Alarm> {
    let mut alarm = Alarm { member: 0, kind: String::new() };
    for word in text.split_whitespace() {
        match word.split_once(':')? {
            ("memberID", id) => alarm.member = id.parse().ok()?,
            ("alarm", kind) => kind.clone_into(&mut alarm.kind),
            _ => return None,
        }
    }
    (!alarm.kind.is_empty()).then_some(alarm)
}

fn program(metrics: &str) -> Program {
    match (metrics.contains(QUORATE_METRIC), metrics.contains(ETCD_METRIC)) {
        (true, false) => Program::Quorate,
        (false, true) => Program::Etcd,
        _ => Program::Unknown,
    }
}

fn connected(metrics: &str) -> BTreeMap<u64, bool> {
    by_peer(metrics, ACTIVE_PEERS).into_iter().map(|(peer, value)| (peer, value > 0)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_in_a_url_is_dropped() {
        assert_eq!(without_user("https://u:p@w@a:1".into()), "https://a:1");
        assert_eq!(without_user("http://a:1".into()), "http://a:1");
    }

    #[test]
    fn an_alarm_is_parsed_from_a_status_error() {
        let alarm = |text| alarm(text).map(|alarm| (alarm.member, alarm.kind));
        let no_space = Some((9_372_538_179_322_589_801, "NOSPACE".to_owned()));
        assert_eq!(alarm("memberID:9372538179322589801 alarm:NOSPACE"), no_space);
        assert_eq!(alarm("memberID:9372538179322589801  alarm:NOSPACE "), no_space);
        assert_eq!(alarm("alarm:CORRUPT"), Some((0, "CORRUPT".to_owned())));
        assert_eq!(alarm("etcdserver: no leader"), None);
        assert_eq!(alarm(""), None);
    }

    #[test]
    fn program_and_connected_peers_are_read_from_metrics() {
        let text = "x\ngo_goroutines 7\n\
            etcd_network_active_peers{Local=\"a\",Remote=\"b\"} 1\n\
            etcd_network_active_peers{Local=\"a\",Remote=\"8e9e05c52164694d\"} 0\n";
        assert_eq!(program(text), Program::Etcd);
        assert_eq!(
            connected(text).into_iter().collect::<Vec<_>>(),
            [(0xb, true), (0x8e9e_05c5_2164_694d, false)]
        );
        assert_eq!(program("x\nquorate_y 1\n"), Program::Quorate);
        assert_eq!(program(""), Program::Unknown);
    }
}
