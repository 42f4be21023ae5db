//! `quorate util recover`: turns one survivor's data directory into a cluster of one after a
//! permanent loss of the quorum.
//!
//! ```text
//!   show     the state of each disk, and what would be lost; without IDs the command ends here
//!   check    the IDs match an intact disk, no process uses it, no other disk has more entries
//!   copy     the whole data directory
//!   write    apply the log, raise the revision, and remove all other members
//! ```
//!
//! The survivor's whole log is kept. A follower does not know whether its last entries are
//! committed, but the lost majority may have acknowledged them. Dropping them, as
//! `--force-new-cluster` does, could lose an acknowledged write. Keeping them can at most complete
//! a write whose client never received a response.

use std::fmt::Write as _;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use clap::Args;
use membership::{MemberId, Uncommitted, force_new_cluster};
use platform::{Disk, OpenMode, RealDisk};
use readable::{escape, printable};
use wal::Wal;

use crate::copy::Copy;
use crate::survey::{self, Paths, Survey, survey};
use crate::{raise, set_owner, show};

/// Recovers the data of one survivor after a permanent loss of the quorum
///
/// Shows the data on each surviving disk, and what would be lost if it were recovered. With --member-id
/// and --cluster-id, turns the disk of that member into a cluster of one, and raises its revision.
/// The members must be stopped. Specify all surviving disks: the one with the longest log loses least.
#[derive(Debug, Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Flags {
    /// The data directory of a survivor; may be repeated
    #[arg(long, value_name = "DIR", required = true)]
    data_dir: Vec<PathBuf>,
    /// Its WAL directory, if it is outside; requires exactly one --data-dir
    #[arg(long, value_name = "DIR")]
    wal_dir: Option<PathBuf>,
    /// The member to recover, as shown without this flag
    #[arg(long, value_name = "ID", value_parser = hexadecimal, requires = "cluster_id")]
    member_id: Option<u64>,
    /// Its cluster, as shown without this flag
    #[arg(long, value_name = "ID", value_parser = hexadecimal, requires = "member_id")]
    cluster_id: Option<u64>,
    /// Where to copy the data directory before it is changed
    /// [default: DATA_DIR.before-recover-UNIX_TIME]
    #[arg(long, value_name = "DIR")]
    copy_to: Option<PathBuf>,
    /// Drop entries that the survivor does not know to be committed, as --force-new-cluster does; they
    /// may have been acknowledged
    #[arg(long)]
    drop_uncommitted: bool,
    /// Recover although the disks form a quorum, another disk has more entries, or keys of the v2 API are lost
    #[arg(long)]
    accept_loss: bool,
}

/// The disks, and what to do with them.
#[derive(Debug)]
struct Options {
    paths: Vec<Paths>,
    /// The member and the cluster to recover; `None` to show the disks only.
    target: Option<(MemberId, u64)>,
    copy_to: Option<PathBuf>,
    uncommitted: Uncommitted,
    accept_loss: bool,
}

pub(crate) fn main(flags: Flags) -> Result<()> {
    let options = Options::of(flags)?;
    let unix_time = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
    let disk: Arc<dyn Disk> = Arc::new(RealDisk);
    // Errors have paths and names too.
    let recovered = recover(&disk, &options, unix_time, &platform::free_bytes, &mut show)
        .map_err(|error| anyhow::anyhow!(printable(&format!("{error:#}"))))?;
    for dir in recovered.iter().flat_map(|paths| [paths.snap(), paths.wal()]) {
        if let Err(error) = set_owner::return_files(&dir) {
            show(&format!("give the files in {} to the member's user: {error}\n", shown(&dir)));
        }
    }
    Ok(())
}

impl Options {
    fn of(flags: Flags) -> Result<Options> {
        ensure!(
            flags.wal_dir.is_none() || flags.data_dir.len() == 1,
            "--wal-dir requires exactly one --data-dir"
        );
        let paths = flags
            .data_dir
            .into_iter()
            .map(|data_dir| Paths { data_dir, wal_dir: flags.wal_dir.clone() });
        Ok(Options {
            paths: paths.collect(),
            target: flags.member_id.map(MemberId).zip(flags.cluster_id),
            copy_to: flags.copy_to,
            uncommitted: if flags.drop_uncommitted { Uncommitted::Drop } else { Uncommitted::Keep },
            accept_loss: flags.accept_loss,
        })
    }
}

fn hexadecimal(text: &str) -> Result<u64, &'static str> {
    u64::from_str_radix(text, 16).map_err(|_| "expected up to 16 hexadecimal digits")
}

