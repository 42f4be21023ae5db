//! Runs each command on a store in which one operation fails, is delayed, or omits entries from a
//! listing, for each operation in turn. No good backup and no needed segment may be lost, and a
//! command that succeeds must have done what it reports.
//!
//! The commands and the store are in this process. The member is real, and idle after the setup.

mod store;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::Result;
use api::etcdserverpb::{PutRequest, PutResponse};
use bytes::Bytes;
use clap::Parser as _;
use futures::TryStreamExt as _;
use object_store::memory::InMemory;
use object_store::{ObjectStore, ObjectStoreExt as _};
use parking_lot::Mutex;
use replica::member::Endpoints;
use replica::wait;
use serde_json::{Value, json};
use testkit::{Cluster, Kind, Spec};
use tokio::runtime::Handle;

use self::store::{Fault, Faulty, Killed, Operation};
use crate::codec::Codec;
use crate::layout::Manifest;
use crate::progress::Progress;
use crate::{Command, Flags, archive, check, delete, list, restore, save, service};

/// The backups of the revisions 2 and 3.
const FIRST: &str = "scheduled-20200101-030000-0000000a";
const SECOND: &str = "scheduled-20200102-030000-0000000b";
/// The end of the archive, and the revision of the member.
const ARCHIVED: i64 = 5;
const CURRENT: i64 = 6;

/// Cases that run at once. An archiver pauses after an error.
const THREADS: usize = 4;

thread_local! {
    static STORE: RefCell<Option<Faulty>> = const { RefCell::new(None) };
}

/// The objects of a command that this module runs, and otherwise the given ones.
pub(crate) fn replace(objects: Box<dyn ObjectStore>) -> Box<dyn ObjectStore> {
    match STORE.with_borrow(Clone::clone) {
        Some(store) => Box::new(store),
        None => objects,
    }
}

#[test]
fn a_save_reports_only_a_complete_backup() {
    with_site(|site, objects| {
        let save = "save --directory=orders/ID --name=new";
        site.with_each_fault(objects, save, save, |after, output| {
            after.assert_good(&[FIRST, SECOND]);
            if let Some(output) = output {
                let manifest: Manifest = serde_json::from_str(output).unwrap();
                assert!(after.good().iter().any(|good| good.key == manifest.key));
            }
        });
        // The manifest alone is no result.
        let snapshot = Content::of(objects).manifest(SECOND).key;
        wait(objects.delete(&snapshot.as_str().into())).unwrap();
        let again = site.ok(objects, &format!("save --directory=orders/ID --name={SECOND}"));
        assert!(!again.contains(&snapshot), "{again}");
    });
}

#[test]
fn the_retention_deletes_only_backups_that_others_replace() {
    with_site(|site, objects| {
        let upload = site.key("snapshots/scheduled-20200103-030000-0000000c.0123abcd.db.gz");
        wait(objects.put(&upload.as_str().into(), "left".into())).unwrap();
        let backup = "schedule --now --directory=orders --retention-count=2";
        site.with_each_fault(objects, backup, backup, |after, output| {
            let new = after.good().iter().filter(|good| good.revision == CURRENT).count();
            after.assert_good(&[FIRST, SECOND][new.min(2)..]);
            if let Some(output) = output {
                after.assert_good(&[output.rsplit(' ').next().unwrap()]);
                assert!(!after.has(FIRST));
            }
        });
    });
}

#[test]
fn a_deletion_keeps_the_other_backup_and_its_segments() {
    with_site(|site, objects| {
        // Without a backup, an archive of this age is deleted as a whole.
        edit(objects, "/head.", |head| head["time"] = json!("2020-01-03T00:00:00Z"));
        for (deleted, kept) in [(FIRST, SECOND), (SECOND, FIRST)] {
            let delete = format!("delete --directory=orders/ID --abandoned --name={deleted}");
            site.with_each_fault(objects, &delete, &delete, |after, output| {
                after.assert_good(&[kept]);
                assert!(output.is_none() || !after.has(deleted));
            });
        }
        // A snapshot that is being verified may be older than the remaining one.
        let manifest = Content::of(objects).manifest(FIRST).key.replace(".db.gz", ".json");
        wait(objects.delete(&manifest.as_str().into())).unwrap();
        let output = site.ok(objects, "delete --directory=orders/ID --name=other");
        assert!(output.contains(" 0 objects"), "{output}");
    });
}

