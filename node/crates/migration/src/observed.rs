//! The input of the rules: plain data, without passwords, tokens and keys.

use std::collections::BTreeMap;

use quorum::MemberId;

use crate::client_ports::{ClientPort, NewClientPort};
use crate::etcd_flags::Settings;

/// What one machine has found out about a cluster.
#[derive(Clone, Debug, Default)]
pub struct Observed {
    /// Seconds since 1970.
    pub now_s: i64,
    pub access: Access,
    /// Why the access is [`Access::Rejected`], if that is known.
    pub rejection: Option<Rejection>,
    /// The given endpoints, then the other client URLs of their member lists.
    pub endpoints: Vec<Endpoint>,
    /// The peer URLs of these lists.
    pub peers: Vec<Peer>,
    pub new_member: NewMember,
    /// What each of the endpoints accepts.
    pub client_ports: Vec<ClientPort>,
    pub new_client_port: Option<NewClientPort>,
    /// The first revision cannot be read any more.
    pub is_compacted: bool,
    pub disk: Option<Disk>,
}

/// What the cluster allows with the given credentials.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Access {
    /// Auth is not enabled.
    #[default]
    Open,
    Granted(Login),
    /// Auth is enabled, and there are no credentials.
    Required,
    /// The user or the password is wrong.
    Rejected,
    /// No member has decided; contains the error.
    Unknown(String),
}

/// A reason for a rejected login that another password alone does not resolve.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rejection {
    /// The password begins or ends with white space.
    PaddedPassword,
    /// The user was created with `--no-password`.
    PasswordlessUser,
}

/// A user that is logged in, with a password or a certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Login {
    pub is_root: bool,
    /// The list of roles, which only root can read, has none with the name `root`.
    pub lacks_root_role: bool,
    /// `None` after a login with a certificate.
    pub token: Option<Token>,
}

/// The type of the tokens that a cluster issues.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Token {
    Simple,
    Jwt {
        /// The size of the key, if the signing method uses RSA.
        rsa_bits: Option<usize>,
    },
}

/// A client URL.
#[derive(Clone, Debug)]
pub struct Endpoint {
    /// With its scheme, as in a member list.
    pub url: String,
    /// The user has named it.
    pub is_given: bool,
    pub answer: Result<Status, Failure>,
}

/// Why an endpoint has returned no status.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    Unreachable(String),
    /// A member answers, but not to this user.
    Denied(String),
}

/// The state of one member, and its view of the cluster.
#[derive(Clone, Debug, Default)]
pub struct Status {
    pub cluster: u64,
    pub member: MemberId,
    pub leader: Option<MemberId>,
    pub term: u64,
    pub applied: u64,
    /// The version of etcd that the member reports.
    pub version: String,
    pub cluster_version: Option<String>,
    /// Empty if the member reports none.
    pub storage_version: String,
    pub is_quorate: bool,
    /// Neither its metrics nor its peer port name the program, so it may run Quorate nevertheless.
    pub is_program_unknown: bool,
    /// The metrics could not be read; they show the connections to peers, and the quota of etcd 3.5.
    pub lacks_metrics: bool,
    /// `--hold-cluster-version` of the member keeps the cluster at its version.
    pub holds_version: bool,
    pub is_downgrading: bool,
    pub database_bytes: u64,
    pub database_used_bytes: u64,
    /// Negative without a limit, and zero if unknown.
    pub quota_bytes: i64,
    pub alarms: Vec<Alarm>,
    /// The member's own list; a learner returns none.
    pub members: Vec<Listed>,
    /// The peers to which the member has lost its connection.
    pub disconnected: Vec<MemberId>,
    /// The peers to which it has one, as far as its metrics show them.
    pub connected: Vec<MemberId>,
    pub v2: V2,
    /// `None` if the member does not show its command line.
    pub flags: Option<Flags>,
    /// `None` unless the member runs Quorate and shows its settings.
    pub own_settings: Option<OwnSettings>,
    /// When the certificate of this endpoint expires, in seconds since 1970.
    pub not_after_s: Option<i64>,
}

/// An active alarm.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Alarm {
    pub member: MemberId,
    /// For example `NOSPACE` or `CORRUPT`.
    pub kind: String,
}

/// An entry of a member list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listed {
    pub id: MemberId,
    /// Empty until the member has started.
    pub name: String,
    pub peer_urls: Vec<String>,
    pub client_urls: Vec<String>,
    pub is_learner: bool,
}

/// What a member shows of etcd's v2 API.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum V2 {
    #[default]
    NotServed,
    /// It has no keys, or they cannot be read.
    Served,
    HasKeys,
    /// The endpoint has returned no page.
    Unknown,
}

/// The command line of a member, as Quorate's own parser reads it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Flags {
    /// It has no flag at all.
    pub is_empty: bool,
    /// It has `--config-file`, which replaces all other flags.
    pub is_from_file: bool,
    pub forces_new_cluster: bool,
    /// The reasons for which Quorate would not start with it.
    pub errors: Vec<String>,
    /// What Quorate would log at its start.
    pub warnings: Vec<String>,
    /// Its values of the flags that a new member needs too. That of `auth-token` is only the type.
    pub settings: BTreeMap<&'static str, String>,
}

/// What a Quorate member shows of its settings, whether they are flags, variables or keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OwnSettings {
    pub given: Settings,
    /// The keys of its configuration file that it applies, and that etcd ignores.
    pub keys_ignored_by_etcd: Vec<String>,
}

/// A peer URL, as a new member on this machine would see it.
#[derive(Clone, Debug)]
pub struct Peer {
    pub url: String,
    /// The result of a request that does not verify the member's certificate, so that it is
    /// independent of `untrusted`.
    pub reply: PeerReply,
    /// Why the authorities of the new member do not accept the member's certificate.
    pub untrusted: Option<String>,
    /// When the member's certificate expires, in seconds since 1970. `None` without one, and for that
    /// of `--peer-auto-tls`.
    pub not_after_s: Option<i64>,
    pub round_trip_us: Option<u64>,
    pub is_downgrading: bool,
    pub version: Option<PeerVersion>,
}

/// `/version` of a peer port.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerVersion {
    /// With `--hold-cluster-version`, the version that is held.
    pub server: String,
    pub cluster: String,
    pub is_quorate: bool,
}

/// The result of a request for the member list on the peer port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerReply {
    /// The ID of the cluster that has answered.
    Cluster(u64),
    Unreachable(String),
    /// The member does not accept the certificate of the new member, or requires one.
    Rejected(String),
    /// Quorate cannot use the member's certificate, whichever authority has signed it.
    Unsupported(String),
}

/// What is known of the first member that would join.
#[derive(Clone, Debug, Default)]
pub struct NewMember {
    pub name: Option<String>,
    pub peer_urls: Vec<String>,
    pub certificate: Option<NewCertificate>,
}

/// The peer certificate of the new member.
#[derive(Clone, Debug, Default)]
pub struct NewCertificate {
    /// Seconds since 1970.
    pub not_after_s: i64,
    /// When the last of the authorities that the new member trusts expires.
    pub authorities_not_after_s: Option<i64>,
    /// Why a member with these authorities would not accept it, or not for the new peer URLs.
    pub problems: Vec<String>,
}

/// The file system that Quorate's data would be on.
#[derive(Clone, Debug)]
pub struct Disk {
    pub path: String,
    pub free_bytes: u64,
}