/// Returns the disk that was chosen, if one was.
fn recover(
    disk: &Arc<dyn Disk>,
    options: &Options,
    unix_time: Duration,
    free: &dyn Fn(&Path) -> io::Result<u64>,
    show: &mut dyn FnMut(&str),
) -> Result<Option<Paths>> {
    let mut survivors = Vec::new();
    for paths in &options.paths {
        let found = survey_and_verify(disk, paths, show)
            .with_context(|| format!("cannot recover from {}", paths.data_dir.display()))?;
        show(&describe(&found));
        if !found.damage.is_empty() {
            show(&format!("  next     {}\n", damage_remedy(disk, paths)));
        }
        survivors.push(found);
    }
    let Some((member, cluster)) = options.target else {
        for survivor in survivors.iter().filter(|survivor| survivor.damage.is_empty()) {
            show(&consequences(survivor, &survivors, options.uncommitted));
        }
        show(&suggestion(&survivors, options.uncommitted));
        return Ok(None);
    };
    let found_ids = || {
        let ids = survivors.iter().map(|survivor| {
            format!("member {} of cluster {:x}", survivor.member, survivor.cluster)
        });
        ids.collect::<Vec<_>>().join(", ")
    };
    let Some(chosen) =
        survivors.iter().find(|survivor| survivor.member == member && survivor.cluster == cluster)
    else {
        bail!(
            "none of the disks belongs to member {member} of cluster {cluster:x}; found: {}. Nothing was changed",
            found_ids()
        );
    };
    ensure!(
        !chosen.removed.contains(&member),
        "member {member} was removed from cluster {cluster:x}: its data is old, and its ID cannot be used again. Nothing was changed"
    );
    // The recovery reads all records, so it would stop halfway. Not even --accept-loss helps.
    ensure!(
        chosen.damage.is_empty(),
        "the database of member {member} is damaged; {}. Nothing was changed",
        damage_remedy(disk, &chosen.paths)
    );
    show(&consequences(chosen, &survivors, options.uncommitted));
    let objections = objections(chosen, &survivors);
    ensure!(
        objections.is_empty() || options.accept_loss,
        "{}. Nothing was changed; to recover anyway, add --accept-loss",
        objections.join("; ")
    );
    show(&write(disk, options, chosen, unix_time, free)?);
    Ok(Some(chosen.paths.clone()))
}

/// Reads a disk and verifies its whole database, of which a survey reads only a few records.
fn survey_and_verify(
    disk: &Arc<dyn Disk>,
    paths: &Paths,
    show: &mut dyn FnMut(&str),
) -> Result<Survey> {
    let damage_in = |file: &Path| {
        backend::check_file(&**disk, file).map(|report| mvcc::describe_damage(&report))
    };
    match survey(disk, paths) {
        // The log rebuilds the database.
        Ok(found) if found.database_bytes == 0 => Ok(found),
        Ok(found) => Ok(Survey { damage: damage_in(&found.database)?, ..found }),
        Err(error @ (survey::Error::Backend(_) | survey::Error::Membership(..)))
            if !error.is_locked() =>
        {
            let damage = damage_in(&paths.database()).unwrap_or_default();
            if damage.is_empty() {
                return Err(error.into());
            }
            show(&format!("disk       {}\n{}", shown(&paths.data_dir), damage_lines(&damage)));
            bail!("{error}; leave out this --data-dir and {}", damage_remedy(disk, paths))
        }
        Err(error) => Err(error.into()),
    }
}

fn damage_lines(damage: &[String]) -> String {
    damage.iter().map(|line| format!("  damaged  {line}\n")).collect()
}

fn damage_remedy(disk: &Arc<dyn Disk>, paths: &Paths) -> String {
    if !wal::is_complete(&**disk, &paths.wal()) {
        return "recover another disk, or restore a backup".to_owned();
    }
    format!(
        "recover another disk, or move {} away and run this command again: the log has all entries, and rebuilds it",
        shown(&paths.database())
    )
}