#[test]
fn the_archiver_leaves_no_gap_and_reports_none() {
    with_site(|site, objects| {
        let archive = "archive --directory=orders/ID";
        let rival = format!("delete --directory=orders/ID --name={FIRST}");
        site.with_each_fault(objects, archive, &rival, |after, output| {
            after.assert_good(&[SECOND]);
            let head: Value =
                serde_json::from_slice(&after.0[&site.key("revisions/head.json")]).unwrap();
            assert_eq!((&head["lastGap"], &head["olderGaps"]), (&Value::Null, &json!([])));
            if output.is_some() {
                assert_eq!((&head["revision"], after.complete_from(3)), (&json!(CURRENT), CURRENT));
            }
        });
    });
}

#[test]
fn list_check_and_restore_overlook_nothing() {
    with_site(|site, objects| {
        let rival = format!("delete --directory=orders/ID --name={FIRST}");
        let second = Content::of(objects).manifest(SECOND);
        let check = format!("check --snapshot={}:{}", second.size_bytes, second.key);
        for (command, expected) in [
            (
                "list --directory=orders",
                format!(
                    "revision 3  {}  not encrypted  verified",
                    readable::size(second.size_bytes)
                ),
            ),
            (&check, r#"{"lost":[]}"#.to_owned()),
            ("restore --directory=orders", r#""revision":3"#.to_owned()),
            ("restore --directory=orders --latest", format!(r#""revision":{ARCHIVED}"#)),
        ] {
            site.with_each_fault(objects, command, &rival, |_, output| {
                assert!(output.is_none_or(|output| output.contains(&expected)), "{output:?}");
            });
        }
    });
}

#[test]
fn a_rollback_is_never_overlooked() {
    with_site(|site, objects| {
        // Only this manifest shows that the cluster has had other data.
        for key in Content::of(objects).0.keys().filter(|key| !key.contains(SECOND)) {
            wait(objects.delete(&key.as_str().into())).unwrap();
        }
        edit(objects, SECOND, |manifest| manifest["state"] = json!("another"));
        let backup = "schedule --now --directory=orders --retention-count=1";
        site.with_each_fault(objects, backup, backup, |after, _| assert!(after.has(SECOND)));

        site.ok(objects, backup);
        let restore = "restore --directory=orders";
        let store = Faulty { objects: objects.clone(), ..Faulty::default() };
        assert!(site.run(&store, restore).unwrap_err().to_string().contains("several"));
        for fault in faults_of(&store) {
            let store =
                Faulty { objects: objects.clone(), fault: Some(fault), ..Faulty::default() };
            assert!(site.run(&store, restore).is_err(), "{store}");
        }
    });
}

#[test]
fn a_lasting_fault_of_one_backup_harms_no_other() {
    with_site(|site, objects| {
        let fork = || Faulty { objects: Arc::new(objects.fork()), ..Faulty::default() };
        let snapshot = Content::of(objects).manifest(FIRST).key;
        for hidden in [snapshot.replace(".db.gz", ".json"), snapshot.clone()] {
            let store = Faulty { hidden: Some(hidden), ..fork() };
            site.run(&store, "schedule --now --directory=orders --retention-count=3").unwrap();
            site.run(&store, &format!("delete --directory=orders/ID --name={SECOND}")).unwrap();
            Content::of(&store.objects).assert_good(&[FIRST]);
            assert!(!site.run(&store, "list --directory=orders").unwrap().contains("LOST"));
        }

        for (part, code, state) in [
            (FIRST, "BlobArchived", "ARCHIVED"),
            (FIRST, "AuthorizationFailure", "UNREADABLE"),
            ("/head.", "BlobArchived", "no archive"),
        ] {
            let store = Faulty { refused: Some((part, code)), ..fork() };
            let run = |command: &str| site.run(&store, command);
            run("schedule --now --directory=orders --retention-count=1").unwrap();
            let is_kept = part == FIRST;
            let after = Content::of(&store.objects);
            after.assert_good(&[FIRST][..usize::from(is_kept)]);
            assert!(!after.has(SECOND));
            assert!(run("list --directory=orders").unwrap().contains(state));
            assert!(run("restore --directory=orders").unwrap().contains(r#""revision":6"#));
            let error = run(&format!("restore --directory=orders --backup={FIRST}")).unwrap_err();
            assert_eq!(error.to_string().contains(code), is_kept, "{error}");
        }

        // The head is older than the last segment.
        let store = Faulty { lacks_offsets: true, ..fork() };
        edit(&store.objects, "/head.", |head| head["revision"] = json!(3));
        let list = site.run(&store, "list --directory=orders").unwrap();
        assert!(list.contains(&format!("Z, revision {ARCHIVED}\n")), "{list}");

        // No backup is good, so the newer snapshot stays until another is.
        for key in Content::of(objects).0.keys().filter(|key| key.contains("/snapshots/")) {
            if key.ends_with(".json") {
                wait(objects.delete(&key.as_str().into())).unwrap();
            }
        }
        for has_second in [true, false] {
            site.ok(objects, "schedule --now --directory=orders");
            let after = Content::of(objects);
            assert_eq!((after.has(FIRST), after.has(SECOND)), (false, has_second));
        }
    });
}

/// Runs a test with a member, and with a store that has two backups and an archive.
fn with_site(test: impl FnOnce(&Site, &Arc<InMemory>)) {
    let runtime = replica::runtime().unwrap();
    let _entered = runtime.enter();
    let cluster = Cluster::start(&Spec::of(Kind::Quorate, 1)).unwrap();
    let endpoints = format!("--endpoints={}", cluster.members[0].client_url);
    let words = ["", "archive", "--store=", "--directory=", &endpoints];
    let Command::Archive(flags) = Flags::parse_from(words).command else {
        unreachable!("the command is archive");
    };
    let member = Endpoints::new(&flags.member).connect().unwrap();
    let site = Site { endpoints, id: member.cluster_id.clone(), runtime: runtime.handle().clone() };
    let objects = Arc::new(InMemory::new());
    for revision in 2..=CURRENT {
        site.ok(&objects, "archive --directory=orders/ID");
        let request = PutRequest { key: format!("key-{revision}").into(), ..PutRequest::default() };
        wait(member.unary::<PutResponse>("/etcdserverpb.KV/Put", &request)).unwrap();
        if let Some(name) = [FIRST, SECOND].get(revision as usize - 2) {
            site.ok(&objects, &format!("save --directory=orders/ID --name={name}"));
        }
    }
    test(&site, &objects);
}

#[derive(Clone)]
struct Site {
    endpoints: String,
    id: String,
    runtime: Handle,
}

impl Site {
    /// Runs `command` on copies of `objects`, with each fault of each of its operations. `verify`
    /// gets the objects after it, and its output if it has succeeded.
    fn with_each_fault(
        &self,
        objects: &InMemory,
        command: &str,
        rival: &str,
        verify: impl Fn(&Content, Option<&str>) + Sync,
    ) {
        let attempt = |fault: Option<(usize, Fault)>| {
            let objects = Arc::new(objects.fork());
            let other = (self.clone(), objects.clone(), rival.to_owned());
            let rival = Arc::new(move || drop(other.0.ok(&other.1, &other.2)));
            let store = Faulty { objects, fault, rival: Some(rival), ..Faulty::default() };
            let _context = Context(&store);
            let result = self.run(&store, command);
            assert!(fault.is_some() || result.is_ok(), "{result:?}");
            verify(&Content::of(&store.objects), result.as_deref().ok());
            let log = store.log.lock().operations.clone();
            let failed = fault.and_then(|(number, _)| log.get(number));
            if result.is_err() && failed.is_some_and(|(kind, _)| *kind == Operation::Change) {
                let output = self.ok(&store.objects, command);
                verify(&Content::of(&store.objects), Some(&output));
            }
            wait(store.deliver());
            verify(&Content::of(&store.objects), None);
            faults_of(&store)
        };
        let faults = Mutex::new(attempt(None));
        eprintln!("{} faults for {command}", faults.lock().len());
        let next = || faults.lock().pop();
        std::thread::scope(|scope| {
            for _ in 0..THREADS {
                scope.spawn(|| {
                    let _entered = self.runtime.enter();
                    while let Some(fault) = next() {
                        attempt(Some(fault));
                    }
                });
            }
        });
    }

    fn ok(&self, objects: &Arc<InMemory>, command: &str) -> String {
        self.run(&Faulty { objects: objects.clone(), ..Faulty::default() }, command).unwrap()
    }

    /// An archiver succeeds if it runs until it is killed.
    fn run(&self, store: &Faulty, command: &str) -> Result<String> {
        // Files are synced, which takes no time in memory.
        let dir = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir())?;
        let path = dir.path().display();
        let endpoints = &self.endpoints;
        let own = match command.split(' ').next() {
            Some("save" | "schedule") => format!("{endpoints} --scratch-dir={path}"),
            Some("archive") => format!("{endpoints} --interval-ms=10"),
            Some("restore") => format!(
                "--data-dir={path}/data --name=new --initial-advertise-peer-urls=http://127.0.0.1:1"
            ),
            _ => String::new(),
        };
        let command = command.replace("/ID", &format!("/{}", self.id));
        let line = format!("quorate-backup {command} --store={path} {own}");
        let command = Flags::try_parse_from(line.split_whitespace())?.command;
        let store = store.clone();
        let runtime = self.runtime.clone();
        let thread = std::thread::spawn(move || {
            let _entered = runtime.enter();
            STORE.set(Some(store));
            let progress = Progress::default();
            match command {
                Command::Save(flags) => save::run(&flags, &progress),
                Command::Archive(flags) => archive::run(&flags, &progress),
                Command::Restore(flags) => restore::run(&flags, &progress),
                Command::Delete(flags) => delete::run(&flags),
                Command::Check(flags) => check::run(&flags),
                Command::Schedule(flags) => service::run(flags, None, &progress),
                Command::List(flags) => list::run(&flags),
                other => panic!("{other:?} is not a command of this simulation"),
            }
        });
        thread.join().unwrap_or_else(|panic| {
            assert!(panic.is::<Killed>(), "{line} has panicked");
            Ok(String::new())
        })
    }

    fn key(&self, name: &str) -> String {
        format!("orders/{}/{name}", self.id)
    }
}

/// Prints the fault and the operations of a case that fails.
struct Context<'a>(&'a Faulty);

impl Drop for Context<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("the fault was {}", self.0);
        }
    }
}

/// The objects of a store.
struct Content(BTreeMap<String, Bytes>);

impl Content {
    fn of(objects: &InMemory) -> Self {
        let listed: Vec<_> = wait(objects.list(None).try_collect()).unwrap();
        let read = |key| wait(async { objects.get(&key).await?.bytes().await }).ok();
        let with_data = |key: object_store::path::Path| Some((key.to_string(), read(key)?));
        Self(listed.into_iter().filter_map(|object| with_data(object.location)).collect())
    }

    fn has(&self, name: &str) -> bool {
        self.0.keys().any(|key| key.contains(name))
    }

    /// The manifests whose snapshots are intact.
    fn good(&self) -> Vec<Manifest> {
        let manifests = self.0.values().filter_map(|data| serde_json::from_slice(data).ok());
        let is_intact = |manifest: &Manifest| {
            self.0
                .get(&manifest.key)
                .is_some_and(|data| Codec(None).digest(data) == manifest.sha256)
        };
        manifests.filter(is_intact).collect()
    }

    fn manifest(&self, name: &str) -> Manifest {
        let found = self.good().into_iter().find(|manifest| manifest.key.contains(name));
        found.unwrap_or_else(|| panic!("{name} is lost: {:?}", self.0.keys()))
    }

    /// The last revision that the segments reach from this one.
    fn complete_from(&self, mut revision: i64) -> i64 {
        let names = self.0.keys().filter_map(|key| key.split_once("/revisions/"));
        for (first, last) in names.filter_map(|(_, name)| name.strip_suffix(".gz")?.split_once('-'))
        {
            if first.parse::<i64>().unwrap() <= revision + 1 {
                revision = revision.max(last.parse().unwrap());
            }
        }
        revision
    }

    /// These backups are good, and the archive continues every good one.
    fn assert_good(&self, names: &[&str]) {
        for name in names {
            self.manifest(name);
        }
        for manifest in self.good() {
            let end = self.complete_from(manifest.revision);
            assert!(end >= ARCHIVED, "{} ends at revision {end}", manifest.key);
        }
    }
}

fn faults_of(store: &Faulty) -> Vec<(usize, Fault)> {
    let log = store.log.lock();
    let numbered = log.operations.iter().enumerate();
    let faults = numbered.flat_map(|(number, (operation, _))| {
        operation.faults().into_iter().map(move |fault| (number, fault))
    });
    faults.collect()
}

/// Changes the JSON objects whose keys contain `part`.
fn edit(objects: &InMemory, part: &str, change: impl Fn(&mut Value)) {
    for (key, data) in Content::of(objects).0 {
        if key.contains(part) && key.ends_with(".json") {
            let mut value = serde_json::from_slice(&data).unwrap();
            change(&mut value);
            wait(objects.put(&key.into(), value.to_string().into())).unwrap();
        }
    }
}
