//! The target of a restore, and the check that the archive reaches it from the snapshot.

use anyhow::{Context as _, Result, bail, ensure};
use jiff::Timestamp;

use crate::head;
use crate::history::Point;
use crate::inventory::Inventory;
use crate::layout::{Directory, Head, Manifest, Segment};
use crate::replay::{Replay, UNCERTAINTY_US_MAX, check_cluster};
use crate::signed::NotAuthentic;
use crate::store::Store;

const NO_ARCHIVE: &str =
    "there is no archive of revisions for this snapshot; restore it without a revision or a time";

#[derive(Debug, Clone, Copy)]
pub(crate) enum Target {
    Revision(i64),
    Time(Timestamp),
    Latest,
}

/// Checks that the target is between the snapshot with this key and the end of its archive.
pub(crate) fn plan(store: &Store, key: &str, target: Target) -> Result<Replay> {
    let archive = Archive::read(store, key)?;
    let manifest = &archive.manifest;
    let end = archive.end;
    let (last, time, state_at, head) = match target {
        Target::Revision(revision) => {
            if revision < manifest.revision {
                let has_older = archive.has_backup(|other| other.revision <= revision);
                return Err(archive.too_early(&format!("revision {revision}"), has_older));
            }
            ensure!(
                revision <= end,
                "the archive ends at revision {end}, before revision {revision}; {}",
                archive.range()
            );
            (revision, None, manifest.time, None)
        }
        Target::Latest => {
            let head = archive.head()?;
            let pause_us = head.pause().as_micros() as i64;
            ensure!(
                manifest.time.as_microsecond() - head.time.as_microsecond()
                    <= UNCERTAINTY_US_MAX + pause_us,
                "the archive ends at {}, before the snapshot was taken; restore the snapshot alone",
                head.time
            );
            let state_at = head.time.max(manifest.time);
            (end.max(head.revision), None, state_at, Some(head))
        }
        Target::Time(time) => {
            let head = archive.head()?;
            if time < manifest.time {
                let has_older = archive.has_backup(|other| other.time <= time);
                return Err(archive.too_early(&time.to_string(), has_older));
            }
            if time > head.time {
                return Err(archive.too_late(time, &head));
            }
            archive.check_clock(time)?;
            (end.max(head.revision), Some(time), time, Some(head))
        }
    };
    Ok(Replay {
        end: head.as_ref().map(Point::from),
        auth_changes: head.map(|head| head.auth_changes).unwrap_or_default(),
        directory: archive.directory,
        manifest: archive.manifest,
        last,
        time,
        state_at,
        kept_from: i64::MAX,
    })
}

/// An archive, as seen from one snapshot.
struct Archive<'a> {
    store: &'a Store,
    directory: Directory,
    manifest: Manifest,
    /// The last revision of the segments, and the last one before a gap.
    end: i64,
    complete_to: i64,
    /// The snapshot shows that a manifest or a head without a `mac` has been changed.
    needs_macs: bool,
}

impl<'a> Archive<'a> {
    fn read(store: &'a Store, key: &str) -> Result<Self> {
        let (directory, attempt) = Directory::of_snapshot(key).context(NO_ARCHIVE)?;
        let segments = directory.segment_revisions(store)?;
        // This also reports a wrong encryption key before its consequences.
        let needs_macs = store.codec.announces_macs(store.get_snapshot(key)?);
        let needs_macs = needs_macs.context("cannot unpack the snapshot")?;
        let key = directory.manifest(attempt);
        let advice = "so the archive cannot be applied to this snapshot; use another backup, or restore this one without a revision or a time";
        let manifest = match store.get_signed::<Manifest>(&key) {
            Ok(Some(manifest)) if manifest.mac.is_some() || !needs_macs => manifest,
            Ok(Some(_)) => bail!("{}, {advice}", NotAuthentic(key)),
            Ok(None) => bail!("{key} is missing, {advice}"),
            Err(error) if error.is::<NotAuthentic>() => bail!("{error}, {advice}"),
            Err(error) => return Err(error),
        };
        let mut end = manifest.revision;
        let mut complete_to = manifest.revision;
        for revisions in segments {
            end = end.max(*revisions.end());
            if *revisions.start() <= complete_to.saturating_add(1) {
                complete_to = complete_to.max(*revisions.end());
            }
        }
        Ok(Self { store, directory, manifest, end, complete_to, needs_macs })
    }

