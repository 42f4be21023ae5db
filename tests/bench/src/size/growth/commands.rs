//! The commands of the table. Those that are clients also run against etcd.

use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use api::etcdserverpb as pb;

use super::{CONSTANT, LINEAR, Row, Times};
use crate::compare::{Side, program};
use crate::size::Flags;
use crate::size::backup::Backup;
use crate::size::store::{PREFIX, PREFIX_END, Store};

/// There is one old backup for this many keys.
const KEYS_PER_BACKUP: u64 = 3000;

/// An undo of ten times as many keys may take this much longer.
const UNDO_GROWTH: f64 = 12.0;

/// The most that `--retention-count` accepts.
const RETENTION_COUNT_MAX: u64 = 10_000;

/// Saves old backups while the store is empty. Returns the flags of their schedule, if there are any.
pub(super) fn prepare(store: &Store, flags: &Flags, keys: u64) -> Result<Option<[String; 2]>> {
    if store.side != Side::Quorate {
        return Ok(None);
    }
    let Some(program) = &flags.backup_program else { return Ok(None) };
    let dir = store.dir().canonicalize()?.join("scheduled");
    std::fs::create_dir(&dir)?;
    let place = [format!("--store={}", dir.display()), "--directory=old".to_owned()];
    for _ in 0..=keys / KEYS_PER_BACKUP {
        schedule(program, store, &place, RETENTION_COUNT_MAX)?;
    }
    Ok(Some(place))
}

pub(super) fn run(
    times: &mut Times<'_>,
    flags: &Flags,
    backups: Option<[String; 2]>,
) -> Result<()> {
    let store = times.store;
    let quorate = program(flags.program.clone())?;
    let endpoints = format!("--endpoints={}", store.endpoint());
    for (name, growth) in [
        ("explain", CONSTANT),
        ("top --once --window=1", LINEAR),
        ("migrate check", CONSTANT),
        ("migrate verify", LINEAR),
    ] {
        let words: Vec<&str> = name.split(' ').chain([endpoints.as_str()]).collect();
        times.add(name, growth, 1, || execute(&quorate, &words));
    }
    let Some(program) = &flags.backup_program else { return Ok(()) };
    let mut saved = None;
    times.add("backup save", LINEAR, 1, || {
        Backup::save(program, store).map(|backup| saved = Some(backup))
    });
    times.add("backup restore", LINEAR, 1, || {
        saved.as_ref().context("no backup")?.restore().map(drop)
    });
    let restored = store.dir().join("backup/data");
    let restored = restored.to_string_lossy();
    times.add("util check", LINEAR, 1, || execute(&quorate, &["util", "check", &restored]));
    let database = format!("--snapshot={restored}/member/snap/db");
    times.add("top --snapshot", LINEAR, 1, || execute(&quorate, &["top", &database]));
    if let Some(place) = backups {
        times.add("backup list", LINEAR, 1, || execute(program, &["list", &place[0], &place[1]]));
        times.add("backup with retention", LINEAR, 1, || schedule(program, store, &place, 7));
    }
    Ok(())
}

/// Deletes all keys, and puts them back.
pub(super) fn undo(times: &mut Times<'_>, flags: &Flags) -> Result<()> {
    let Some(program) = &flags.backup_program else { return Ok(()) };
    let store = times.store;
    let revision = store.status()?.header.context("a status has no header")?.revision;
    let delete =
        pb::DeleteRangeRequest { key: PREFIX.into(), range_end: PREFIX_END.into(), prev_kv: false };
    store.download("/etcdserverpb.KV/DeleteRange", &delete)?;
    let endpoints = format!("--endpoints={}", store.endpoint());
    let scratch = format!("--scratch-dir={}", store.dir().display());
    let list = ["undo", &endpoints, &scratch, "--prefix", PREFIX];
    times.add("undo: list", LINEAR, 1, || execute(program, &list));
    let revision = format!("--revision={revision}");
    times.add("undo", UNDO_GROWTH, 1, || {
        execute(program, &[&list[..], &[&revision, "--yes"]].concat())
    });
    Ok(())
}

/// Searches the audit log of a new store, in which the keys are written again.
pub(super) fn audit(mut store: Store, flags: &Flags, keys: u64) -> Result<Vec<Row>> {
    let quorate = program(flags.program.clone())?;
    let log = store.dir().canonicalize()?.join("audit.log").display().to_string();
    store.restart_with(&format!("--audit-log-path={log}"))?;
    store.fill(keys, 0, 0)?;
    let mut times = Times { store: &store, keys, rows: Vec::new() };
    let key = format!("--key={PREFIX}key-0000000000000000");
    times.add("audit", LINEAR, 1, || execute(&quorate, &["audit", &key, &log]));
    Ok(times.rows)
}

fn schedule(program: &Path, store: &Store, place: &[String; 2], kept: u64) -> Result<()> {
    let endpoints = format!("--endpoints={}", store.endpoint());
    let scratch = format!("--scratch-dir={}", store.dir().display());
    let kept = format!("--retention-count={kept}");
    execute(program, &["schedule", "--now", &place[0], &place[1], &endpoints, &scratch, &kept])
}

fn execute(program: &Path, words: &[&str]) -> Result<()> {
    let mut command = Command::new(program);
    connect::remove_variables(&mut command);
    let output = command.args(words).output();
    let output = output.with_context(|| format!("cannot run {}", program.display()))?;
    let printed = [output.stdout, output.stderr].concat();
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&printed));
    Ok(())
}
