//! Which connections the members accept, while TLS is switched on or off on a running cluster.
//!
//! A member accepts plain connections, TLS, or both on the same ports; the scheme of its peer URL
//! decides how the others connect to it. The change takes three steps:
//!
//! ```text
//!                      on                    off
//! 1 restart members    Plain ──▶ Mixed       TLS ──▶ Mixed
//! 2 change peer URLs   http ──▶ https        https ──▶ http
//! 3 restart members    Mixed ──▶ TLS         Mixed ──▶ Plain
//! ```
//!
//! A step begins when the last member has completed the one before, so every member reaches every
//! other one at any time. This module only computes the goal; the planner restarts members and changes
//! URLs one at a time, by its usual rules.

use crd::{QuorateMember, Transport};
use kube::ResourceExt as _;
use manifests::TRANSPORT_ANNOTATION;

use crate::cluster::objects::ClusterObjects;
use crate::member_client::MemberList;

/// The connections of one member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct MemberTransport {
    /// Those that its process accepts.
    runs: Transport,
    /// Those that it will accept after its next start.
    next: Transport,
    has_tls_url: bool,
}

/// The goal for all members of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Goal {
    pub transport: Transport,
    /// Whether peer URLs should use https; `None`: they must not be changed now.
    pub tls_urls: Option<bool>,
}

fn goal(wanted: Transport, members: &[MemberTransport]) -> Goal {
    let transports = || members.iter().flat_map(|member| [member.runs, member.next]);
    let lacks_tls = !transports().all(Transport::has_tls);
    let requires_tls = transports().any(Transport::requires_peer_tls);
    let has_url = |tls| members.iter().any(|member| member.has_tls_url == tls);
    let transport = match wanted {
        Transport::Tls | Transport::PeerTls if lacks_tls || has_url(false) => Transport::Mixed,
        Transport::Plain if requires_tls || has_url(true) => Transport::Mixed,
        wanted => wanted,
    };
    // A member without certificates cannot connect to an https URL.
    let tls = wanted.has_tls();
    let has_obstacle = if tls { lacks_tls } else { requires_tls };
    Goal { transport, tls_urls: (!has_obstacle).then_some(tls) }
}

/// The connections that the spec asks for.
fn wanted(cluster: &crd::QuorateCluster) -> Transport {
    let spec = &cluster.spec;
    let joins = cluster.migration_source().is_some() && cluster.is_mixed();
    match (spec.tls.enabled, spec.tls.allow_plaintext) {
        (false, _) => Transport::Plain,
        // Between the members, the connections are those of the source.
        (true, true) if joins => {
            if cluster.etcd_peer_urls().into_iter().all(is_tls) {
                Transport::PeerTls
            } else {
                Transport::Mixed
            }
        }
        // A client that can connect to the peer port can write as any user.
        (true, true) if spec.auth.enabled => Transport::PeerTls,
        (true, true) => Transport::Mixed,
        (true, false) => Transport::Tls,
    }
}

impl ClusterObjects {
    /// The connections that the process of a member accepts; without a Pod, those after its start.
    pub(crate) fn transport_of(&self, member: &QuorateMember) -> Transport {
        let Some(pod) = self.pod(&member.name_any()) else {
            return member.spec.template.transport;
        };
        let value = pod.annotations().get(TRANSPORT_ANNOTATION);
        Transport::ALL
            .into_iter()
            .find(|transport| value.is_some_and(|value| value == transport.as_str()))
            .unwrap_or_default()
    }

    /// `member_list`: the current membership, if it could be read.
    pub(crate) fn transport_goal(&self, member_list: Option<&MemberList>) -> Goal {
        let members = self.members.iter().map(|member| {
            let next = member.spec.template.transport;
            let status = member.status.as_ref();
            let url = status.and_then(|status| status.peer_url.as_deref());
            let url = url.map(|url| current_url(url, member_list));
            MemberTransport {
                runs: self.transport_of(member),
                next,
                has_tls_url: url.map_or(next.requires_peer_tls(), |url| is_tls(&url)),
            }
        });
        let members: Vec<_> = members.collect();
        let wanted = if self.lacks_certificates && !self.needs_certificates() {
            Transport::Plain
        } else {
            wanted(&self.cluster)
        };
        // The operator needs its certificate until it has disabled authentication, or until the store
        // has the password with which it logs in.
        let may_log_in = self.cluster.root_login().is_some() && !self.cluster.is_auth_pending();
        let is_needed = self.cluster.auth_status().is_some() && self.needs_certificates();
        match wanted {
            Transport::Plain if is_needed && !may_log_in => goal(Transport::Mixed, &members),
            wanted => goal(wanted, &members),
        }
    }

    /// Whether the store may deny requests that have no token of root.
    pub(crate) fn needs_login(&self) -> bool {
        let has_users = self.cluster.auth_status().is_some();
        self.cluster.root_login().is_some() || has_users && !self.identifies_by_certificate()
    }