/// Copies the data directory, then changes it.
fn write(
    disk: &Arc<dyn Disk>,
    options: &Options,
    chosen: &Survey,
    unix_time: Duration,
    free: &dyn Fn(&Path) -> io::Result<u64>,
) -> Result<String> {
    let paths = &chosen.paths;
    let database = paths.database();
    // Kept until the log is locked, so that no member starts on this disk in the meantime.
    let lock = disk
        .open(&database, OpenMode::Create)
        .with_context(|| format!("cannot open {}", database.display()))?;
    ensure!(
        lock.try_lock_exclusive().with_context(|| format!("cannot lock {}", database.display()))?,
        "{} is in use by a running process; nothing was changed",
        database.display()
    );
    let now = survey::read(disk, paths, true)?;
    let end = |survey: &Survey| (survey.last_term(), survey.last_index(), survey.log.hard_state);
    ensure!(
        end(&now) == end(chosen),
        "{} was changed by another process while this command ran. This command changed nothing; run it again",
        paths.data_dir.display()
    );
    let alone = force_new_cluster(&now.as_log(), now.member, options.uncommitted).map_err(|error| {
        if let membership::Error::Newer(_) = error {
            return anyhow::anyhow!("member {}: {error}. Nothing was changed", now.member);
        }
        anyhow::anyhow!(
            "member {}: {error}: according to its own log it is not a member, so its data is not that of the cluster. Nothing was changed",
            now.member
        )
    })?;

    if alone.forced.is_empty() && alone.hard_state == now.log.hard_state {
        let change = if raise::complete(disk, &now)? {
            "An interrupted recovery had written everything, and the member can start now"
        } else {
            "Nothing was changed"
        };
        return Ok(format!(
            "Nothing to do: member {} is already the only member of cluster {:x}. {change}.\n",
            now.member, now.cluster
        ));
    }

    let copy = Copy::of(disk, paths)?;
    let to = options.copy_to.clone().unwrap_or_else(|| {
        let mut name = paths.data_dir.as_os_str().to_owned();
        name.push(format!(".before-recover-{}", unix_time.as_secs()));
        PathBuf::from(name)
    });
    copy.to(&to, free).context("nothing was changed")?;

    let (wal, on_disk) = Wal::open(disk.clone(), &paths.wal(), now.snapshot.clone())
        .context("cannot open the WAL for writing; nothing was changed")?;
    ensure!(
        on_disk.entries.len() == now.log.entries.len(),
        "the WAL in {} had a different number of entries when it was opened for writing; the copy in {} is complete",
        paths.wal().display(),
        to.display()
    );
    drop(lock);
    let now_us = i64::try_from(unix_time.as_micros()).unwrap_or(i64::MAX);
    let raised = raise::write(disk, &now, &alone, wal, now_us).with_context(|| {
        format!(
            "the recovery is not complete, so the member does not start; run the command again, or put back the copy in {}",
            to.display()
        )
    })?;

    let mut text = String::new();
    let _ = writeln!(
        text,
        "copied     {} ({}) to {}",
        shown(&paths.data_dir),
        readable::size(copy.bytes),
        shown(&to)
    );
    if now.is_database_stale {
        text.push_str("rebuilt    the database from the log, because it was too old; its file now ends in .broken\n");
    }
    let _ = writeln!(
        text,
        "recovered  member {} is the only member of cluster {:x}; its last entry is {}",
        now.member, now.cluster, raised.last_index
    );
    let _ = writeln!(
        text,
        "revision   continues at {}; earlier ones are compacted, so watchers read the keys again",
        raised.revision
    );
    let _ = write!(
        text,
        "\
next
  1. Delete the data directories of the other members. Never start members on them again: together
     they could form a quorum of the old cluster.
  2. Start this member as before; --initial-cluster is ignored.
  3. Add new members, one at a time, with empty data directories:
       etcdctl member add NAME --learner --peer-urls=URL
       start it with --initial-cluster-state=existing
       etcdctl member promote ID
  4. When the cluster works, delete {}.
",
        shown(&to)
    );
    Ok(text)
}

/// Describes one disk.
fn describe(survivor: &Survey) -> String {
    let Survey { member, cluster, .. } = survivor;
    let mut text = String::new();
    let _ = writeln!(text, "disk       {}", shown(&survivor.paths.data_dir));
    let name = escape(survivor.name_of(*member).unwrap_or("(no name)").as_bytes());
    let _ = writeln!(text, "  member   {member} {name}, of cluster {cluster:x}");
    let _ = writeln!(
        text,
        "  log      last entry {} of term {}; committed up to at least {}",
        survivor.last_index(),
        survivor.last_term(),
        survivor.committed()
    );
    let _ = writeln!(
        text,
        "  data     revision {} at index {}, {}",
        survivor.revision,
        survivor.applied.index,
        readable::size(survivor.database_bytes)
    );
    text.push_str(&damage_lines(&survivor.damage));
    for other in &survivor.members {
        let _ = writeln!(
            text,
            "  cluster  {} {} {}{}",
            other.id,
            if other.is_learner { "learner" } else { "voter" },
            escape(survivor.name_of(other.id).unwrap_or("(not started)").as_bytes()),
            if other.id == *member { ", this disk" } else { "" }
        );
    }
    if survivor.removed.contains(member) {
        let _ = writeln!(
            text,
            "  removed  this member was removed from the cluster; its disk cannot be recovered"
        );
    }
    text
}

