//! The calls to the cluster: finding it, testing its members, and changing them. All of them are
//! etcd's, so the other members may run etcd.

use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use api::etcdserverpb as pb;
use client::{Error, Security};
use connect::{Cause, Defaults, Failure, Session, Target, Variables, has_tls, within};
use futures::future::join_all;
use membership::{Member, MemberId};
use quorum::{Fault, Finding, TEST_DISKS_METADATA};
use server::bootstrap::{Start, startup_check};
use server::config::Config;
use server::reconfig_check::digest::Digest;

use crate::plan::{Answer, Change, Observed};
use crate::settings::{Certificates, Settings};

/// A member gives up on a membership change after seven seconds.
const DEFAULTS: Defaults = Defaults {
    has_endpoint: false,
    dial_timeout: Duration::from_secs(2),
    command_timeout: Duration::from_secs(10),
};

/// Limit for endpoints and URLs from member lists, which are data from the network.
const ENDPOINTS_MAX: usize = 64;

const MEMBER_LIST: &str = "/etcdserverpb.Cluster/MemberList";
const STATUS: &str = "/etcdserverpb.Maintenance/Status";

/// With this request metadata, a Quorate member rejects a change if the members are no longer those
/// that the plan has seen.
const EXPECTED_MEMBERSHIP: &str = "quorate-expected-membership";

pub(crate) struct Cluster {
    session: Session,
}

impl Cluster {
    /// Completes the flags of the user from the member's settings. `peers` are peer URLs of the other
    /// members. With `has_unit`, the variables are those of the backups.
    pub(crate) async fn find(
        mut flags: connect::Flags,
        settings: &Settings,
        peers: &[String],
        has_unit: bool,
    ) -> Result<Cluster> {
        let variables = Variables::of_process();
        let is_advertised =
            !flags.names_endpoints() && flags.endpoints_variable(&variables).is_none();
        if is_advertised {
            flags.endpoints = client_urls(&settings.member, peers).await?;
        }
        let mut target = flags.resolve(&variables, DEFAULTS)?;
        if is_advertised && target.has_credentials() {
            bail!(
                "a password or a token is sent only to endpoints that you name; if these advertised URLs lead to the other voters from this machine, add --endpoints={}",
                flags.endpoints.join(",")
            );
        }
        // The package's settings of the backups name only the member on this machine.
        let may_be_own = has_unit && !flags.names_endpoints() && target.endpoints.len() == 1;
        if may_be_own && !target.has_credentials() {
            for url in client_urls(&settings.member, peers).await.unwrap_or_default() {
                target.endpoints.push(target.security.endpoint(&url));
            }
        }
        if let Some(security) = working_security(&target, &settings.certificates).await {
            target.security = security;
        }
        Ok(Cluster { session: Session::new(target) })
    }

    /// Fails if the user may not change the members, before the first change would find that out.
    /// Only `root` may list the roles.
    pub(crate) async fn check_permission(&self, observed: &Observed) -> Result<()> {
        let endpoint = observed.endpoint().context("no voter answers")?;
        let request = pb::AuthRoleListRequest::default();
        let roles = self.session.call(endpoint, "/etcdserverpb.Auth/RoleList", &request);
        match roles.await.map(|_: pb::AuthRoleListResponse| ()) {
            Err(error) if Cause::of(&error).is_denial() => {
                Err(self.session.target.failure(endpoint, &error).into())
            }
            _ => Ok(()),
        }
    }

    /// Reads the members through a quorum, and tests the voters and the member with these peer URLs.
    ///
    /// # Errors
    /// The failure of each endpoint.
    pub(crate) async fn observe(&self, own_urls: &[String]) -> Result<Observed, Vec<Failure>> {
        let list = self.list().await?;
        let id = list.header.unwrap_or_default().cluster_id;
        let members: Vec<Member> = list.members.into_iter().map(member).collect();
        let mut observed = Observed { id, members, answers: Vec::new(), failures: Vec::new() };
        let own = observed.with_urls(own_urls);
        if let Some(own) = own {
            self.session.target.add_local_member(own.id.0);
        }
        let is_own = |member: &Member| own.is_some_and(|own| own.id == member.id);
        let others = observed.members.iter().filter(|member| !member.is_learner && !is_own(member));
        let own_endpoints = self.endpoints_of(own);
        let mut endpoints = self.session.target.endpoints.clone();
        endpoints.extend(self.endpoints_of(others));
        endpoints.retain(|endpoint| !own_endpoints.contains(endpoint));
        endpoints.sort();
        endpoints.dedup();
        let (tested, asked) = tokio::join!(
            join_all(endpoints.iter().map(|endpoint| self.test_voter(endpoint))),
            join_all(own_endpoints.iter().map(|endpoint| self.status(endpoint)))
        );
        let results = endpoints.into_iter().zip(tested).chain(own_endpoints.into_iter().zip(asked));
        for (endpoint, status) in results {
            match status {
                Ok(status) => observed.answers.extend(answer(id, endpoint, status)),
                Err(error) => {
                    let reason = self.session.target.failure(&endpoint, &error).reason();
                    observed.failures.push(format!("{endpoint}: {reason}"));
                }
            }
        }
        Ok(observed)
    }

