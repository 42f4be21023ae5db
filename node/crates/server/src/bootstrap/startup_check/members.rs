//! The checks of a list of members that several kinds of start need, and their errors.

use std::net::{SocketAddr, ToSocketAddrs as _};

use membership::{Member as MemberInfo, Membership};
use raftpb::MemberId;

use crate::config;

/// The reason why a member does not start, and what to do.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// This member has run before, but its data directory is empty. One member that reports this is
    /// enough to reject the start.
    #[error("{0}")]
    Bootstrapped(String),
    #[error("{0}")]
    Other(String),
}

impl From<membership::Error> for Error {
    fn from(error: membership::Error) -> Error {
        Error::Other(error.to_string())
    }
}

pub(super) fn bootstrapped(config: &config::Cluster, id: MemberId, url: &str) -> Error {
    let name = &config.name;
    Error::Bootstrapped(format!(
        "member {id} ({name}) has already been bootstrapped: {url} lists it as started, but this data directory is empty. It must not vote twice: restore its directory, or replace it by running `quorate repair` with its settings"
    ))
}

/// Checks that no other member has this name. `source` is the origin of the list of members.
pub(super) fn check_name(
    config: &config::Cluster,
    own: MemberId,
    source: &str,
    members: &[MemberInfo],
) -> Result<(), Error> {
    let name = &config.name;
    let Some(member) = members.iter().find(|member| member.name == *name && member.id != own)
    else {
        return Ok(());
    };
    let id = member.id;
    let theirs = member.peer_urls.join(",");
    Err(Error::Other(format!(
        "the name {name} is already used by member {id} at {theirs}, according to {source}: use another --name for this member, also in --initial-cluster"
    )))
}

/// Checks that the cluster has no more learners than `--max-learners`.
pub(super) fn check_learners<'a>(
    config: &config::Cluster,
    members: impl Iterator<Item = &'a MemberInfo>,
) -> Result<(), Error> {
    let learners = members.filter(|member| member.is_learner).count();
    let max = config.max_learners;
    if learners > max {
        return Err(Error::Other(format!(
            "membership: too many learner members in cluster: it has {learners}, and --max-learners={max} is set: start this member with --max-learners={learners}, like the other members"
        )));
    }
    Ok(())
}

/// The ID and the peer URLs of this member.
pub(super) fn own(config: &config::Cluster, membership: &Membership) -> (MemberId, Vec<String>) {
    let member = membership
        .member_by_name(&config.name)
        .expect("`seed` has checked that this member is in --initial-cluster");
    (member.id, member.peer_urls.clone())
}

/// Formats members as `ID (name) URLs`, for messages.
pub(super) fn list(members: &[MemberInfo]) -> String {
    let describe_member = |member: &MemberInfo| {
        let name = match member.name.as_str() {
            "" => "not started",
            name => name,
        };
        format!("{} ({name}) {}", member.id, member.peer_urls.join(","))
    };
    members.iter().map(describe_member).collect::<Vec<_>>().join("; ")
}

/// The flag ` --endpoints=…` of etcdctl for these members; empty if none of them has a client URL.
pub(super) fn endpoints(members: &[MemberInfo]) -> String {
    let urls: Vec<&str> = members
        .iter()
        .filter_map(|member| member.client_urls.first().map(String::as_str))
        .collect();
    if urls.is_empty() { String::new() } else { format!(" --endpoints={}", urls.join(",")) }
}

/// Whether two lists of URLs have the same addresses. Names are only resolved if the texts differ.
pub(super) fn same_urls(a: &[String], b: &[String]) -> Result<bool, Error> {
    if a.len() != b.len() {
        return Ok(false);
    }
    let mut a = a.to_vec();
    let mut b = b.to_vec();
    a.sort();
    b.sort();
    // The path of a unix socket is not a name to resolve.
    if a == b || a.iter().chain(&b).any(|url| url.starts_with("unix")) {
        return Ok(a == b);
    }
    let resolve_all = |urls: &[String]| {
        let mut addresses =
            urls.iter().map(|url| resolve(url)).collect::<Result<Vec<_>, Error>>()?;
        addresses.sort();
        Ok::<_, Error>(addresses)
    };
    Ok(resolve_all(&a)? == resolve_all(&b)?)
}

fn resolve(url: &str) -> Result<Vec<SocketAddr>, Error> {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    let mut addresses: Vec<_> = rest
        .to_socket_addrs()
        .map_err(|reason| {
            let host = rest.rsplit_once(':').map_or(rest, |(host, _)| host);
            Error::Other(format!(
                "failed to resolve {url}: {reason}: check the name (`getent hosts {host}`), or use an IP address"
            ))
        })?
        .collect();
    addresses.sort();
    Ok(addresses)
}
