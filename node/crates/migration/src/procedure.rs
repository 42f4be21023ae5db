//! The steps of each method, for one cluster in which no finding blocks it.
//!
//! Quorate leads for as long as possible in both directions. It keeps the proposals that arrive
//! during a transfer of the leadership, and goes on applying entries while it computes a hash.

use crate::cluster::{Cluster, Member};
use crate::differences;
use crate::finding::Method;
use crate::version::Target;

const SNAPSHOT: &str = "save a snapshot: `etcdctl snapshot save before.db`";
const VERIFY: &str = "`quorate migrate verify`";
const ADD: &str = "add a learner: `etcdctl member add NAME --learner --peer-urls=URL`";

/// From etcd to Quorate.
pub(crate) fn steps_in(method: Method, cluster: &Cluster) -> Vec<String> {
    let version = cluster.version.map(|version| version.major_minor());
    let version = version.unwrap_or_else(|| "X.Y".to_owned());
    let hold = format!("--hold-cluster-version={version}");
    let names = names(cluster, |member| !member.runs_quorate());
    let flags = || cluster.old_statuses().filter_map(|status| status.flags.as_ref());
    let settings = if flags().any(|flags| !flags.errors.is_empty()) {
        "settings (without the rejected flags)"
    } else {
        "settings"
    };
    let printed = if flags().any(|flags| flags.is_from_file) {
        "the settings that this prints (in the configuration file, which replaces variables)"
    } else {
        "the variables that this prints"
    };
    let lead = "if etcd leads, move the leadership to this member: `etcdctl move-leader ID`";

    let mut steps = vec![SNAPSHOT.to_owned(), format!("compare the members: {VERIFY}")];
    match method {
        Method::InPlace => steps.extend([
            format!("take one member after the other: {names}"),
            format!("stop etcd; start quorate with the same {settings} and data directory, and with {hold}"),
            format!("repeat {VERIFY}, and only then let clients use the member"),
            lead.to_owned(),
        ]),
        Method::Join => steps.extend([
            format!("replace one member after the other: {names}"),
            ADD.to_owned(),
            format!("start quorate with {printed}, an empty data directory, and {hold}"),
            format!("repeat {VERIFY}; then run `etcdctl member promote ID`, and give the clients its endpoint"),
            lead.to_owned(),
            format!("repeat {VERIFY}; then remove the old member: `etcdctl member remove ID`"),
        ]),
    }
    steps.extend([
        "before the next member, repeat this check".to_owned(),
        format!("you can go back to etcd {version} while the flag is set; to finish, restart each member without it"),
    ]);
    steps
}

/// From Quorate to etcd.
pub(crate) fn steps_out(method: Method, cluster: &Cluster, target: Target) -> Vec<String> {
    let etcd = match target.release {
        Some(release) => format!("etcd {release}"),
        None => format!("etcd {} (or a later patch release)", differences::advised(target.series)),
    };
    let names = names(cluster, Member::runs_quorate);
    let lead = "if the old member leads, and there is another voter, run `etcdctl move-leader ID`";

    let mut steps = vec![SNAPSHOT.to_owned(), format!("compare the members: {VERIFY}")];
    match method {
        Method::InPlace => steps.extend([
            format!("take one member after the other: {names}"),
            lead.to_owned(),
            format!("stop quorate; start {etcd} on its data directory, with its settings changed as the findings say"),
            format!("repeat {VERIFY}, and only then let clients use the member"),
        ]),
        Method::Join => steps.extend([
            format!("replace one member after the other: {names}"),
            ADD.to_owned(),
            format!("start {etcd} with the settings that this prints, those of the findings, and an empty data directory"),
            format!("run `etcdctl member promote ID`; repeat {VERIFY}, and only then give the clients its endpoint"),
            lead.to_owned(),
            format!("repeat {VERIFY}; then remove the old member: `etcdctl member remove ID`"),
        ]),
    }
    steps.push("before the next member, repeat this check".to_owned());
    steps
}

/// The members that must move. The leader is the last one, so that none is stopped while it leads.
fn names(cluster: &Cluster, must_move: fn(&Member) -> bool) -> String {
    let mut members: Vec<&Member> =
        cluster.members.iter().filter(|member| must_move(member)).collect();
    members.sort_by_key(|member| Some(member.listed.id) == cluster.leader);
    let names: Vec<String> = members.iter().map(|member| cluster.name(member.listed.id)).collect();
    names.join(", then ")
}