/// Describes the result of recovering `chosen`.
fn consequences(chosen: &Survey, survivors: &[Survey], uncommitted: Uncommitted) -> String {
    let mut text = format!("recovering member {}\n", chosen.member);
    let tail = chosen.last_index().saturating_sub(chosen.committed());
    if tail > 0 {
        let what = match uncommitted {
            Uncommitted::Keep => "kept, because they may have been acknowledged",
            Uncommitted::Drop => "dropped, although they may have been acknowledged",
        };
        let _ = writeln!(
            text,
            "  its last {} will be {what}",
            count(
                tail,
                "entry, which it does not know to be committed,",
                "entries, which it does not know to be committed,"
            )
        );
    }
    for other in survivors {
        let more = more_than(other, chosen);
        if more > 0 {
            let _ = writeln!(
                text,
                "  lost: {} of member {}, whose last entry is {} of term {}",
                count(more, "entry", "entries"),
                other.member,
                other.last_index(),
                other.last_term()
            );
        }
    }
    let _ = writeln!(
        text,
        "  lost: writes after entry {} that only the missing disks have; their number is unknown",
        chosen.last_index()
    );
    let others: Vec<String> = chosen
        .members
        .iter()
        .filter(|member| member.id != chosen.member)
        .map(|member| member.id.to_string())
        .collect();
    if !others.is_empty() {
        let _ = writeln!(text, "  removed permanently: {}", others.join(", "));
    }
    text
}

/// The number of entries that `other` has and `chosen` does not; 0 unless the log of `other` is
/// more up to date in the sense of raft.
fn more_than(other: &Survey, chosen: &Survey) -> u64 {
    let end = |survey: &Survey| (survey.last_term(), survey.last_index());
    if other.cluster != chosen.cluster || end(other) <= end(chosen) {
        return 0;
    }
    let same = |index: u64| {
        let term = |survey: &Survey| {
            let entries = &survey.log.entries;
            let first = entries.first()?.index;
            let at = usize::try_from(index.checked_sub(first)?).ok()?;
            entries.get(at).map(|entry| entry.term)
        };
        // Entries before the start of the logs are in snapshots, so they are committed and equal.
        match (term(other), term(chosen)) {
            (Some(one), Some(two)) => one == two,
            _ => index <= other.snapshot.index.max(chosen.snapshot.index),
        }
    };
    let mut common = chosen.last_index().min(other.last_index());
    let floor = other.snapshot.index.min(chosen.snapshot.index);
    while common > floor && !same(common) {
        common -= 1;
    }
    (other.last_index() - common).max(1)
}

/// The reasons not to recover this disk.
fn objections(chosen: &Survey, survivors: &[Survey]) -> Vec<String> {
    let mut objections = Vec::new();
    let voters: Vec<MemberId> =
        chosen.members.iter().filter(|member| !member.is_learner).map(|member| member.id).collect();
    let mut shown: Vec<MemberId> = survivors
        .iter()
        .filter(|survivor| survivor.cluster == chosen.cluster)
        .map(|survivor| survivor.member)
        .filter(|id| voters.contains(id))
        .collect();
    shown.sort_unstable();
    shown.dedup();
    let need = voters.len() / 2 + 1;
    if voters.len() > 1 && shown.len() >= need {
        objections.push(format!(
            "the quorum is not lost: the disks of {} of {} voters exist, {need} are needed; start these members instead, and nothing is lost",
            shown.len(),
            voters.len()
        ));
    }
    for other in survivors {
        let more = more_than(other, chosen);
        if more > 0 {
            let advice = if other.damage.is_empty() {
                "; recover that member instead"
            } else {
                ", but its database is damaged"
            };
            objections.push(format!(
                "member {} has {} that member {} does not have{advice}",
                other.member,
                count(more, "entry", "entries"),
                chosen.member
            ));
        }
    }
    if chosen.has_v2_keys {
        objections.push(format!(
            "member {} has keys of the v2 API, which a recovery drops; etcd's --force-new-cluster keeps them",
            chosen.member
        ));
    }
    objections
}

/// Suggests the command that recovers the disk with the least loss.
fn suggestion(survivors: &[Survey], uncommitted: Uncommitted) -> String {
    let best = survivors
        .iter()
        .rev()
        .filter(|survivor| !survivor.removed.contains(&survivor.member))
        .filter(|survivor| survivor.damage.is_empty())
        .max_by_key(|survivor| (survivor.last_term(), survivor.last_index()));
    let Some(best) = best else {
        return "Nothing was changed. None of the disks can be recovered.\n".to_owned();
    };
    let mut text = String::from("Nothing was changed.");
    for objection in objections(best, survivors) {
        let _ = write!(text, " Note: {objection}.");
    }
    let dirs: Vec<String> = survivors
        .iter()
        .map(|survivor| format!("--data-dir {}", shell_word(&survivor.paths.data_dir)))
        .collect();
    let wal = survivors.iter().find_map(|survivor| survivor.paths.wal_dir.as_ref());
    let wal = wal.map_or_else(String::new, |dir| format!(" --wal-dir {}", shell_word(dir)));
    let drop = match uncommitted {
        Uncommitted::Keep => "",
        Uncommitted::Drop => " --drop-uncommitted",
    };
    let _ = writeln!(
        text,
        " If the quorum is permanently lost, this command loses the least data:\n  quorate util recover {}{wal}{drop} --member-id {} --cluster-id {:x}",
        dirs.join(" "),
        best.member,
        best.cluster
    );
    text
}

