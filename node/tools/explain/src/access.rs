//! The part of a report about endpoints that answer, but deny their status or do not match the TLS
//! settings. Such a member may be healthy, so the findings that take it for dead are withdrawn.

use connect::{Cause, Failure};
use serde_json::{Value, json};

use crate::finding::{ClusterFinding, Severity};
use crate::findings;
use crate::format::columns;
use crate::glimpse::Glimpse;
use crate::poll::Unanswered;
use crate::report::{Cluster, Report};

/// What the queries have shown about the command's own access.
#[derive(Debug, Default)]
pub(crate) struct Access {
    pub(crate) unanswered: Vec<Unanswered>,
    pub(crate) login_failure: Option<Failure>,
    pub(crate) lacks_root: bool,
}

/// Corrects a report in which these endpoints count as dead.
pub(crate) fn amend(report: &mut Report, access: Access) {
    report.unanswered.clone_from(&access.unanswered);
    let is_unlisted = |error: &Unanswered| {
        let mut unlisted = report.unlisted.iter();
        unlisted.any(|(endpoint, _)| *endpoint == error.failure.endpoint)
    };
    let errors = access.unanswered.into_iter();
    let (restricted, mut mismatched): (Vec<_>, Vec<_>) =
        errors.partition(|error| error.failure.cause.is_denial());
    // A member whose client URL has an invalid certificate is down for its clients too.
    mismatched.retain(|error| error.failure.cause.is_tls() && is_unlisted(error));

    // An endpoint that fails at TLS stays in the list of those without an answer, but has its own
    // finding.
    let mut unlisted = std::mem::take(&mut report.unlisted);
    unlisted.retain(|(endpoint, _)| !contains(&restricted, endpoint));
    report.unlisted = unlisted.clone();
    report.unlisted.retain(|(endpoint, _)| !contains(&mismatched, endpoint));
    let mut findings = findings::of(report);
    report.unlisted = unlisted;

    if !restricted.is_empty() || !mismatched.is_empty() {
        findings.retain(|finding| finding.code != "no_answer");
    }
    for cluster in &report.clusters {
        withdraw(cluster, &restricted, &mut findings);
    }
    if report.clusters.is_empty() {
        findings.extend(no_leader(&restricted));
    }
    findings.extend(by_cause(&restricted).chain(by_cause(&mismatched)));
    // etcd 3.5 returns its status to everybody, and every member to the user of a certificate.
    let is_new = |failure: &Failure| failure.cause.is_final() && restricted.is_empty();
    if let Some(failure) = access.login_failure.filter(is_new) {
        findings.push(finding(failure.cause, failure.reason()));
    }
    if access.lacks_root && restricted.is_empty() {
        findings.push(ClusterFinding {
            severity: Severity::Note,
            code: "not_root",
            cause: None,
            member: None,
            message: "the user does not have the role root; the report is complete, except for the largest prefixes of a full database".to_owned(),
            remedy: "for those, and for changes of the membership, use a user with the role root".to_owned(),
        });
    }
    findings.sort_by_key(|finding| finding.severity);
    report.findings = findings;
    report.restricted = restricted;
}

/// Appends the table of the endpoints that deny their status, if there are any.
pub(crate) fn write_table(restricted: &[Unanswered], text: &mut String) {
    if restricted.is_empty() {
        return;
    }
    text.push_str("endpoints that answer, but deny their status; their metrics show\n");
    let head = ["endpoint", "member", "leader", "applied", "database"];
    let mut rows = vec![head.map(str::to_owned)];
    for error in restricted {
        let cell = |of: fn(&Glimpse) -> String| error.glimpse.as_ref().map_or("-".to_owned(), of);
        rows.push([
            error.failure.endpoint.clone(),
            cell(|glimpse| format!("{:x}", glimpse.member)),
            cell(|glimpse| match (glimpse.is_leader, glimpse.has_leader) {
                (true, _) => "itself".to_owned(),
                (false, true) => "another member".to_owned(),
                (false, false) => "none".to_owned(),
            }),
            cell(|glimpse| glimpse.applied.to_string()),
            cell(|glimpse| readable::size(glimpse.database_bytes.try_into().unwrap_or(0))),
        ]);
    }
    columns(&rows, text);
    text.push('\n');
}

pub(crate) fn to_json(error: &Unanswered) -> Value {
    let metrics = error.glimpse.as_ref().map(|glimpse| {
        json!({
            "member": format!("{:x}", glimpse.member),
            "has_leader": glimpse.has_leader,
            "is_leader": glimpse.is_leader,
            "applied": glimpse.applied,
            "database_bytes": glimpse.database_bytes,
            "quota_bytes": glimpse.quota_bytes,
        })
    });
    json!({
        "endpoint": error.failure.endpoint,
        "error": error.failure.reason(),
        "metrics": metrics,
    })
}

fn contains(errors: &[Unanswered], endpoint: &str) -> bool {
    errors.iter().any(|error| error.failure.endpoint == endpoint)
}

