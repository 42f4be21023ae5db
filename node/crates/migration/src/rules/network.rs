//! Rules for the URLs of the members, their distance and their certificates.

use core::net::IpAddr;

use quorum::MemberId;

use crate::cause::Cause;
use crate::cluster::{Cluster, Member};
use crate::finding::{Code, Findings};
use crate::observed::{Failure, NewMember, Observed, Peer, PeerReply};

/// A certificate should outlast the move and the time in which the way back stays open.
const VALID_DAYS_MIN: i64 = 30;
const DAY_S: i64 = 24 * 3600;
/// etcd's default of `--election-timeout`.
const ELECTION_MS_DEFAULT: u64 = 1000;
/// An election timeout should last at least this many round trips.
const ELECTION_ROUND_TRIPS_MIN: u64 = 10;

pub(super) fn check(observed: &Observed, cluster: &Cluster, findings: &mut Findings) {
    client_urls(observed, cluster, findings);
    for member in &cluster.members {
        let peers = observed.peers.iter();
        for peer in peers.filter(|peer| member.listed.peer_urls.contains(&peer.url)) {
            peer_url(peer, member, observed, cluster, findings);
            peer_tls(peer, member.listed.id, observed, findings);
        }
        round_trip(member, findings);
    }
    new_member(observed, cluster, findings);
}

fn client_urls(observed: &Observed, cluster: &Cluster, findings: &mut Findings) {
    for endpoint in &observed.endpoints {
        let url = &endpoint.url;
        let members = cluster.members.iter();
        let owners: Vec<&Member> =
            members.filter(|member| member.listed.client_urls.contains(url)).collect();
        let message = match &endpoint.answer {
            Ok(status) => {
                if status.cluster == cluster.id {
                    let id = Some(status.member);
                    let not_after_s = status.not_after_s;
                    let what = "the certificate of the client port";
                    expiry(what, id, not_after_s, observed, findings);
                }
                format!("{url} is another member, {}", status.member)
            }
            Err(Failure::Unreachable(error)) => format!("{url} does not answer: {error}"),
            Err(Failure::Denied(_)) => continue,
        };
        if owners.is_empty() && endpoint.answer.is_err() {
            let next_step = "correct the endpoint, also in the clients that use it";
            findings.add(Code::EndpointUnreachable, None, &message, next_step);
        }
        // A member without any answer has its own finding.
        let answered = endpoint.answer.as_ref().ok().map(|status| status.member);
        for owner in owners.iter().filter(|owner| owner.status.is_some()) {
            if answered != Some(owner.listed.id) {
                findings.add(
                    Code::EndpointUnreachable,
                    Some(owner.listed.id),
                    &message,
                    "if clients or `etcdctl --cluster` use this URL from here, correct the network or --advertise-client-urls",
                );
            }
        }
    }
}

fn peer_url(
    peer: &Peer,
    member: &Member,
    observed: &Observed,
    cluster: &Cluster,
    findings: &mut Findings,
) {
    let url = &peer.url;
    let id = member.listed.id;
    let error = match &peer.reply {
        PeerReply::Unreachable(error) => Some(error.clone()),
        PeerReply::Cluster(other) if *other != cluster.id => {
            Some(format!("it belongs to cluster {other:x}"))
        }
        _ => None,
    };
    // A member without any answer has its own finding.
    if let Some(error) = error.filter(|_| member.status.is_some()) {
        let cause = is_local(url).then_some(Cause::LocalUrl);
        let next_step = if cause.is_some() {
            format!(
                "this URL is valid only on the member's own machine; let its --listen-peer-urls have an address that others reach, and run `etcdctl member update {id} --peer-urls=URL`"
            )
        } else {
            "run the check where the new member will run; open the route and the port in both directions".to_owned()
        };
        findings.add_caused(
            Code::PeerUnreachable,
            cause,
            Some(id),
            format!("this machine does not reach the member at its peer URL {url}: {error}"),
            next_step,
        );
    }
    let new_urls = &observed.new_member.peer_urls;
    if is_local(url) && (new_urls.is_empty() || !new_urls.iter().all(|url| is_local(url))) {
        findings.add(
            Code::PeerUrlLocal,
            Some(id),
            "the peer URL is valid only on the member's own machine",
            "for new members on other machines, change --listen-peer-urls, and the URL with `etcdctl member update`",
        );
    }
}

