//! The steps of each method, for one cluster.

use crate::cluster::{Cluster, Member};
use crate::finding::Method;

/// The steps for a cluster in which no finding blocks the method.
pub(crate) fn steps(method: Method, cluster: &Cluster) -> Vec<String> {
    let version = cluster.version.map(|version| version.major_minor());
    let version = version.unwrap_or_else(|| "X.Y".to_owned());
    let hold = format!("--hold-cluster-version={version}");
    let mut old: Vec<&Member> = cluster.members.iter().collect();
    old.retain(|member| !member.runs_quorate());
    // The leader is the last one, so that the leadership moves only once.
    old.sort_by_key(|member| Some(member.listed.id) == cluster.leader);
    let names: Vec<String> = old.iter().map(|member| cluster.name(member.listed.id)).collect();
    let names = names.join(", then ");
    let mut flags = cluster.old_statuses().filter_map(|status| status.flags.as_ref());
    let settings = if flags.any(|flags| !flags.errors.is_empty()) {
        "settings (without the rejected flags)"
    } else {
        "settings"
    };

    let mut steps = vec!["save a snapshot: `etcdctl snapshot save before.db`".to_owned()];
    match method {
        Method::InPlace => steps.extend([
            format!("take one member after the other: {names}"),
            "if it leads, and there is another voter, move the leadership: `etcdctl move-leader ID`".to_owned(),
            format!("stop etcd; start quorate with the same {settings} and data directory, and with {hold}"),
        ]),
        Method::Join => steps.extend([
            format!("replace one member after the other: {names}"),
            "add a learner: `etcdctl member add NAME --learner --peer-urls=URL`".to_owned(),
            format!("start quorate with the variables that this prints, an empty data directory, and {hold}"),
            "promote it with `etcdctl member promote ID`, and give the clients its endpoint".to_owned(),
            "if the old member leads, run `etcdctl move-leader ID`; then remove it with `etcdctl member remove ID`".to_owned(),
        ]),
    }
    steps.extend([
        "before the next member, repeat this check and compare `etcdctl endpoint hashkv --cluster`".to_owned(),
        format!("you can go back to etcd {version} while the flag is set; to finish, restart each member without it"),
    ]);
    steps
}