/// A path as text that is safe in a terminal.
pub(crate) fn shown(path: &Path) -> String {
    escape(path.as_os_str().as_bytes())
}

/// A path as one word of a shell, which is also safe in a terminal.
pub(crate) fn shell_word(path: &Path) -> String {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-_.,:/".contains(letter);
    match path.to_str().filter(|text| printable(text) == *text) {
        Some(text) if text.chars().all(is_plain) => text.to_owned(),
        Some(text) => format!("'{}'", text.replace('\'', r"'\''")),
        None => format!("$'{}'", shown(path).replace('\'', r"\x27")),
    }
}

fn count(number: u64, one: &str, many: &str) -> String {
    format!("{number} {}", if number == 1 { one } else { many })
}

#[cfg(test)]
pub(crate) mod tests {
    use api::etcdserverpb::{InternalRaftRequest, PutRequest};
    use backend::Backend;
    use membership::{Change, Membership, bootstrap_entries};
    use platform::SeededRng;
    use prost::Message as _;
    use raftpb::conf::decode_conf_change;
    use raftpb::{Entry, HardState};
    use testplatform::{Fault, FaultOperation, MemDisk};
    use wal::Metadata;

    use super::*;

    const SPACE: u64 = 1 << 40;

    fn seed() -> Membership {
        let urls = |name: &str| (name.to_owned(), vec![format!("http://{name}:2380")]);
        let by_name = ["a", "b", "c"].map(urls).into();
        Membership::seed(&by_name, "test", 1).expect("three members")
    }

    fn id(name: &str) -> MemberId {
        seed().member_by_name(name).expect("a, b or c").id
    }

    /// An entry that puts its index as a key.
    fn put(index: u64) -> Entry {
        let put = PutRequest { key: index.to_string().into(), ..PutRequest::default() };
        let request = InternalRaftRequest { put: Some(put), ..InternalRaftRequest::default() };
        Entry { term: 1, index, data: request.encode_to_vec().into(), ..Entry::default() }
    }

    /// The number of keys, the revision and the last compaction, as a member finds them.
    fn data(disk: &Arc<dyn Disk>, paths: &Paths) -> (u64, i64, i64) {
        let (backend, mut writer, _) =
            Backend::open(disk.clone(), &paths.database(), backend::Options::default())
                .expect("a database");
        let (store, _, _) = mvcc::Mvcc::open(backend, &mut writer).expect("valid records");
        (store.keys() as u64, store.revision(), store.compact_revision())
    }

    /// Creates the disk of a member with a number of log entries in term 1 and this commit index.
    pub(crate) fn disk_of(disk: &Arc<dyn Disk>, name: &str, entries: u64, committed: u64) -> Paths {
        let paths = Paths { data_dir: format!("/{name}").into(), wal_dir: None };
        disk.create_dir_all(&paths.snap()).expect("a folder");
        let local = id(name);
        let cluster = seed().cluster_id();
        let metadata = Metadata { node_id: local.0, cluster_id: cluster };
        let mut wal = Wal::create(disk.clone(), &paths.wal(), metadata).expect("a log");
        let mut log = bootstrap_entries(&seed());
        log.extend((4..=entries).map(put));
        let state = HardState { term: 1, vote: 0, commit: committed };
        wal.save(Some(&state), &log).expect("saved");
        wal.close().expect("closed");
        // Each copy would read the 64 MB that are preallocated.
        let segment = paths.wal().join("0000000000000000-0000000000000000.wal");
        let segment = disk.open(&segment, OpenMode::ReadWrite).expect("a segment");
        segment.set_len(1 << 16).and_then(|()| segment.sync_all()).expect("a shorter one");

        let options = backend::Options::default();
        let (backend, mut writer, mut committer) =
            Backend::open(disk.clone(), &paths.database(), options).expect("a database");
        let mut membership =
            Membership::load(&backend.view(), cluster, local, 1).expect("an empty one");
        for entry in &log[..3] {
            let change = decode_conf_change(entry).expect("a conf change");
            membership.apply(&Change::decode(&change).expect("an addition"), &mut writer);
            writer.end_entry(entry.index, entry.term);
        }
        committer.commit().expect("committed");
        paths
    }