/// Removes the findings that would not hold if the members that deny their status were healthy.
fn withdraw(cluster: &Cluster, restricted: &[Unanswered], findings: &mut Vec<ClusterFinding>) {
    let mut hidden_voters = 0;
    for member in &cluster.members {
        let id = member.listed.id;
        let mut failed = member.failures.iter();
        let mut glimpses = restricted.iter().filter_map(|error| error.glimpse.as_ref());
        let is_hidden = failed.any(|(endpoint, _)| contains(restricted, endpoint))
            || glimpses.any(|glimpse| glimpse.member == id);
        if member.answer.is_none() && is_hidden {
            findings.retain(|finding| {
                (finding.code, finding.member) != ("member_unreachable", Some(id))
            });
            hidden_voters += usize::from(!member.listed.is_learner);
        }
    }
    if hidden_voters == 0 {
        return;
    }
    let possible = cluster.quorum.healthy.len() + hidden_voters;
    findings.retain(|finding| match finding.code {
        "no_quorum" => possible < cluster.quorum.need(),
        "no_leader" => cluster.leader.is_none(),
        "no_margin" => possible <= cluster.quorum.need(),
        _ => true,
    });
}

fn no_leader(restricted: &[Unanswered]) -> Option<ClusterFinding> {
    let glimpses = restricted.iter().filter_map(|error| error.glimpse.as_ref());
    let has_leader = glimpses.map(|glimpse| glimpse.has_leader).max()?;
    (!has_leader).then(|| ClusterFinding {
        severity: Severity::Critical,
        code: "no_leader_in_metrics",
        cause: None,
        member: None,
        message: "according to their metrics, none of the members that answer has a leader; writes and logins are impossible there".to_owned(),
        remedy: "name all members in --endpoints, and start those that do not answer; if a majority runs, check whether they reach each other's peer URLs".to_owned(),
    })
}

/// One finding for each cause, with all endpoints that have it.
fn by_cause(errors: &[Unanswered]) -> impl Iterator<Item = ClusterFinding> {
    errors.iter().enumerate().filter_map(|(index, first)| {
        let cause = first.failure.cause;
        let is_same = |error: &&Unanswered| error.failure.cause == cause;
        if errors[..index].iter().any(|error| is_same(&error)) {
            return None;
        }
        let same: Vec<&Unanswered> = errors.iter().filter(is_same).collect();
        let endpoints: Vec<&str> = same.iter().map(|error| &*error.failure.endpoint).collect();
        let endpoints = endpoints.join(", ");
        let reason = first.failure.reason();
        if cause.is_tls() {
            return Some(finding(cause, format!("TLS fails at {endpoints}: {reason}")));
        }
        let glimpses = same.iter().filter_map(|error| error.glimpse.as_ref());
        let seen = match glimpses.filter(|glimpse| glimpse.has_leader).count() {
            0 => String::new(),
            led => format!(" (with a leader, according to their metrics: {led} of {})", same.len()),
        };
        let message = format!("{reason}; members run at {endpoints}{seen}, but their status is unknown, and they are not counted as healthy");
        Some(finding(cause, message))
    })
}

fn finding(cause: Cause, message: String) -> ClusterFinding {
    let code = match cause {
        Cause::UserRequired => "user_required",
        Cause::LoginRejected => "login_rejected",
        Cause::LoginFailed | Cause::PasswordUnreadable => "login_failed",
        Cause::TokenRejected | Cause::TokenWithheld => "token_rejected",
        Cause::PermissionDenied => "permission_denied",
        _ => "tls_mismatch",
    };
    let mut remedy = cause.remedy().unwrap_or_default().to_owned();
    if remedy.contains("--user") {
        remedy += "; in the kubectl plugin, --user is called --login";
    }
    ClusterFinding::new(Severity::Warning, code, None, message, remedy)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observed::{Answer, Listed, Observed, PolledEndpoint};
    use crate::report::report;

    /// The findings of three voters, of which the leader returns its status and the others have these
    /// errors.
    fn codes(errors: [client::Error; 2]) -> Vec<&'static str> {
        let listed = |id: u64| Listed {
            id,
            name: format!("m{id}"),
            client_urls: vec![format!("http://m{id}:1")],
            ..Listed::default()
        };
        let mut observed = Observed::default();
        observed.endpoints.push(PolledEndpoint {
            endpoint: "m1:1".to_owned(),
            answer: Ok(Answer {
                member: 1,
                leader: 1,
                members: [1, 2, 3].map(listed).into(),
                ..Answer::default()
            }),
        });
        let mut access = Access::default();
        for (endpoint, error) in ["m2:1", "m3:1"].into_iter().zip(errors) {
            let failure = Failure::new(endpoint, &error);
            observed.endpoints.push(PolledEndpoint {
                endpoint: endpoint.to_owned(),
                answer: Err(failure.reason()),
            });
            access.unanswered.push(Unanswered {
                failure,
                glimpse: None,
                silence: None,
                late_metrics: None,
            });
        }
        let mut report = report(&observed);
        amend(&mut report, access);
        report.findings.iter().map(|found| found.code).collect()
    }

    #[test]
    fn a_member_that_denies_its_status_is_not_reported_as_dead() {
        let denied = || client::Error::Status { code: 3, text: api::Error::UserEmpty.to_string() };
        let down = || client::Error::Broken("Connection refused".to_owned());
        assert_eq!(codes([denied(), denied()]), ["user_required"]);
        assert_eq!(codes([denied(), down()]), ["member_unreachable", "user_required"]);
        assert_eq!(codes([down(), down()])[0], "no_quorum");
    }
}
