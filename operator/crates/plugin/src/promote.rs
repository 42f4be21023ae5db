//! `kubectl quorate promote`: sends one MemberPromote request. The leader runs the same check as for the operator.
//!
//! The operator promotes learners automatically. The command is for a cluster whose operator is paused or not running.

use std::time::Duration;

use anyhow::{Context as _, Error, Result, anyhow, bail, ensure};
use api::etcdserverpb as pb;
use client::Security;
use connect::{Defaults, Target, Variables};

use crate::flags::Promote;
use crate::kubectl::{Cluster, Kubectl};
use crate::print;
use crate::query::healthiest_first;

/// Timeout of a request: the leader waits until the learner counts as healthy, and for a commit.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(9);

/// `kubectl quorate promote NAME MEMBER`
pub(crate) fn command(flags: &Promote) -> Result<()> {
    let wanted = &flags.member;
    let kubectl = Kubectl::with(flags.kubectl.given());
    let cluster = kubectl.cluster(&flags.name)?;
    let members = cluster.own(&kubectl.members(false)?);
    let endpoints = flags.endpoints.list();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .context("cannot start the tokio runtime")?;
    let send = |endpoint: &str, target: &Target| {
        runtime.block_on(promote(endpoint, target, &cluster, wanted))
    };
    let defaults = Defaults::with_timeout(REQUEST_TIMEOUT);
    let result = if endpoints.is_empty() {
        let user = connect::Flags {
            user: flags.endpoints.login.with_password()?,
            ..connect::Flags::default()
        };
        let mut target = user.resolve(&Variables::default(), defaults)?;
        let certificate = ClientCertificate::read(&kubectl, &cluster)?;
        if let Some(certificate) = &certificate {
            target.security = certificate.security()?;
        }
        let pods = healthiest_first(&cluster, &members);
        first_response(&pods, |pod| {
            // The member may not respond although the port is forwarded.
            let forward = kubectl.forward(pod, manifests::CLIENT_PORT).map_err(Failure::TryNext)?;
            let endpoint = target.security.endpoint(&forward.endpoint);
            send(&endpoint, &target.at(&endpoint))
        })
    } else {
        let direct = flags.endpoints.connect_flags();
        let target = direct.resolve(&Variables::of_process(), defaults)?;
        first_response(&target.endpoints, |endpoint| send(endpoint, &target))
    };
    // Do not wait for a name resolution in progress.
    runtime.shutdown_background();
    print(&result?)
}

/// Why a member did not promote the learner.
enum Failure {
    /// It cannot be reached or has no leader; another member may process the request.
    TryNext(Error),
    /// Every member would return the same error.
    Final(Error),
}

/// Sends the request to one member after the other until one responds. Each forwards it to the leader.
fn first_response(
    members: &[String],
    send: impl Fn(&str) -> Result<String, Failure>,
) -> Result<String> {
    let mut failures = Vec::new();
    for member in members {
        match send(member) {
            Ok(response) => return Ok(response),
            Err(Failure::Final(error)) => return Err(error),
            Err(Failure::TryNext(error)) => {
                failures.push(format!("  {member}: {}", format!("{error:#}").trim()));
            }
        }
    }
    bail!(
        "no member could process the request; if this machine reaches the members directly, set --endpoints\n{}",
        failures.join("\n")
    )
}

/// The operator's certificate, whose user may change the membership, in files that exist as long as
/// this value.
struct ClientCertificate {
    dir: tempfile::TempDir,
}

impl ClientCertificate {
    /// Returns `None` for a cluster without TLS.
    fn read(kubectl: &Kubectl, cluster: &Cluster) -> Result<Option<Self>> {
        let status = cluster.status.as_ref();
        let endpoint = status.and_then(|status| status.endpoints.first());
        if !endpoint.is_some_and(|url| url.starts_with("https:")) {
            return Ok(None);
        }
        let name = manifests::operator_secret_name(&cluster.metadata.name);
        let dir = tempfile::tempdir().context("cannot create a directory for the certificate")?;
        for key in ["tls.crt", "tls.key"] {
            let template =
                format!("--output=go-template={{{{index .data \"{key}\" | base64decode}}}}");
            let text = kubectl.output(&["get", "secret", &name, &template])?;
            std::fs::write(dir.path().join(key), text).context("cannot store the certificate")?;
        }
        Ok(Some(Self { dir }))
    }