    /// A revision can be restored without the head.
    fn head(&self) -> Result<Head> {
        let head = head::read(self.store, &self.directory)?;
        let head = head.filter(|head| head.mac.is_some() || !self.needs_macs);
        let head = head.with_context(|| {
            let key = self.directory.head();
            let end = self.end;
            let lost = match self.store.codec.0 {
                Some(_) => format!("{key} is missing, damaged or changed without the encryption key"),
                None => format!("{key} is missing or damaged"),
            };
            if end > self.manifest.revision {
format!("{lost}, so the end of the archive is unknown; its segments reach revision {end}, so restore with `revision: {end}` or --revision={end}")
} else {
format!("{NO_ARCHIVE} ({lost})")
}
        })?;
        check_cluster(&head.cluster_id, &self.manifest.cluster_id)?;
        let revision = self.manifest.revision;
        let time = self.manifest.time;
        ensure!(
            head.revision >= revision
                || head.time.as_microsecond() - time.as_microsecond() <= UNCERTAINTY_US_MAX,
            "the archive is of another history: it has revision {} at {}, the snapshot had revision {revision} at {time}; restore the snapshot alone, or use a later backup",
            head.revision,
            head.time
        );
        Ok(head)
    }

    /// The time of a snapshot is that of the machine that has saved it, whose clock may be behind.
    fn check_clock(&self, time: Timestamp) -> Result<()> {
        let revision = self.manifest.revision;
        let mut segments = self.directory.segments(self.store)?.into_iter();
        let found = segments.rfind(|(revisions, _)| *revisions.start() <= revision);
        // The restore does not need this segment, so it may be damaged.
        let segment = found.and_then(|(_, key)| Segment::read(self.store, &key).ok());
        let after_us = segment.map_or(i64::MIN, |segment| segment.after_us);
        ensure!(
            after_us.saturating_sub(time.as_microsecond()) <= UNCERTAINTY_US_MAX,
            "the snapshot has the time {}, but its revision {revision} was made after {time}, so a clock was wrong; use a backup with a lower revision",
            self.manifest.time
        );
        Ok(())
    }

    /// If the store cannot be read, there may be one.
    fn has_backup(&self, is_suitable: impl Fn(&Manifest) -> bool) -> bool {
        let inventory = Inventory::read(self.store, &self.directory);
        let manifests = inventory.and_then(|inventory| inventory.manifests(self.store)).ok();
        manifests.is_none_or(|all| {
            let mut all = all.iter().flatten();
            all.any(|(manifest, is_complete)| *is_complete && is_suitable(manifest))
        })
    }

    fn too_early(&self, target: &str, has_older: bool) -> anyhow::Error {
        let range = self.range();
        if has_older {
            anyhow::anyhow!("{target} is before this snapshot; use an older backup; {range}")
        } else {
            anyhow::anyhow!(
                "{target} is before the first backup of this archive; choose a later point, or use an older backup from elsewhere; {range}"
            )
        }
    }

    fn too_late(&self, time: Timestamp, head: &Head) -> anyhow::Error {
        let now = Timestamp::now();
        let end = head.time;
        let range = self.range();
        if time > now {
            return anyhow::anyhow!(
                "{time} is in the future, check its time zone: it is {now:.0} now, and the archive ends at {end}; {range}"
            );
        }
        let pause = head.pause();
        if now.duration_since(end) < pause {
            return anyhow::anyhow!(
                "{time} is not recorded yet: in a bucket with versions, the archiver records idle time only every {pause:#}; wait, or restore the latest revision; {range}"
            );
        }
        anyhow::anyhow!("the archive ends at {end}, before {time}; {range}")
    }

    /// What can be restored from this snapshot.
    fn range(&self) -> String {
        let Manifest { revision, time, .. } = &self.manifest;
        let last = self.complete_to;
        let until = match self.head() {
            Ok(head) if head.revision <= last => format!("until {}", head.time.max(*time)),
            Ok(_) => "until a gap in the archive".to_owned(),
            Err(_) => "on".to_owned(),
        };
        format!("this backup can restore the revisions {revision} to {last}, from {time} {until}")
    }
}