fn peer_tls(peer: &Peer, id: MemberId, observed: &Observed, findings: &mut Findings) {
    if !is_tls(&peer.url) {
        return;
    }
    let what = "the certificate of the peer port";
    let member = Some(id);
    expiry(what, member, peer.not_after_s, observed, findings);
    if let PeerReply::Unsupported(error) = &peer.reply {
        return findings.add(
            Code::CertificateUnsupported,
            member,
            format!("Quorate cannot use {what}: {error}"),
            "give the member a new key and certificate first, such as ECDSA P-256 or RSA with 2048 bits",
        );
    }
    let is_automatic = peer.not_after_s.is_none() && matches!(peer.reply, PeerReply::Cluster(_));
    if is_automatic && peer.untrusted.is_some() {
        findings.add_caused(
            Code::PeerUntrusted,
            Cause::AutoTls,
            member,
            "the peer port has a certificate of --peer-auto-tls, which no authority has signed, so the new member would not accept it",
            "start the new member with --peer-auto-tls in place of its peer files; or give the old members certificates of an authority first; or use `quorate migrate mirror`",
        );
    } else if let Some(error) = &peer.untrusted {
        findings.add(
            Code::PeerUntrusted,
            member,
            format!("the new member would not accept {what}: {error}"),
            "add the authority of the old members to --peer-trusted-ca-file; their certificates must name the hosts of their peer URLs",
        );
    }
    match (&observed.new_member.certificate, &peer.reply) {
        (None, _) if is_automatic => findings.add_caused(
            Code::PeerTlsUnchecked,
            Cause::AutoTls,
            None,
            "the peers use --peer-auto-tls, whose certificates no member verifies",
            "start each new member with --peer-auto-tls too",
        ),
        (None, _) => findings.add(
            Code::PeerTlsUnchecked,
            None,
            "the peers use TLS, and the certificate of a new member was not checked",
            "run the check on its machine, with its --peer-cert-file, --peer-key-file and --peer-trusted-ca-file",
        ),
        (Some(_), PeerReply::Rejected(error)) => findings.add(
            Code::PeerRejectsCertificate,
            member,
            format!("the peer port rejects the certificate of the new member: {error}"),
            "the member's log has the reason; use a certificate of an authority that it has trusted since its start, with the address of this machine, and with a name that --peer-cert-allowed-cn or --peer-cert-allowed-hostname permits",
        ),
        (Some(_), _) => {}
    }
}

fn round_trip(member: &Member, findings: &mut Findings) {
    let flags = member.status.as_ref().and_then(|status| status.flags.as_ref());
    let election_ms = flags.and_then(|flags| flags.settings.get("election-timeout")?.parse().ok());
    let election_ms = election_ms.unwrap_or(ELECTION_MS_DEFAULT);
    let round_trip_ms = member.round_trip_us.unwrap_or(0) / 1000;
    let needed_ms = round_trip_ms * ELECTION_ROUND_TRIPS_MIN;
    if needed_ms > election_ms {
        findings.add(
            Code::RoundTripHigh,
            Some(member.listed.id),
            format!(
                "a round trip from this machine takes {round_trip_ms} ms, too long for an election timeout of {election_ms} ms; writes can take as long during the move"
            ),
            format!(
                "place the new members closer, or give all members --heartbeat-interval={round_trip_ms} --election-timeout={needed_ms}"
            ),
        );
    }
}

fn new_member(observed: &Observed, cluster: &Cluster, findings: &mut Findings) {
    let NewMember { peer_urls, certificate, .. } = &observed.new_member;
    let listed = || cluster.members.iter().map(|member| &member.listed);
    for url in peer_urls {
        if let Some(owner) = listed().find(|listed| listed.peer_urls.contains(url)) {
            findings.add(
                Code::PeerUrlInUse,
                Some(owner.id),
                format!("the peer URL {url} of the new member is in use"),
                "choose another host or port",
            );
        }
    }
    let mut old_urls = listed().flat_map(|listed| &listed.peer_urls);
    if peer_urls.iter().any(|url| is_tls(url)) && !old_urls.any(|url| is_tls(url)) {
        findings.add(
            Code::PeerTlsUnchecked,
            None,
            "only the new member uses TLS, so it is unknown whether the old ones trust its certificate",
            "restart them with its authority in --peer-trusted-ca-file, or switch TLS on after the move",
        );
    }
    let Some(certificate) = certificate else {
        return;
    };
    for problem in &certificate.problems {
        findings.add(
            Code::NewCertificateUnfit,
            None,
            format!("the certificate of the new member {problem}"),
            "issue one for servers and clients, with the hosts of the peer URLs, by an authority in --peer-trusted-ca-file",
        );
    }
    for (what, not_after_s) in [
        ("the certificate of the new member", Some(certificate.not_after_s)),
        ("the authority of the new member", certificate.authorities_not_after_s),
    ] {
        expiry(what, None, not_after_s, observed, findings);
    }
}

fn expiry(
    what: &str,
    member: Option<MemberId>,
    not_after_s: Option<i64>,
    observed: &Observed,
    findings: &mut Findings,
) {
    let (code, when) = match not_after_s.map(|end| end.saturating_sub(observed.now_s)) {
        Some(..=0) => (Code::CertificateExpired, "has expired".to_owned()),
        Some(left) if left < VALID_DAYS_MIN * DAY_S => {
            let when = match left / DAY_S + 1 {
                1 => "expires within a day".to_owned(),
                days => format!("expires within {days} days"),
            };
            (Code::CertificateExpires, when)
        }
        _ => return,
    };
    let next_step = "renew it before the move, which opens new connections";
    findings.add(code, member, format!("{what} {when}"), next_step);
}

fn is_tls(url: &str) -> bool {
    url.starts_with("https://")
}

/// Whether a URL means another socket on each machine.
fn is_local(url: &str) -> bool {
    is_loopback(url) || host(url).parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified())
}

pub(super) fn is_loopback(url: &str) -> bool {
    let host = host(url);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

/// The host of a URL, without the brackets of an IPv6 address.
pub(super) fn host(url: &str) -> &str {
    let address = url.split_once("://").map_or(url, |(_, address)| address);
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.trim_matches(['[', ']'])
}