    /// The member's certificate is not verified: kubectl has authenticated the API server, which
    /// forwards the connection to the Pod, and the certificate need not contain this machine's address.
    fn security(&self) -> Result<Security> {
        let file = |name: &str| Some(self.dir.path().join(name));
        Ok(Security::new(None, file("tls.crt"), file("tls.key"), true)?)
    }
}

async fn promote(
    endpoint: &str,
    target: &Target,
    cluster: &Cluster,
    wanted: &str,
) -> Result<String, Failure> {
    let link = target.open(endpoint).await;
    let link = link.map_err(|error| Failure::TryNext(described(&error)))?;
    let list = pb::MemberListRequest { linearizable: true };
    let list: pb::MemberListResponse = bounded(
        target,
        "cannot list the members",
        link.unary("/etcdserverpb.Cluster/MemberList", &list),
    )
    .await?;
    let id = learner(cluster, &list, wanted).map_err(Failure::Final)?;
    let request = pb::MemberPromoteRequest { id };
    // If only the response was lost, the next member reports that the learner is a voter already.
    let promoted: pb::MemberPromoteResponse = bounded(
        target,
        &format!("cannot promote {wanted}"),
        link.unary("/etcdserverpb.Cluster/MemberPromote", &request),
    )
    .await?;
    let learners = promoted.members.iter().filter(|member| member.is_learner).count();
    let voters = promoted.members.len() - learners;
    Ok(format!(
        "{wanted} ({id:x}) is promoted: {} has {voters} voters, {learners} learners\n",
        cluster.metadata.name
    ))
}

/// gRPC's UNAVAILABLE: the member has no leader, or is shutting down.
const UNAVAILABLE: u32 = 14;

/// The response to a request. An error is final, unless it means that this member cannot process the request.
async fn bounded<T>(
    target: &Target,
    failed: &str,
    call: impl Future<Output = Result<T, client::Error>>,
) -> Result<T, Failure> {
    let result = connect::within(target.command_timeout, call).await;
    result.map_err(|error| {
        let described = described(&error).context(failed.to_owned());
        match error {
            client::Error::Status { code, .. } if code != UNAVAILABLE => Failure::Final(described),
            _ => Failure::TryNext(described),
        }
    })
}

/// An error with its remedy. The plugin's flag for a user has another name.
fn described(error: &client::Error) -> Error {
    let cause = connect::Cause::of(error);
    if cause.is_denial() {
        return anyhow!("{error}; set --login to a user with the role root, with its password");
    }
    match cause.remedy().filter(|_| cause.is_tls()) {
        Some(remedy) => anyhow!("{error}; {remedy}"),
        None => anyhow!("{error}"),
    }
}

