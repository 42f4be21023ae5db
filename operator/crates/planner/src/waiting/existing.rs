//! Data under the cluster's name about which a user has to decide, and the command for each case.

use std::fmt::{Display, Formatter, Result};

/// `quorate.dev/released`, which the crate `manifests` defines.
const RELEASE: &str = "quorate.dev/released=true";

/// Why the operator neither continues with existing data nor starts without it. Claims are named
/// by their members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExistingData {
    /// The claims are those of several clusters.
    Several { last: Vec<String>, older: Vec<String> },
    /// Claims have the names of this cluster's, but not its label.
    Unlabelled { members: Vec<String> },
    /// Member objects or Pods exist, and none has a claim.
    NoClaims { members: Vec<String> },
    /// The spec has no claims, so it cannot use these.
    Ephemeral { members: Vec<String> },
    /// An earlier cluster has kept the claims, and the retention of this one would delete them.
    Retained { members: Vec<String> },
    /// The claims were written in this namespace.
    OtherNamespace { namespace: String },
    /// The backup of the spec was restored to these claims already.
    Restored { members: Vec<String> },
    /// The spec names a backup, and Pods of another cluster run.
    PodsBeforeRestore { members: Vec<String> },
    /// The spec names a backup, and member objects of another cluster exist.
    MembersBeforeRestore { members: Vec<String> },
    /// The spec names a source, and claims or Pods of another cluster exist.
    BeforeMigration { members: Vec<String>, pods: Vec<String> },
    /// They have appeared after the first member got its volume.
    Late { members: Vec<String> },
    /// These Pods are in the client Service, and not in the membership.
    StrayPods { members: Vec<String> },
}

impl ExistingData {
    /// The message for a cluster of this name.
    pub(crate) fn message(&self, cluster: &str) -> String {
        let again = format!("run `kubectl delete quoratecluster {cluster}`");
        match self {
            ExistingData::Several { last, older } => format!(
                "the volume claims of this name have the data of several clusters; to continue with \
                 the last one, on {}, run {}, which deletes nothing; to continue with another one, \
                 or with none, label the claims that are not to be used in this way",
                claims(last),
                release(older)
            ),
            ExistingData::Unlabelled { members } => format!(
                "volume claims have the names of this cluster's, but not its label; to continue with \
                 their data, run `kubectl label pvc {} quorate.dev/cluster={cluster}`; to start \
                 empty, label them with {RELEASE} instead",
                claims(members)
            ),
            ExistingData::NoClaims { members } => format!(
                "members or pods of this name exist without volume claims; the cluster continues \
                 when you restore {} with the label quorate.dev/cluster={cluster}; to start \
                 empty, {again}, delete the pods that are left, and create the cluster again",
                claims(members)
            ),
            ExistingData::Ephemeral { members } => format!(
                "volume claims of this name have data, which a cluster with this spec.storage.type \
                 cannot use; to start empty, run {}, which deletes nothing",
                release(members)
            ),
            ExistingData::Retained { members } => format!(
                "an earlier cluster of this name has kept its volume claims, which this one would \
                 delete; to continue with their data, set spec.storage.retention to Retain, or \
                 {again} and create it with `adopt: true` in spec.bootstrap; to start empty, run \
                 {}, which deletes nothing",
                release(members)
            ),
            ExistingData::OtherNamespace { namespace } => format!(
                "the volume claims were written in the namespace {namespace}, and their members would \
                 connect to the cluster there; restore them into that namespace, or {again} and \
                 create the cluster from a backup with spec.bootstrap.restoreFrom"
            ),
            ExistingData::Restored { members } => format!(
                "the backup in spec.bootstrap.restoreFrom was restored before, and the volume claims \
                 may have newer data; to continue with them, {again} and create it without \
                 restoreFrom; to restore the backup again, run {}",
                release(members)
            ),
            ExistingData::PodsBeforeRestore { members } => format!(
                "pods of an earlier cluster of this name still run, and would serve next to the \
                 restored one; to restore, run `kubectl delete pod {}`; to continue with their \
                 data, create the cluster without spec.bootstrap.restoreFrom",
                members.join(" ")
            ),
            ExistingData::MembersBeforeRestore { members } => format!(
                "{} have the data of an earlier cluster of this name; {again}, which stops them and \
                 keeps their volume claims, and create it again: with spec.bootstrap.restoreFrom to \
                 restore, or without it to continue with their data",
                members.join(", ")
            ),
            ExistingData::BeforeMigration { members, pods } => {
                let stop = format!("`kubectl delete pod {}`", pods.join(" "));
                let stop = (!pods.is_empty()).then_some(stop);
                let release = (!members.is_empty()).then(|| release(members));
                let commands: Vec<String> = stop.into_iter().chain(release).collect();
                format!(
                    "volume claims or pods of an earlier cluster of this name may have newer data \
                     than the source; to continue with them, {again} and create it without \
                     spec.migration; to migrate the source instead, run {}, which keeps the claims",
                    commands.join(" and ")
                )
            }
            ExistingData::Late { members } => format!(
                "objects of {} have appeared while the cluster was starting empty; to continue with \
                 their data, {again}, which keeps their volume claims, and create it again",
                members.join(", ")
            ),
            ExistingData::StrayPods { members } => format!(
                "pods that are no members of this cluster are behind its Service, so clients may \
                 reach two stores; to stop them, run `kubectl delete pod {}`, which keeps their \
                 volume claims",
                members.join(" ")
            ),
        }
    }
}

impl Display for ExistingData {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        f.write_str(&self.message("NAME"))
    }
}

/// The command after which no cluster uses the claims of these members.
pub(crate) fn release(members: &[impl AsRef<str>]) -> String {
    format!("`kubectl label pvc {} {RELEASE}`", claims(members))
}

fn claims(members: &[impl AsRef<str>]) -> String {
    let claims: Vec<String> =
        members.iter().map(|member| format!("data-{}", member.as_ref())).collect();
    claims.join(" ")
}
