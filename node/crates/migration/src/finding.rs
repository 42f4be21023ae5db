//! Findings, and the table of their codes.

use quorum::MemberId;

use crate::cause::Cause;

/// A way to move a cluster while it serves clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Method {
    /// One member after the other is started with Quorate on its own data directory.
    InPlace,
    /// New members join as learners, and the old ones are removed.
    Join,
}

impl Method {
    /// A stable identifier for programs.
    pub fn as_str(self) -> &'static str {
        match self {
            Method::InPlace => "in-place",
            Method::Join => "join",
        }
    }
}

/// How much a finding matters, the most severe first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// The move would fail, or would put the quorum or data at risk.
    Blocker,
    /// The move is possible, but it needs a precaution.
    Warning,
    Note,
}

impl Severity {
    /// A stable identifier for programs.
    pub fn as_str(self) -> &'static str {
        match self {
            Severity::Blocker => "blocker",
            Severity::Warning => "warning",
            Severity::Note => "note",
        }
    }
}

macro_rules! codes {
    ($($name:ident $text:literal $severity:ident $method:expr;)*) => {
        /// The kind of a finding. `docs/migrate/check.md` lists each.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Code {
            $($name),*
        }

        impl Code {
            pub const ALL: &[Code] = &[$(Code::$name),*];

            /// A stable identifier for programs.
            pub fn as_str(self) -> &'static str {
                match self {
                    $(Code::$name => $text),*
                }
            }

            /// The severity of all findings with this code.
            pub fn severity(self) -> Severity {
                match self {
                    $(Code::$name => Severity::$severity),*
                }
            }

            /// The only method that the finding concerns; `None` for both.
            pub fn method(self) -> Option<Method> {
                match self {
                    $(Code::$name => $method),*
                }
            }
        }
    };
}

const BOTH: Option<Method> = None;
const IN_PLACE: Option<Method> = Some(Method::InPlace);
const JOIN: Option<Method> = Some(Method::Join);

// Findings of one severity are reported in this order.
codes! {
    NoAnswer "no_answer" Blocker BOTH;
    ClustersDiffer "clusters_differ" Blocker BOTH;
    CredentialsRequired "credentials_required" Blocker BOTH;
    CredentialsRejected "credentials_rejected" Blocker BOTH;
    AccessDenied "access_denied" Blocker BOTH;

    VersionTooOld "version_too_old" Blocker BOTH;
    VersionUnsupported "version_unsupported" Blocker BOTH;
    ClusterVersionLow "cluster_version_low" Blocker BOTH;
    DowngradeEnabled "downgrade_enabled" Blocker BOTH;
    VersionLacksFixes "version_lacks_fixes" Warning BOTH;
    VersionDiffersInAlarm "version_differs_in_alarm" Warning BOTH;
    LogReplayed "log_replayed" Warning JOIN;
    VersionsDiffer "versions_differ" Warning BOTH;
    ProgramUnknown "program_unknown" Warning BOTH;
    MetricsUnread "metrics_unread" Warning BOTH;
    HoldMissing "hold_missing" Warning BOTH;
    PartlyMoved "partly_moved" Note BOTH;

    NoLeader "no_leader" Blocker BOTH;
    MemberUnreachable "member_unreachable" Blocker BOTH;
    MemberNotStarted "member_not_started" Blocker BOTH;
    MemberDisconnected "member_disconnected" Blocker BOTH;
    MemberBehind "member_behind" Blocker BOTH;
    MembershipsDiffer "memberships_differ" Blocker BOTH;
    AlarmNoSpace "alarm_nospace" Blocker BOTH;
    AlarmCorrupt "alarm_corrupt" Blocker BOTH;
    Alarm "alarm" Blocker BOTH;
    // After the alarms, which can be its cause: the operator shows only the first finding.
    VersionAppliesDifferently "version_applies_differently" Blocker BOTH;
    LearnerPresent "learner_present" Blocker JOIN;
    NameInUse "name_in_use" Blocker JOIN;
    RestartCostsQuorum "restart_costs_quorum" Warning IN_PLACE;

    V2Keys "v2_keys" Blocker BOTH;
    DiskFull "disk_full" Blocker BOTH;
    V2Served "v2_served" Warning BOTH;
    V2Unknown "v2_unknown" Warning BOTH;
    SpaceLow "space_low" Warning BOTH;
    DiskSmall "disk_small" Warning BOTH;
    DatabaseFragmented "database_fragmented" Note JOIN;
    V2Unchecked "v2_unchecked" Note BOTH;
    DiskUnchecked "disk_unchecked" Note BOTH;
    MemoryUnchecked "memory_unchecked" Note BOTH;

    AuthUnknown "auth_unknown" Blocker BOTH;
    JwtKeyUnsupported "jwt_key_unsupported" Blocker BOTH;
    RootRequired "root_required" Blocker JOIN;
    TokensJwt "tokens_jwt" Warning JOIN;
    TokensUnknown "tokens_unknown" Warning JOIN;
    TokensSimple "tokens_simple" Note BOTH;
    RootRoleMissing "root_role_missing" Note BOTH;

    CertificateExpired "certificate_expired" Blocker BOTH;
    CertificateUnsupported "certificate_unsupported" Blocker BOTH;
    PeerUnreachable "peer_unreachable" Blocker JOIN;
    PeerUrlInUse "peer_url_in_use" Blocker JOIN;
    PeerUntrusted "peer_untrusted" Blocker JOIN;
    PeerRejectsCertificate "peer_rejects_certificate" Blocker JOIN;
    NewCertificateUnfit "new_certificate_unfit" Blocker JOIN;
    CertificateExpires "certificate_expires" Warning BOTH;
    PeerTlsUnchecked "peer_tls_unchecked" Warning JOIN;
    PeerUrlLocal "peer_url_local" Warning JOIN;
    RoundTripHigh "round_trip_high" Warning JOIN;
    EndpointUnreachable "endpoint_unreachable" Warning BOTH;

    ClientsRefused "clients_refused" Blocker JOIN;
    ClientTlsUnchecked "client_tls_unchecked" Warning JOIN;
    NamesEnd "names_end" Warning JOIN;
    CompactionUnseen "compaction_unseen" Warning JOIN;

    ForceNewCluster "force_new_cluster" Blocker IN_PLACE;
    FlagRejected "flag_rejected" Warning BOTH;
    SettingsDiffer "settings_differ" Warning BOTH;
    FlagsUnseen "flags_unseen" Warning BOTH;
    SettingsToCopy "settings_to_copy" Note JOIN;
    FlagWarning "flag_warning" Note BOTH;
    VariablesUnseen "variables_unseen" Note BOTH;
    RequestsCanDiverge "requests_can_diverge" Note BOTH;

    EtcdVersionDiffers "etcd_version_differs" Blocker BOTH;
    StorageVersionDiffers "storage_version_differs" Blocker BOTH;
    FileOverQuota "file_over_quota" Blocker BOTH;
    EtcdQuotaLow "etcd_quota_low" Blocker BOTH;
    EtcdIgnoresKeys "etcd_ignores_keys" Warning BOTH;
    EtcdLacksFlags "etcd_lacks_flags" Warning BOTH;
    EtcdNeedsFlags "etcd_needs_flags" Warning BOTH;
}

