//! The observations from which a report is created: plain data of endpoints and disks.

use std::collections::BTreeMap;

use util::survey::Error as SurveyError;

/// The input of a report.
#[derive(Clone, Debug, Default)]
pub(crate) struct Observed {
    /// The given endpoints, then those from member lists.
    pub(crate) endpoints: Vec<PolledEndpoint>,
    pub(crate) disks: Vec<Disk>,
}

/// One endpoint with its answer or error.
#[derive(Clone, Debug)]
pub(crate) struct PolledEndpoint {
    pub(crate) endpoint: String,
    pub(crate) answer: Result<Answer, String>,
}

impl Observed {
    /// Escapes the control characters in what members have named, for a terminal. JSON has its own way.
    pub(crate) fn make_printable(&mut self) {
        let escape = |text: &mut String| *text = readable::printable(text);
        let mut lists = Vec::new();
        for answer in self.endpoints.iter_mut().flat_map(|polled| &mut polled.answer) {
            escape(&mut answer.version);
            escape(&mut answer.storage_version);
            lists.push(&mut answer.members);
        }
        for disk in &mut self.disks {
            if let Found::Stopped(stopped) = &mut disk.found {
                lists.push(&mut stopped.members);
            }
        }
        for member in lists.into_iter().flatten() {
            escape(&mut member.name);
            member.peer_urls.iter_mut().chain(&mut member.client_urls).for_each(escape);
        }
    }
}

/// The state of one member and its view of the cluster. An ID is zero if there is none.
#[derive(Clone, Debug, Default)]
pub struct Answer {
    pub cluster: u64,
    pub member: u64,
    pub leader: u64,
    pub term: u64,
    pub committed: u64,
    pub applied: u64,
    pub revision: i64,
    pub is_learner: bool,
    /// The etcd version that the member reports.
    pub version: String,
    /// Empty for etcd 3.5.
    pub storage_version: String,
    pub program: Program,
    /// Quorate's own version; empty for etcd.
    pub program_version: String,
    pub database_bytes: i64,
    pub database_used_bytes: i64,
    /// Zero or less if unknown or unlimited.
    pub quota_bytes: i64,
    /// The member's estimate of when old revisions fill the quota; zero without a warning.
    pub history_full_seconds: i64,
    pub alarms: Vec<Alarm>,
    /// The errors of `Status` that are about the member itself, such as a disk that hangs.
    pub errors: Vec<health::Finding>,
    /// `None` for etcd.
    pub health: Option<HealthReport>,
    /// It is behind, and has applied no entry while this command waited.
    pub log_is_stalled: bool,
    /// etcd 3.5 does not report it.
    pub is_downgrading: bool,
    /// `--hold-cluster-version` of the member keeps the cluster at its version.
    pub holds_version: bool,
    /// The member's own member list, not linearizable.
    pub members: Vec<Listed>,
    /// Whether the member is connected to each peer; `None` without metrics.
    pub connected: Option<BTreeMap<u64, bool>>,
    /// The bytes of raft messages from each peer.
    pub received_bytes: BTreeMap<u64, u64>,
    /// With NOSPACE, a phrase that names them.
    pub largest_prefixes: Option<String>,
    /// The prefixes that fill the database or are refused. Their names are safe for a terminal.
    pub stages: Vec<usage::PrefixStage>,
}

/// The response of a member to [`health::METHOD`], parsed, bounded and safe for a terminal.
#[derive(Clone, Debug, Default)]
pub struct HealthReport {
    pub findings: Vec<health::Finding>,
    pub is_withdrawn: bool,
    pub events: Vec<health::Event>,
}

impl Answer {
    /// Whether these are the metrics of this member. Behind a load balancer, a second connection can
    /// reach another one.
    pub(crate) fn is_source_of(&self, metrics: &str) -> bool {
        metrics.contains(&format!("etcd_server_id{{server_id=\"{:x}\"}}", self.member))
    }
}

/// The server software of a member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Program {
    Quorate,
    Etcd,
    #[default]
    Unknown,
}

/// An active alarm.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Alarm {
    pub member: u64,
    /// For example `NOSPACE` or `CORRUPT`.
    pub kind: String,
}

/// An entry of a member list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listed {
    pub id: u64,
    /// Empty until the member has started.
    pub name: String,
    pub peer_urls: Vec<String>,
    pub client_urls: Vec<String>,
    pub is_learner: bool,
}

/// A data directory.
#[derive(Clone, Debug)]
pub(crate) struct Disk {
    pub(crate) path: String,
    pub(crate) found: Found,
}

/// The state of a data directory.
#[derive(Clone, Debug)]
pub(crate) enum Found {
    Stopped(Box<Stopped>),
    /// A running process has locked it.
    InUse {
        member: u64,
        cluster: u64,
    },
    /// It cannot be read; contains the error.
    Unreadable(String),
}

/// The data of a stopped member.
#[derive(Clone, Debug, Default)]
pub(crate) struct Stopped {
    pub(crate) cluster: u64,
    pub(crate) member: u64,
    pub(crate) term: u64,
    pub(crate) last_index: u64,
    pub(crate) last_term: u64,
    pub(crate) committed: u64,
    pub(crate) applied: u64,
    pub(crate) revision: i64,
    pub(crate) database_bytes: u64,
    pub(crate) cluster_version: String,
    pub(crate) alarms: Vec<Alarm>,
    pub(crate) members: Vec<Listed>,
    pub(crate) removed: Vec<u64>,
}

impl Disk {
    /// Converts the result of [`util::survey()`].
    pub(crate) fn of(path: &str, survey: Result<util::Survey, SurveyError>) -> Disk {
        let found = match survey {
            Ok(survey) => Found::Stopped(Box::new(Stopped::of(&survey))),
            Err(SurveyError::Held { member, cluster, .. }) => {
                Found::InUse { member: member.0, cluster }
            }
            Err(error) => Found::Unreadable(error.to_string()),
        };
        Disk { path: path.to_owned(), found }
    }
}

impl Stopped {
    fn of(survey: &util::Survey) -> Stopped {
        Stopped {
            cluster: survey.cluster,
            member: survey.member.0,
            term: survey.log.hard_state.term,
            last_index: survey.last_index(),
            last_term: survey.last_term(),
            committed: survey.committed(),
            applied: survey.applied.index,
            revision: survey.revision,
            database_bytes: survey.database_bytes,
            cluster_version: survey.cluster_version.clone().unwrap_or_default(),
            alarms: survey
                .alarms
                .iter()
                .map(|(member, kind)| Alarm { member: member.0, kind: kind.clone() })
                .collect(),
            members: survey
                .members
                .iter()
                .map(|member| Listed {
                    id: member.id.0,
                    name: member.name.clone(),
                    peer_urls: member.peer_urls.clone(),
                    client_urls: member.client_urls.clone(),
                    is_learner: member.is_learner,
                })
                .collect(),
            removed: survey.removed.iter().map(|id| id.0).collect(),
        }
    }
}