    /// Sends a change once. After a failure the next observation shows whether it has happened.
    pub(crate) async fn change(
        &self,
        change: Change,
        own_urls: &[String],
        observed: &Observed,
    ) -> Result<(), Failure> {
        let endpoint = observed.endpoint().unwrap_or_default();
        let digest = Digest::of(&observed.members).to_string();
        let call = async {
            let mut connection = self.session.connect(endpoint).await?;
            connection.set_header(EXPECTED_MEMBERSHIP, digest.try_into().expect("digits"));
            // The responses are not needed, and the unit type decodes every message.
            match change {
                Change::Remove(MemberId(id)) => {
                    let request = pb::MemberRemoveRequest { id };
                    connection.unary("/etcdserverpb.Cluster/MemberRemove", &request).await
                }
                Change::AddLearner => {
                    let peer_urls = own_urls.to_vec();
                    let request = pb::MemberAddRequest { peer_urls, is_learner: true };
                    connection.unary("/etcdserverpb.Cluster/MemberAdd", &request).await
                }
                Change::Promote(MemberId(id)) => {
                    let request = pb::MemberPromoteRequest { id };
                    connection.unary("/etcdserverpb.Cluster/MemberPromote", &request).await
                }
            }
        };
        let target = &self.session.target;
        within(target.command_timeout, call).await.map_err(|error| target.failure(endpoint, &error))
    }

    /// The first linearizable member list. One endpoint at a time, so that a wrong password is tried
    /// once.
    async fn list(&self) -> Result<pb::MemberListResponse, Vec<Failure>> {
        let request = pb::MemberListRequest { linearizable: true };
        let mut failures = Vec::new();
        for endpoint in &self.session.target.endpoints {
            let list = self.session.call::<pb::MemberListResponse>(endpoint, MEMBER_LIST, &request);
            let failure = match list.await {
                Ok(list) => {
                    self.session.target.add_members(endpoint, &list.members);
                    return Ok(list);
                }
                Err(error) => self.session.target.failure(endpoint, &error),
            };
            if failure.cause.is_final() {
                return Err(vec![failure]);
            }
            failures.push(failure);
        }
        Err(failures)
    }

    /// A linearizable read proves that a voter follows the quorum and applies its entries. A Quorate
    /// member then tests its disks, which an idle member does not use.
    ///
    /// A damaged member may reject the read, although it votes and stores entries.
    async fn test_voter(&self, endpoint: &str) -> Result<pb::StatusResponse, Error> {
        let request = pb::MemberListRequest { linearizable: true };
        let read = self.session.call::<pb::MemberListResponse>(endpoint, MEMBER_LIST, &request);
        match read.await {
            Ok(_) => self.test_disks(endpoint).await,
            Err(error @ Error::Status { .. }) if !Cause::of(&error).is_final() => {
                self.test_disks(endpoint).await.ok().filter(follows_with_damage).ok_or(error)
            }
            Err(error) => Err(error),
        }
    }

    async fn test_disks(&self, endpoint: &str) -> Result<pb::StatusResponse, Error> {
        within(self.session.target.command_timeout, async {
            let mut connection = self.session.connect(endpoint).await?;
            connection.set_header(TEST_DISKS_METADATA, "true".try_into().expect("a word"));
            connection.unary(STATUS, &pb::StatusRequest::default()).await
        })
        .await
    }

    /// A learner serves neither a linearizable read nor a login.
    async fn status(&self, endpoint: &str) -> Result<pb::StatusResponse, Error> {
        self.session.call_with_token(endpoint, STATUS, &pb::StatusRequest::default()).await
    }

    fn endpoints_of<'a>(&self, members: impl IntoIterator<Item = &'a Member>) -> Vec<String> {
        let urls = members.into_iter().flat_map(|member| &member.client_urls);
        urls.map(|url| self.session.target.security.endpoint(url)).take(ENDPOINTS_MAX).collect()
    }
}