    /// Adds keys that fill several pages, without entries in the log.
    pub(crate) fn add_accounts(disk: &Arc<dyn Disk>, paths: &Paths) {
        let (backend, mut writer, mut committer) =
            Backend::open(disk.clone(), &paths.database(), backend::Options::default())
                .expect("a database");
        let (_, mut keys, _) = mvcc::Mvcc::open(backend, &mut writer).expect("valid records");
        for number in 0..40 {
            let value = format!("balance={number:02}{:900}", "");
            let mut txn = keys.txn(&mut writer);
            txn.put(format!("account-{number}").into(), value.into(), 0).expect("a put");
            txn.end();
        }
        writer.end_local();
        committer.commit().expect("committed");
    }

    /// Changes one bit of the first occurrence of a text.
    pub(crate) fn flip(disk: &Arc<dyn Disk>, path: &Path, text: &[u8]) {
        let bytes = platform::read_all(&**disk, path, u64::MAX).expect("a file");
        let at = bytes.windows(text.len()).position(|seen| seen == text).expect("the text");
        let file = disk.open(path, OpenMode::ReadWrite).expect("a file");
        file.write_all_at(&[bytes[at] ^ 1], at as u64).expect("written");
    }

    fn options_for(paths: &[&Paths], member: MemberId) -> Options {
        Options {
            paths: paths.iter().map(|paths| (*paths).clone()).collect(),
            target: Some((member, seed().cluster_id())),
            copy_to: None,
            uncommitted: Uncommitted::Keep,
            accept_loss: false,
        }
    }

    fn run(disk: &Arc<dyn Disk>, options: &Options, free: u64) -> Result<String> {
        let mut output = String::new();
        let time = Duration::from_secs(7);
        recover(disk, options, time, &|_| Ok(free), &mut |text| output.push_str(text))?;
        Ok(output)
    }

    fn error_text(disk: &Arc<dyn Disk>, options: &Options, free: u64) -> String {
        format!("{:#}", run(disk, options, free).expect_err("the command fails"))
    }

    fn memory() -> Arc<dyn Disk> {
        Arc::new(MemDisk::new())
    }

    #[test]
    fn uncommitted_entries_are_kept_unless_dropping_is_requested() {
        for (uncommitted, last, text) in [
            (
                Uncommitted::Keep,
                9,
                "its last 2 entries, which it does not know to be committed, will be kept",
            ),
            (Uncommitted::Drop, 7, "will be dropped, although they may have been acknowledged"),
        ] {
            let disk = memory();
            let paths = disk_of(&disk, "a", 9, 7);
            let mut options = options_for(&[&paths], id("a"));
            options.uncommitted = uncommitted;
            let output = run(&disk, &options, SPACE).expect("the IDs match");
            assert!(output.contains(text), "{output}");
            let after = survey(&disk, &paths).expect("a valid data directory");
            // Followed by two empty entries and two removals; all entries are committed.
            assert_eq!((after.last_index(), after.committed()), (last + 4, last + 4));
            let (keys, revision, compacted) = data(&disk, &paths);
            assert_eq!((keys, compacted), (last - 3, revision));
            assert!(revision > 1_000_000_000 && after.revision == revision, "{revision}");
            assert_eq!(after.members.len(), 1);
            assert_eq!(after.members[0].id, id("a"));
            let copy = Paths { data_dir: "/a.before-recover-7".into(), wal_dir: None };
            assert_eq!(survey(&disk, &copy).expect("the copy").last_index(), 9);
            // As if it was interrupted after its last write.
            let marker = Path::new("/a/member/recovering");
            disk.open(marker, OpenMode::CreateNew).expect("it was removed");
            let again = run(&disk, &options, SPACE).expect("the IDs match");
            assert!(!disk.exists(marker).expect("a look"));
            assert!(
                again.contains("is already the only member") && again.contains("Nothing to do"),
                "{again}"
            );
        }
    }

    #[test]
    fn a_snapshot_whose_entries_arrived_instead_is_not_needed() {
        let disk = memory();
        let paths = disk_of(&disk, "a", 3, 3);
        let start = wal::SnapshotRecord::default();
        let (mut wal, _) = Wal::open(disk.clone(), &paths.wal(), start).expect("a log");
        let conf_state = Some(raftpb::ConfState::default());
        wal.save_snapshot(&wal::SnapshotRecord { index: 7, term: 1, conf_state }).expect("saved");
        let log: Vec<Entry> =
            (4..=9).map(|index| Entry { term: 1, index, ..Entry::default() }).collect();
        wal.save(Some(&HardState { term: 1, vote: 0, commit: 9 }), &log).expect("saved");
        wal.close().expect("closed");

        run(&disk, &options_for(&[&paths], id("a")), SPACE).expect("the log has all entries");
        let after = survey(&disk, &paths).expect("a valid data directory");
        assert_eq!((after.snapshot.index, after.committed()), (10, 13));
        assert_eq!(after.members.len(), 1);
    }

