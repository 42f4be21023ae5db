//! Which errors prove that the database is damaged, and what a person is to do about it.
//!
//! An error of the disk proves none: the file may be intact, and another one would be on the same disk.

use std::collections::BTreeSet;

use membership::Member;

use crate::config::Config;

/// A message names this many damaged pages; `quorate util check` has the others.
const NAMED_PAGES_MAX: usize = 10;

/// Whether an error of the stored members proves damage. Valid members that do not belong to the log
/// do not: a person has mixed the files of two clusters.
pub(crate) fn is_in_members(error: &membership::Error) -> bool {
    use membership::Error;
    match error {
        Error::BadJson { .. } | Error::BadMemberKey { .. } | Error::BadVersion { .. } => true,
        Error::Backend(text) => is_damaged_page(text),
        _ => false,
    }
}

/// Whether an error of any store proves damage.
pub(crate) fn is_in_state(error: &apply::Fatal) -> bool {
    use apply::Fatal;
    match error {
        Fatal::Mvcc { error, .. } => error.is_damage(),
        Fatal::Backend(error) | Fatal::Auth(auth::Error::Backend(error)) => error.is_damage(),
        Fatal::Lease(lease::Error::Backend(text)) => is_damaged_page(text),
        Fatal::Membership(error) => is_in_members(error),
        Fatal::Lease(lease::Error::Damaged { .. })
        | Fatal::Auth(auth::Error::Damaged { .. })
        | Fatal::Alarm { .. } => true,
        _ => false,
    }
}

/// For the stores that keep only the text of [`backend::Error::DamagedPage`].
fn is_damaged_page(text: &str) -> bool {
    text.contains(" is damaged: page ")
}

/// The damaged pages with their keys. It is for the log and the exit, and not for a finding, which
/// clients without any permission can read.
pub(crate) fn named_keys(report: &backend::Report) -> String {
    let mut lines = mvcc::describe_damage(report);
    if lines.len() > NAMED_PAGES_MAX {
        lines.truncate(NAMED_PAGES_MAX);
        lines.push("and more, which `quorate util check` lists".to_owned());
    }
    lines.join("; ")
}

/// The message of a member that cannot go on with its damaged database. `reason`: why it is not
/// repaired.
pub(crate) fn exit_message(
    config: &Config,
    damage: &str,
    report: Option<&backend::Report>,
    reason: &str,
) -> String {
    let keys = report.filter(|report| report.damaged_count > 0).map(named_keys);
    let keys = keys.map_or_else(String::new, |keys| format!(" Damaged: {keys}."));
    let database = config.storage.database_path();
    format!(
        "{damage}.{keys} The automatic repair has failed: {reason}. If another member has an intact database, start it and then this member, or replace this member by running `quorate repair --force` with its settings. If not, keep {}, and restore a backup with `quorate-backup restore` or `etcdutl snapshot restore`; docs/on-call/repair.md also shows how to go on without a backup",
        database.display()
    )
}

/// Checks the members in the database of a peer, from which raft takes its configuration.
pub(crate) fn check_same_members<'a>(
    stored: impl IntoIterator<Item = &'a Member>,
    expected: impl IntoIterator<Item = &'a Member>,
) -> Result<(), String> {
    let role = |member: &'a Member| {
        (member.id, member.is_learner, member.peer_urls.iter().collect::<BTreeSet<_>>())
    };
    let stored: BTreeSet<_> = stored.into_iter().map(role).collect();
    if stored == expected.into_iter().map(role).collect() {
        return Ok(());
    }
    Err("its database lists other members, roles or peer URLs than the cluster: the membership is changing, or etcd 3.5 has not stored a change".to_owned())
}
