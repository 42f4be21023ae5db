//! The backup from which a restore begins, if the user names no snapshot.
//!
//! After a disaster the newest backup may be that of a new, empty cluster. So the choice is made
//! only within one history of one cluster, and is an error if several fit.

use anyhow::{Context as _, Result, bail};

use crate::catalog::{Backup, Catalog, Unreadable};
use crate::layout::Head;
use crate::target::Target;

const LIST: &str = "`quorate-backup list`";

/// The backup with this name, or the last one before the target.
pub(crate) fn choose<'a>(
    catalogs: &'a [Catalog],
    name: Option<&str>,
    target: Option<Target>,
) -> Result<&'a Backup> {
    if let Some(name) = name {
        let mut unreadable = catalogs.iter().flat_map(|catalog| &catalog.unreadable);
        if let Some(backup) = unreadable.find(|backup| backup.name == name) {
            bail!("{}", backup.cause);
        }
        let mut all = catalogs.iter().flat_map(|catalog| &catalog.backups);
        let found = all.find(|backup| backup.name == name);
        return found.with_context(|| format!("there is no backup {name:?}; see {LIST}"));
    }
    let is_before = |backup: &&Backup| match target {
        Some(Target::Time(time)) => backup.manifest.time <= time,
        Some(Target::Revision(revision)) => backup.manifest.revision <= revision,
        Some(Target::Latest) | None => true,
    };
    // Each cluster and history has its own revisions, so a number does not select one.
    let ends_before = |head: Option<&Head>| match target {
        Some(Target::Time(time)) => head.is_none_or(|head| head.time < time),
        Some(Target::Revision(_) | Target::Latest) | None => false,
    };
    let mut candidates = Vec::new();
    for catalog in catalogs {
        let mut last: Vec<&Backup> = catalog.good().filter(is_before).collect();
        last.dedup_by_key(|backup| backup.history);
        candidates.extend(last.into_iter().map(|backup| (backup, catalog.head_after(backup))));
    }
    if candidates.iter().any(|(_, head)| !ends_before(*head)) {
        candidates.retain(|(_, head)| !ends_before(*head));
    }
    for catalog in catalogs {
        // Whether a candidate is the right one, whatever the manifest of this backup contains.
        let is_irrelevant = |other: &Unreadable| {
            candidates.iter().any(|(backup, head)| {
                let is_continued = backup.manifest.cluster_id == catalog.cluster_id
                    && backup.history == other.history;
                match target {
                    Some(Target::Time(time)) if other.time > time || !ends_before(*head) => true,
                    Some(Target::Revision(_) | Target::Latest) if head.is_some() => is_continued,
                    _ => is_continued && backup.manifest.time >= other.time,
                }
            })
        };
        if let Some(other) = catalog.unreadable.iter().find(|other| !is_irrelevant(other)) {
            bail!(
                "{} may be the backup to restore: {}; or see {LIST}, and choose another with --backup",
                other.name,
                other.cause
            );
        }
    }
    match candidates[..] {
        [] => bail!("the store has no good backup from before that point; see {LIST}"),
        [(backup, _)] => Ok(backup),
        _ => {
            let names: Vec<&str> = candidates.iter().map(|(backup, _)| &*backup.name).collect();
            bail!(
                "the directory has backups of several clusters or histories; see {LIST}, and choose with --backup, such as one of {}",
                names.join(", ")
            )
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAYS: [&str; 4] =
        ["2027-01-01T03:00Z", "2027-01-02T03:00Z", "2027-01-03T03:00Z", "2027-01-04T03:00Z"];

    fn archived(backups: &[(u32, i64, &str)], revision: i64, time: &str) -> Catalog {
        let mut catalog = Catalog::example(backups);
        catalog
            .heads
            .insert(0, Some(Head { revision, time: time.parse().unwrap(), ..Head::default() }));
        catalog
    }

    fn chosen(catalogs: &[Catalog], target: Option<Target>) -> String {
        choose(catalogs, None, target)
            .map_or_else(|error| error.to_string(), |backup| backup.name.clone())
    }

    fn at(time: &str) -> Option<Target> {
        Some(Target::Time(time.parse().unwrap()))
    }

    #[test]
    fn the_last_good_backup_before_the_target_is_chosen() {
        let mut one = [archived(&[(0, 20, DAYS[1]), (0, 10, DAYS[0])], 30, DAYS[2])];
        assert_eq!(chosen(&one, None), DAYS[1]);
        assert_eq!(chosen(&one, at("2027-01-02T02:59Z")), DAYS[0]);
        assert_eq!(chosen(&one, Some(Target::Revision(20))), DAYS[1]);
        assert!(chosen(&one, Some(Target::Revision(9))).contains("no good backup"));
        one[0].backups[0].is_lost = true;
        assert_eq!(chosen(&one, Some(Target::Latest)), DAYS[0]);
    }

    #[test]
    fn an_unreadable_backup_prevents_only_a_choice_that_may_depend_on_it() {
        let with_unreadable = |history, time: &str| {
            let mut catalog = archived(&[(0, 20, DAYS[1])], 30, DAYS[3]);
            catalog.unreadable.push(Unreadable {
                name: "cold".to_owned(),
                history,
                time: time.parse().unwrap(),
                is_archived: true,
                cause: "rehydrate it".to_owned(),
            });
            [catalog]
        };
        for (history, time, target, is_chosen) in [
            (0, DAYS[0], None, true),
            (0, DAYS[0], at(DAYS[2]), true),
            (0, DAYS[0], at(DAYS[0]), false),
            (0, DAYS[2], None, false),
            (0, DAYS[2], Some(Target::Latest), true),
            (1, DAYS[0], Some(Target::Latest), false),
        ] {
            let found = chosen(&with_unreadable(history, time), target);
            assert!(found.contains(if is_chosen { DAYS[1] } else { "rehydrate it" }), "{found}");
        }
    }

    #[test]
    fn a_later_cluster_or_history_is_never_chosen_for_being_newer() {
        let new = archived(&[(0, 1, DAYS[2])], 5, DAYS[3]);
        let two = [new, archived(&[(0, 10, DAYS[0])], 30, DAYS[1])];
        assert_eq!(chosen(&two, at("2027-01-01T12:00Z")), DAYS[0]);
        assert_eq!(chosen(&two, at("2027-01-03T12:00Z")), DAYS[2]);
        assert_eq!(choose(&two, Some(DAYS[0]), None).unwrap().name, DAYS[0]);
        let rolled_back = [Catalog::example(&[(1, 1, DAYS[1]), (0, 10, DAYS[0])])];
        for target in [None, Some(Target::Latest), Some(Target::Revision(12))] {
            assert!(chosen(&two, target).contains("choose with --backup"));
            assert!(chosen(&rolled_back, target).contains("choose with --backup"));
        }
    }
}