/// Makes the checks of a member that joins with the right `--initial-cluster`, and returns its start.
pub(crate) async fn plan_join(
    config: &Config,
    own: MemberId,
    observed: &Observed,
) -> Result<Start> {
    let mut config = config.clone();
    config.cluster.new_cluster = false;
    config.cluster.initial_cluster.clear();
    for member in &observed.members {
        // Only the own name matters, and others may have none or the same.
        let name =
            if member.id == own { config.cluster.name.clone() } else { member.id.to_string() };
        let urls = member.peer_urls.iter().map(|url| (name.clone(), url.clone()));
        config.cluster.initial_cluster.extend(urls);
    }
    match startup_check::plan_first_start(&config).await? {
        Start::Join(joined) if joined.local_id() == own && joined.cluster_id() == observed.id => {
            Ok(Start::Join(joined))
        }
        _ => bail!("the peers do not list learner {own} of cluster {:x} yet", observed.id),
    }
}

/// The client URLs of the other voters, according to a peer.
async fn client_urls(config: &Config, peers: &[String]) -> Result<Vec<String>> {
    let own_urls = &config.cluster.advertise_peer_urls;
    let is_own = |member: &Member| member.peer_urls.iter().any(|url| own_urls.contains(url));
    let peers = &peers[..peers.len().min(ENDPOINTS_MAX)];
    let responses = startup_check::members_of_peers(config, peers).await;
    let lists = responses.iter().filter_map(|response| response.as_ref().ok());
    // Another cluster may have the address of a former member.
    let Some(members) = lists.min_by_key(|members| !members.iter().any(is_own)) else {
        let failures: Vec<String> = responses.into_iter().filter_map(Result::err).collect();
        if failures.is_empty() {
            bail!(
                "neither --initial-cluster nor the database names another member; set --endpoints. The only member of a cluster cannot be replaced: restore a backup"
            );
        }
        bail!(
            "no other member answers ({}); bring back a majority of the voters, or set --endpoints",
            failures.join("; ")
        );
    };
    let others = members.iter().filter(|member| !member.is_learner && !is_own(member));
    Ok(others.flat_map(|member| member.client_urls.clone()).take(ENDPOINTS_MAX).collect())
}

/// If the user has named no file, finds certificates of the member with which an endpoint accepts a
/// connection.
async fn working_security(target: &Target, of_member: &[Certificates]) -> Option<Security> {
    let given = &target.security;
    let has_files = given.has_certificate() || given.trusted_ca_file().is_some();
    if has_files || !target.endpoints.iter().any(|endpoint| has_tls(endpoint)) {
        return None;
    }
    let of_member = of_member.iter().filter_map(|files| {
        Security::new(files.authority.clone(), files.cert.clone(), files.key.clone(), false).ok()
    });
    for security in std::iter::once(given.clone()).chain(of_member) {
        let mut trial = target.clone();
        trial.security = security;
        let with_tls = trial.endpoints.iter().filter(|endpoint| has_tls(endpoint));
        if join_all(with_tls.map(|endpoint| trial.open(endpoint))).await.iter().any(Result::is_ok) {
            return Some(trial.security);
        }
    }
    None
}

/// Whether the member has a leader, and damage is its only fault.
fn follows_with_damage(status: &pb::StatusResponse) -> bool {
    let fault = Fault::of(&Finding::parse_all(&status.errors), false);
    status.leader != 0 && fault.is_some_and(Fault::is_damage)
}

fn member(listed: pb::Member) -> Member {
    Member {
        id: MemberId(listed.id),
        peer_urls: listed.peer_urls,
        is_learner: listed.is_learner,
        name: listed.name,
        client_urls: listed.client_urls,
    }
}

/// `None` for a member of another cluster.
fn answer(cluster: u64, endpoint: String, status: pb::StatusResponse) -> Option<Answer> {
    let header = status.header.filter(|header| header.cluster_id == cluster)?;
    Some(Answer {
        member: MemberId(header.member_id),
        endpoint,
        is_leader: status.leader == header.member_id,
        committed: status.raft_index,
        applied: status.raft_applied_index,
        database_bytes: status.db_size.try_into().unwrap_or(0),
        errors: status.errors,
        version: status.version.parse().unwrap_or_default(),
        is_downgrading: status.downgrade_info.is_some_and(|downgrade| downgrade.enabled),
    })
}