/// One observation that matters for a move, and what to do about it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    pub code: Code,
    /// `None` for the usual cause of the code.
    pub cause: Option<Cause>,
    /// The members concerned, which the message does not name; empty for the whole cluster.
    pub members: Vec<MemberId>,
    pub message: String,
    pub next_step: String,
}

impl Finding {
    /// Whether the method is impossible until the next step is done.
    pub fn blocks(&self, method: Method) -> bool {
        self.code.severity() == Severity::Blocker
            && self.code.method().is_none_or(|only| only == method)
    }
}

/// Collects the findings that concern the wanted method. Equal ones of several members become one.
pub(crate) struct Findings {
    pub(crate) wanted: Option<Method>,
    found: Vec<Finding>,
}

impl Findings {
    pub(crate) fn of(wanted: Option<Method>) -> Findings {
        Findings { wanted, found: Vec::new() }
    }

    pub(crate) fn add(
        &mut self,
        code: Code,
        member: Option<MemberId>,
        message: impl Into<String>,
        next_step: impl Into<String>,
    ) {
        self.add_caused(code, None, member, message, next_step);
    }

    pub(crate) fn add_caused(
        &mut self,
        code: Code,
        cause: impl Into<Option<Cause>>,
        member: Option<MemberId>,
        message: impl Into<String>,
        next_step: impl Into<String>,
    ) {
        if matches!((self.wanted, code.method()), (Some(wanted), Some(only)) if wanted != only) {
            return;
        }
        let message = message.into();
        let next_step = next_step.into();
        let is_equal = |finding: &&mut Finding| {
            finding.code == code && finding.message == message && finding.next_step == next_step
        };
        match self.found.iter_mut().find(is_equal) {
            Some(equal) => {
                let new = member.filter(|member| !equal.members.contains(member));
                equal.members.extend(new);
            }
            None => self.found.push(Finding {
                code,
                cause: cause.into(),
                members: member.into_iter().collect(),
                message,
                next_step,
            }),
        }
    }

    pub(crate) fn remove(&mut self, code: Code) {
        self.found.retain(|finding| finding.code != code);
    }

    pub(crate) fn has(&self, code: Code) -> bool {
        self.found.iter().any(|finding| finding.code == code)
    }

    pub(crate) fn sorted(mut self) -> Vec<Finding> {
        self.found.sort_by_key(|finding| (finding.code.severity(), finding.code));
        self.found
    }
}