/// The ID of the learner with this name or ID.
fn learner(cluster: &Cluster, list: &pb::MemberListResponse, wanted: &str) -> Result<u64> {
    let name = &cluster.metadata.name;
    let status = cluster.status.as_ref();
    let reported = list.header.as_ref().map(|header| header.cluster_id);
    let recorded = status.and_then(|status| status.cluster_id.as_ref()?.number().ok());
    ensure!(
        reported == recorded,
        "the members report cluster ID {:016x}, expected {} as in the status of {name}; nothing was changed",
        reported.unwrap_or_default(),
        recorded.map_or_else(|| "none".to_owned(), |id| format!("{id:016x}"))
    );
    // A member that has not started has no name in the member list.
    let known = status
        .and_then(|status| status.members.iter().find(|member| member.name == wanted))
        .and_then(|member| member.member_id.as_ref()?.number().ok());
    let by_id = known.or(u64::from_str_radix(wanted, 16).ok());
    let member =
        list.members.iter().find(|member| member.name == wanted || Some(member.id) == by_id);
    let Some(member) = member else {
        let all: Vec<String> = list
            .members
            .iter()
            .map(|member| format!("{} ({:x})", member.name, member.id))
            .collect();
        bail!(
            "{name} has no member {wanted:?}, expected one of {}; nothing was changed",
            all.join(", ")
        );
    };
    ensure!(member.is_learner, "{wanted} is already a voter");
    Ok(member.id)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster() -> Cluster {
        serde_json::from_value(serde_json::json!({
            "metadata": {"name": "orders"},
            "spec": {},
            "status": {
                "clusterID": "00000000000000c1",
                "members": [{"name": "orders-3", "memberID": "00000000000000a3"}],
            },
        }))
        .expect("a cluster")
    }

    fn listed() -> pb::MemberListResponse {
        let member = |id, name: &str, is_learner| pb::Member {
            id,
            name: name.to_owned(),
            is_learner,
            ..pb::Member::default()
        };
        pb::MemberListResponse {
            header: Some(pb::ResponseHeader { cluster_id: 0xc1, ..pb::ResponseHeader::default() }),
            members: vec![
                member(0xa0, "orders-0", false),
                member(0xa3, "", true),
                member(0xa4, "orders-4", true),
            ],
        }
    }

    #[test]
    fn the_request_goes_to_the_next_member_until_one_responds() {
        let members = ["a-0", "a-1", "a-2"].map(str::to_owned);
        let requests = std::cell::Cell::new(0);
        let promote = |responses: [Result<&str, Failure>; 3]| {
            requests.set(0);
            let responses = std::cell::RefCell::new(Vec::from(responses));
            let result = first_response(&members, |_| {
                requests.set(requests.get() + 1);
                responses.borrow_mut().remove(0).map(str::to_owned)
            });
            (result.map_err(|error| error.to_string()), requests.get())
        };
        let unreachable = || Err(Failure::TryNext(anyhow!("connection reset")));
        let rejected = || Err(Failure::Final(anyhow!("a-1 is already a voter")));
        assert_eq!(
            promote([unreachable(), Ok("promoted"), unreachable()]),
            (Ok("promoted".to_owned()), 2)
        );
        assert_eq!(
            promote([unreachable(), rejected(), Ok("promoted")]),
            (Err("a-1 is already a voter".to_owned()), 2)
        );
        let (result, requests) = promote([unreachable(), unreachable(), unreachable()]);
        let error = result.expect_err("no member responds");
        assert!(error.contains("  a-2: connection reset"), "{error}");
        assert_eq!(requests, 3);
    }

    #[test]
    fn a_learner_is_found_by_name_and_by_id_and_before_it_has_a_name() {
        let found = |wanted: &str| learner(&cluster(), &listed(), wanted).expect("a learner");
        assert_eq!(found("orders-4"), 0xa4);
        assert_eq!(found("orders-3"), 0xa3);
        assert_eq!(found("a4"), 0xa4);
    }

    #[test]
    fn voters_unknown_members_and_other_clusters_are_rejected() {
        let error = |list: &pb::MemberListResponse, wanted: &str| {
            let error = learner(&cluster(), list, wanted).expect_err("rejected");
            error.to_string()
        };
        assert_eq!(error(&listed(), "orders-0"), "orders-0 is already a voter");
        assert_eq!(
            error(&listed(), "other"),
            "orders has no member \"other\", expected one of orders-0 (a0),  (a3), orders-4 (a4); nothing was changed"
        );
        let mut others = listed();
        if let Some(header) = &mut others.header {
            header.cluster_id = 0xff;
        }
        assert_eq!(
            error(&others, "orders-4"),
            "the members report cluster ID 00000000000000ff, expected 00000000000000c1 as in the status of orders; \
             nothing was changed"
        );
    }
}