    /// Whether each member takes the operator's certificate as a user, also after its next start.
    fn identifies_by_certificate(&self) -> bool {
        self.keeps_tls()
            && self.members.iter().all(|member| {
                let pod = self.pod(&member.name_any());
                !member.spec.template.allow_without_client_certificate
                    && pod.is_none_or(|pod| manifests::identifies_by_certificate(pod))
            })
    }

    /// Whether all members accept TLS, and no change is in progress after which one does not.
    pub(crate) fn keeps_tls(&self) -> bool {
        let status = self.cluster.status.as_ref();
        let target = status.and_then(|status| status.target.as_ref());
        target.is_some_and(|target| target.template.transport.has_tls())
            && self.members.iter().all(|member| {
                self.transport_of(member).has_tls() && member.spec.template.transport.has_tls()
            })
    }

    /// Whether members cannot run without certificates.
    pub(crate) fn needs_certificates(&self) -> bool {
        let has_tls = |member: &QuorateMember| {
            self.transport_of(member).has_tls() || member.spec.template.transport.has_tls()
        };
        if self.members.is_empty() {
            self.cluster.spec.tls.enabled
        } else {
            self.members.iter().any(|member| has_tls(member))
        }
    }

    /// Whether clients can use TLS with every member.
    pub(crate) fn serves_tls(&self) -> bool {
        let mut members = self.members.iter();
        self.cluster.spec.tls.enabled && members.all(|member| self.transport_of(member).has_tls())
    }
}

fn is_tls(url: &str) -> bool {
    url.starts_with("https:")
}

/// The URL with this scheme.
pub(crate) fn with_scheme(url: &str, tls: bool) -> String {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    format!("{}://{rest}", if tls { "https" } else { "http" })
}

/// The peer URL of a member whose last known one is `url`: the scheme in the membership may have
/// changed since.
pub(crate) fn current_url(url: &str, member_list: Option<&MemberList>) -> String {
    let is_listed = |url: &String| {
        let members = member_list.iter().flat_map(|list| &list.members);
        members.flat_map(|member| &member.peer_urls).any(|peer_url| peer_url == url)
    };
    let other = with_scheme(url, !is_tls(url));
    if !is_listed(&url.to_owned()) && is_listed(&other) { other } else { url.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLAIN: MemberTransport =
        MemberTransport { runs: Transport::Plain, next: Transport::Plain, has_tls_url: false };

    /// Whether every member can open a connection to every other one.
    fn all_connected(members: &[MemberTransport]) -> bool {
        members.iter().all(|to| {
            if to.has_tls_url {
                to.runs != Transport::Plain
                    && members.iter().all(|from| from.runs != Transport::Plain)
            } else {
                !to.runs.requires_peer_tls()
            }
        })
    }

    /// Moves all members to what the spec asks for, one change at a time. Returns the number of
    /// restarts.
    fn change(members: &mut [MemberTransport], wanted: Transport) -> usize {
        let mut restarts = 0;
        for _ in 0..100 {
            let goal = goal(wanted, members);
            let outdated = members.iter_mut().find(|member| member.runs != goal.transport);
            if let Some(member) = outdated {
                // The object is changed first, then the Pod.
                if member.next == goal.transport {
                    member.runs = goal.transport;
                    restarts += 1;
                } else {
                    member.next = goal.transport;
                }
            } else if let Some(tls) = goal.tls_urls
                && let Some(member) = members.iter_mut().find(|member| member.has_tls_url != tls)
            {
                member.has_tls_url = tls;
            } else {
                assert!(members.iter().all(|member| member.runs == wanted));
                return restarts;
            }
            assert!(all_connected(members), "{members:?}");
        }
        panic!("the change does not end: {members:?}");
    }

    #[test]
    fn members_reach_each_other_while_tls_is_switched_on_and_off() {
        let mut members = [PLAIN; 3];
        assert_eq!(change(&mut members, Transport::Tls), 6);
        assert_eq!(change(&mut members, Transport::Plain), 6);
        assert_eq!(change(&mut members, Transport::PeerTls), 6);
        assert_eq!(change(&mut members, Transport::Plain), 6);
        assert_eq!(change(&mut members, Transport::Mixed), 3);
        assert_eq!(change(&mut members, Transport::Tls), 3);
        assert_eq!(
            members,
            [MemberTransport { runs: Transport::Tls, next: Transport::Tls, has_tls_url: true }; 3]
        );
    }

    #[test]
    fn a_change_can_be_reverted_at_any_step() {
        for steps in 0..12 {
            let mut members = [PLAIN; 3];
            for _ in 0..steps {
                let goal = goal(Transport::Tls, &members);
                if let Some(member) =
                    members.iter_mut().find(|member| member.runs != goal.transport)
                {
                    member.next = goal.transport;
                    member.runs = goal.transport;
                } else if let Some(member) = members.iter_mut().find(|member| !member.has_tls_url) {
                    member.has_tls_url = true;
                }
            }
            change(&mut members, Transport::Plain);
            assert_eq!(members, [PLAIN; 3], "after {steps} steps");
        }
    }

    #[test]
    fn a_new_cluster_begins_with_what_the_spec_asks_for() {
        for wanted in Transport::ALL {
            assert_eq!(goal(wanted, &[]).transport, wanted);
        }
    }
}
