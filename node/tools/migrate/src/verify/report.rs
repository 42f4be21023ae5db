//! Formats a comparison as text or as JSON. `docs/migrate/verify.md` describes the JSON, which is
//! stable: keys may be added.

use std::collections::BTreeMap;

use connect::Cause;
use migration::MemberId;
use migration::agreement::{Agreement, Comparison, Doubt, Evidence};
use serde_json::{Value, json};

use super::members::Member;
use crate::output::{self, cell, line};

/// Must be raised when a key is removed or changes its meaning.
const VERSION: u32 = 1;

pub(super) struct Report {
    pub(super) comparison: Comparison,
    cluster: Option<u64>,
    members: Vec<Member>,
    findings: Vec<Finding>,
}

struct Finding {
    code: &'static str,
    members: Vec<MemberId>,
    message: String,
    next_step: &'static str,
}

impl Report {
    pub(super) fn new(cluster: u64, members: Vec<Member>, comparison: Comparison) -> Report {
        let findings = findings(&members, &comparison.agreement);
        Report { comparison, cluster: Some(cluster), members, findings }
    }

    /// The report of a cluster whose members could not be listed.
    pub(super) fn without_members(message: String) -> Report {
        let agreement = Agreement::Unknown(Vec::new());
        let next_step = "pass the endpoint of a voter that has a quorum, and repeat the command";
        Report {
            comparison: Comparison { agreement, samples: BTreeMap::new() },
            cluster: None,
            members: Vec::new(),
            findings: vec![Finding {
                code: "no_member_list",
                members: Vec::new(),
                message,
                next_step,
            }],
        }
    }

    pub(super) fn text(&self) -> String {
        let mut text = String::new();
        if let Some(cluster) = self.cluster {
            text += &format!("cluster {cluster:x}\n\n");
            let head = ["member", "name", "role", "revision", "compacted", "hash"];
            let mut rows = vec![head.map(str::to_owned)];
            rows.extend(self.members.iter().map(|member| self.row(member)));
            explain::columns(&rows, &mut text);
            text.push('\n');
        }
        for finding in &self.findings {
            line(&format!("{}: ", finding.code), &finding.message, &mut text);
            line("  do: ", finding.next_step, &mut text);
        }
        let meaning = match (&self.comparison.agreement, self.members.len()) {
            (Agreement::Equal { .. }, 1) => "the cluster has only one member".to_owned(),
            (Agreement::Equal { revision }, members) => {
                format!("{members} members have the same keys at revision {revision}")
            }
            (Agreement::Differ(_), _) => "do not go on with the move".to_owned(),
            (Agreement::Unknown(_), _) => "not all members could be compared".to_owned(),
        };
        text + &format!("verdict: {}; {meaning}\n", self.verdict())
    }

    pub(super) fn json(&self) -> String {
        let members = self.members.iter().map(|member| {
            let sample = self.comparison.samples.get(&member.id);
            json!({
                "id": member.id.to_string(),
                "name": member.name,
                "role": role(member),
                "revision": sample.map(|sample| sample.revision),
                "compact_revision": sample.map(|sample| sample.compact_revision),
                "hash": sample.map(|sample| sample.hash),
            })
        });
        let findings = self.findings.iter().map(|finding| {
            json!({
                "code": finding.code,
                "members": finding.members.iter().map(ToString::to_string).collect::<Value>(),
                "message": finding.message,
                "next_step": finding.next_step,
            })
        });
        let revision = match self.comparison.agreement {
            Agreement::Equal { revision } => Some(revision),
            _ => None,
        };
        output::json(&json!({
            "version": VERSION,
            "verdict": self.verdict(),
            "revision": revision,
            "cluster_id": self.cluster.map(|cluster| format!("{cluster:x}")),
            "members": members.collect::<Value>(),
            "findings": findings.collect::<Value>(),
        }))
    }

    fn verdict(&self) -> &'static str {
        match self.comparison.agreement {
            Agreement::Equal { .. } => "equal",
            Agreement::Differ(_) => "differ",
            Agreement::Unknown(_) => "unknown",
        }
    }

    fn row(&self, member: &Member) -> [String; 6] {
        let sample = self.comparison.samples.get(&member.id);
        let compacted =
            sample.map(|sample| sample.compact_revision).filter(|revision| *revision > 0);
        let cells = [
            Some(member.id.to_string()),
            Some(member.name.clone()),
            Some(role(member).to_owned()),
            sample.map(|sample| sample.revision.to_string()),
            compacted.map(|revision| revision.to_string()),
            sample.map(|sample| sample.hash.to_string()),
        ];
        cells.map(|content| cell(content.as_deref().unwrap_or("-")))
    }
}

fn findings(members: &[Member], agreement: &Agreement) -> Vec<Finding> {
    let find = |id: MemberId| members.iter().find(|member| member.id == id);
    let name = |id: MemberId| find(id).map_or_else(|| id.to_string(), |member| member.name.clone());
    match agreement {
        Agreement::Equal { .. } => Vec::new(),
        Agreement::Differ(difference) => {
            let mut differing = difference.members.into_iter().filter_map(find);
            vec![Finding {
                code: match difference.evidence {
                    Evidence::Revisions(_) => "revisions_differ",
                    Evidence::Hashes { .. } | Evidence::Counts { .. } => "keys_differ",
                    Evidence::Auth(_) => "auth_differs",
                },
                members: difference.members.to_vec(),
                message: difference.message(name),
                next_step: if differing.any(|member| member.is_learner) {
                    "remove the learner; restart each voter with --snapshot-count=1 and again without it, so that the next learner receives a database in place of the log; then add it with an empty data directory"
                } else {
                    "keep clients away from the member that lacks acknowledged writes, usually the new one; remove it, and add it again with an empty data directory"
                },
            }]
        }
        Agreement::Unknown(doubts) => {
            let finding = |(id, doubt): &(MemberId, Doubt)| {
                let (code, next_step) = remedy(doubt);
                let message = format!("{} {doubt}", name(*id));
                Finding { code, members: vec![*id], message, next_step }
            };
            doubts.iter().map(finding).collect()
        }
    }
}

/// The code and the next step.
fn remedy(doubt: &Doubt) -> (&'static str, &'static str) {
    let withheld = Cause::TokenWithheld.remedy().unwrap_or_default();
    match doubt {
        Doubt::Unanswered(reason) if reason.ends_with(withheld) => {
            ("member_unanswered", "add its endpoint to --endpoints")
        }
        Doubt::LeasesAtRisk { .. } => (
            "leases_at_risk",
            "if it leads and auth is off, run `etcdctl move-leader`; otherwise give it memory for its database, or compact and defragment it; or accept the risk with --allow-lease-expiry",
        ),
        Doubt::Unanswered(_) => ("member_unanswered", "repeat the command when the member answers"),
        Doubt::OtherMember(_) => {
            ("endpoint_shared", "pass an endpoint of each member, and no load balancer")
        }
        Doubt::Behind { .. } => {
            ("member_behind", "repeat the command when it has caught up, or raise --timeout")
        }
        Doubt::Compactions => (
            "compactions_differ",
            "write a key, compact the cluster once, and repeat the command before the next compaction",
        ),
        Doubt::Algorithm(_) => {
            ("hash_unknown", "upgrade or downgrade the member to such a release")
        }
    }
}

fn role(member: &Member) -> &'static str {
    if member.is_learner { "learner" } else { "voter" }
}