    #[test]
    fn a_recovery_that_a_power_failure_interrupts_is_completed_by_the_next_one() {
        for uncommitted in [Uncommitted::Keep, Uncommitted::Drop] {
            for after in 0.. {
                let memory = MemDisk::new();
                let disk: Arc<dyn Disk> = Arc::new(memory.clone());
                let paths = disk_of(&disk, "a", 12, 7);
                let mut options = Options { uncommitted, ..options_for(&[&paths], id("a")) };
                let operation = FaultOperation::Sync;
                memory.inject(Fault { operation, after, forever: true, os_error: 5 });
                let is_complete = run(&disk, &options, SPACE).is_ok();
                memory.clear_faults();

                let disk: Arc<dyn Disk> = Arc::new(memory.crashed(&mut SeededRng::new(after)));
                let is_marked = || disk.exists(Path::new("/a/member/recovering")).expect("a look");
                let found = survey(&disk, &paths).expect("a valid data directory");
                let is_untouched = (found.applied.index, found.last_index()) == (3, 12);
                assert!(is_untouched || found.members.len() == 1 || is_marked(), "{after}");
                options.copy_to = Some("/second".into());
                run(&disk, &options, SPACE).unwrap_or_else(|error| panic!("{after}: {error:#}"));
                assert!(!is_marked(), "{after}");
                let (keys, revision, _) = data(&disk, &paths);
                assert_eq!(keys, if uncommitted == Uncommitted::Keep { 9 } else { 4 }, "{after}");
                assert!(revision > 1_000_000_000, "{after}: {revision}");
                let found = survey(&disk, &paths).expect("a valid data directory");
                assert!(found.members.len() == 1 && found.snapshot.index > 0, "{after}");
                if is_complete {
                    break;
                }
            }
        }
    }

    #[test]
    fn a_complete_log_rebuilds_the_database_unless_it_has_a_recovery() {
        for is_missing in [false, true] {
            let disk = memory();
            let paths = disk_of(&disk, "a", 9, 9);
            let start = wal::SnapshotRecord::default();
            let (mut wal, _) = Wal::open(disk.clone(), &paths.wal(), start).expect("a log");
            let conf_state = Some(seed().conf_state().clone());
            let record = wal::SnapshotRecord { index: 7, term: 1, conf_state };
            wal.save_snapshot(&record).and_then(|()| wal.close()).expect("saved");
            if is_missing {
                disk.remove_file(&paths.database()).expect("the database exists");
            } else {
                // A database of another history, which lacks the keys of its entries.
                let (_, mut writer, mut committer) =
                    Backend::open(disk.clone(), &paths.database(), backend::Options::default())
                        .expect("a database");
                writer.end_entry(6, 1);
                committer.commit().expect("committed");
            }
            run(&disk, &options_for(&[&paths], id("a")), SPACE).expect("the log has all entries");
            assert_eq!(data(&disk, &paths).0, 6);

            // A replay would end at the revision from before the recovery.
            let copy = Path::new("/a.before-recover-7/member/snap/db");
            disk.rename(copy, &paths.database()).expect("the copy");
            survey(&disk, &paths).expect_err("the database is too old");
        }
    }

    #[test]
    fn names_and_paths_stay_text() {
        let disk = memory();
        let mut found = survey(&disk, &disk_of(&disk, "a", 3, 3)).expect("a valid data directory");
        for member in &mut found.members {
            member.name = "m\x1b[2J\n".to_owned();
        }
        for (path, word) in [
            ("/a-1/b", "/a-1/b"),
            ("a b;'$x\\", r"'a b;'\''$x\'"),
            ("a'\x1b\\\n", r"$'a\x27\x1b\x5c\x0a'"),
        ] {
            found.paths = Paths { data_dir: path.into(), wal_dir: Some(path.into()) };
            let text =
                describe(&found) + &suggestion(std::slice::from_ref(&found), Uncommitted::Keep);
            assert!(text.contains(&format!("--data-dir {word} --wal-dir {word} ")), "{text}");
            assert!(text.contains(r"m\x1b[2J\x0a") && !text.contains('\x1b'), "{text}");
        }
    }

    #[test]
    fn nothing_is_changed_without_space_for_the_copy() {
        let disk = memory();
        let paths = disk_of(&disk, "a", 9, 9);
        let text = error_text(&disk, &options_for(&[&paths], id("a")), 100);
        assert!(text.contains("nothing was changed: not enough space for the copy"), "{text}");
        assert_eq!(survey(&disk, &paths).expect("a valid data directory").last_index(), 9);
    }

