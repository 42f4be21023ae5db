//! Binds the member IDs in a request to the client certificate of its connection.
//!
//! A certificate has no member ID, only hosts. If it is valid for the peer URLs of exactly one member,
//! it is that member's, and its holder may not send as another one. A certificate that several members
//! share, or that has no host of a member, is bound to none: etcd accepts both.

use raftpb::{MemberId, Message, MessageType};
use tls::PeerCertificate;

use crate::peers::Peers;
use crate::url::PeerUrl;

/// The reason in the response to a request with the ID of another member.
pub(crate) const OTHER_MEMBER: &str = "the client certificate belongs to another member";

/// The member to which the certificate of a connection belongs, if any.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Sender(Option<MemberId>);

impl Sender {
    /// The result depends on the current membership.
    pub(crate) fn of(
        own_urls: &[String],
        peers: &Peers,
        certificate: Option<&PeerCertificate>,
    ) -> Sender {
        let Some(certificate) = certificate else {
            return Sender(None);
        };
        let is_valid = |url: &PeerUrl| certificate.is_valid_for(url.host());
        let is_shared =
            own_urls.iter().any(|url| PeerUrl::parse(url).is_ok_and(|url| is_valid(&url)));
        match peers.members_with_url(is_valid)[..] {
            [only] if !is_shared => Sender(Some(only)),
            _ => Sender(None),
        }
    }

    /// Whether it may use this ID. An unknown ID is allowed: it may be that of a new member on the host
    /// of a replaced one, and this member may not have applied the change yet.
    pub(crate) fn may_be(self, peers: &Peers, claimed: MemberId) -> bool {
        let Some(owner) = self.0.filter(|owner| *owner != claimed) else {
            return true;
        };
        let Some(peer) = peers.find(claimed).filter(|peer| !peer.remote) else {
            return true;
        };
        let so_far = peer.stats.add_received_failure();
        if so_far.is_power_of_two() {
            tracing::warn!(
                %claimed, %owner, so_far,
                "rejected a request with the ID of one member and the certificate of another; check the sender's --peer-cert-file"
            );
        }
        false
    }
}

/// Whether a follower passes this message on to the leader with the ID of another member in `from`.
pub(crate) fn may_be_forwarded(message: &Message) -> bool {
    matches!(
        MessageType::try_from(message.msg_type),
        Ok(MessageType::MsgProp | MessageType::MsgReadIndex | MessageType::MsgTransferLeader)
    )
}