    #[test]
    fn an_error_about_wrong_ids_lists_the_ids_of_the_disks() {
        let disk = memory();
        let paths = disk_of(&disk, "a", 9, 9);
        let mut wrong = options_for(&[&paths], id("b"));
        let there = format!("found: member {} of cluster {:x}", id("a"), seed().cluster_id());
        assert!(error_text(&disk, &wrong, SPACE).contains(&there));
        wrong.target = Some((id("a"), 1));
        assert!(error_text(&disk, &wrong, SPACE).contains(&there));
    }

    #[test]
    fn the_disk_of_a_removed_member_is_not_recovered_or_suggested() {
        let disk = memory();
        let paths = disk_of(&disk, "a", 9, 9);
        let options = backend::Options::default();
        let (backend, mut writer, mut committer) =
            Backend::open(disk.clone(), &paths.database(), options).expect("a database");
        let cluster = seed().cluster_id();
        let mut membership =
            Membership::load(&backend.view(), cluster, id("a"), 1).expect("three members");
        let removal = raftpb::conf::Change::Remove(id("a")).to_conf_change(0);
        membership.apply(&Change::decode(&removal).expect("a removal"), &mut writer);
        writer.end_entry(9, 1);
        committer.commit().expect("committed");
        drop((backend, writer, committer));

        let mut options = options_for(&[&paths], id("a"));
        options.accept_loss = true;
        let text = error_text(&disk, &options, SPACE);
        let removed = format!("member {} was removed from cluster {cluster:x}", id("a"));
        assert!(text.contains(&removed), "{text}");
        assert!(text.contains("Nothing was changed"), "{text}");
        assert_eq!(survey(&disk, &paths).expect("a valid data directory").last_index(), 9);

        options.target = None;
        let shown = run(&disk, &options, SPACE).expect("the disks are shown");
        assert!(shown.contains("None of the disks can be recovered"), "{shown}");
    }

    #[test]
    fn a_damaged_database_is_named_and_not_recovered_or_suggested() {
        // The survey itself reads the last key, but not the other one.
        for number in ["10", "39"] {
            let disk = memory();
            let intact = disk_of(&disk, "a", 6, 6);
            let damaged = disk_of(&disk, "b", 9, 6);
            add_accounts(&disk, &damaged);
            flip(&disk, &damaged.database(), format!("balance={number}").as_bytes());
            let mut options = options_for(&[&intact, &damaged], id("b"));
            options.accept_loss = true;
            let mut output = String::new();
            let mut show = |text: &str| output.push_str(text);
            let result = recover(&disk, &options, Duration::ZERO, &|_| Ok(SPACE), &mut show);
            let error = format!("{:#}", result.expect_err("damage"));
            assert!(error.contains("is damaged") && error.contains("rebuilds it"), "{error}");
            assert!(output.contains(&format!("key \"account-{number}\"")), "{output}");
            assert!(!disk.exists(Path::new("/b.before-recover-0")).expect("a look"));
            if number == "10" {
                let shown = run(&disk, &Options { target: None, ..options }, SPACE).expect("shown");
                assert!(shown.contains(&format!("--member-id {}", id("a"))), "{shown}");
            }

            disk.remove_file(&damaged.database()).expect("the database exists");
            run(&disk, &options_for(&[&damaged], id("b")), SPACE).expect("the log is complete");
        }
    }

    #[test]
    fn a_disk_in_use_is_not_recovered() {
        let disk = memory();
        let paths = disk_of(&disk, "a", 9, 9);
        let options = backend::Options::default();
        let running = Backend::open(disk.clone(), &paths.database(), options).expect("a database");
        let text = error_text(&disk, &options_for(&[&paths], id("a")), SPACE);
        assert!(text.contains("/a is in use"), "{text}");
        drop(running);
        run(&disk, &options_for(&[&paths], id("a")), SPACE).expect("the disk is not in use");
    }

    #[test]
    fn a_recovery_with_avoidable_loss_is_refused() {
        let disk = memory();
        let short = disk_of(&disk, "a", 6, 6);
        let long = disk_of(&disk, "b", 9, 6);
        let mut options = options_for(&[&short, &long], id("a"));
        let text = error_text(&disk, &options, SPACE);
        assert!(text.contains("the disks of 2 of 3 voters exist"), "{text}");
        let more =
            format!("member {} has 3 entries that member {} does not have", id("b"), id("a"));
        assert!(text.contains(&more), "{text}");
        options.target = None;
        let shown = run(&disk, &options, SPACE).expect("the disks are shown");
        assert!(shown.contains(&format!("--member-id {}", id("b"))), "{shown}");
        options.target = Some((id("a"), seed().cluster_id()));
        options.accept_loss = true;
        run(&disk, &options, SPACE).expect("the loss is accepted");
    }
}
