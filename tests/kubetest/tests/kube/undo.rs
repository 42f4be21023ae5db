//! `quorate-backup undo` under a real API server and all its controllers.
//!
//! A namespace and a custom type are deleted twice. They return first from the store's history, and
//! after a compaction from a backup and its archive.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use testkit::process::{Log, Process};
use testkit::{Cluster, Kind, Spec, eventually, quorate, tool};

use crate::control::{Control, run, until};

const DEADLINE: Duration = Duration::from_secs(180);

/// The types of the objects that must return.
const TYPES: &str = "configmaps,secrets,serviceaccounts,services,deployments,replicasets,widgets";
const SCOPES: [&str; 2] = ["--namespace=shop", "--resource=gadgets.example.com"];

const ENCRYPTION: &str = "apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources:
  - resources: [secrets]
    providers: [{aescbc: {keys: [{name: test, secret: b25seSB0aGlzIHRlc3QgdXNlcyB0aGlzIGtleS4uLi4=}]}}]
";

/// The part that `make test-all` runs.
pub(crate) fn slice() {
    let mut world = World::start("quorate", 10, 0);
    world.delete_and_undo_twice();
}

/// 1,000 objects in a store of 1 GB, with each program. They must still exist five minutes later.
pub(crate) fn whole() {
    let mut worlds = ["quorate", "etcd", "etcd-3.5.37"].map(|program| {
        let mut world = World::start(program, 200, 100_000);
        let [history, backup] = world.delete_and_undo_twice();
        kubetest::figures::publish(&format!(
            "undo of {} objects with {program}: from the history {history}; from a backup of 1 GB {backup}\n",
            world.uids.len()
        ));
        world
    });
    std::thread::sleep(Duration::from_secs(300));
    worlds.iter_mut().for_each(World::check);
}

/// The longest ones of the two commands.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Times {
    without_wait: Duration,
    /// For the garbage collector, because the command follows the deletion at once.
    wait: Duration,
}

impl fmt::Display for Times {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.1?} and a wait of {:?}", self.without_wait, self.wait)
    }
}

struct World {
    control: Control,
    _archiver: Process,
    cluster: Cluster,
    /// By kind, namespace and name.
    uids: BTreeMap<String, String>,
}

impl World {
    /// Each family has five objects, and each filler 10 kB.
    fn start(program: &str, families: usize, fillers: usize) -> Self {
        let kind = if program == "quorate" { Kind::Quorate } else { Kind::Etcd };
        let mut cluster =
            Cluster::prepare(&Spec::of(kind, 1)).expect("the tools were found before");
        cluster.members[0].program =
            (kind == Kind::Etcd).then(|| tool(program).expect("a release of etcd"));
        cluster.start_all();
        let url = cluster.members[0].client_url.clone();
        if fillers > 0 {
            let sizes = [format!("--total={fillers}"), format!("--key-space-size={fillers}")];
            let flags = [
                "bench",
                "put",
                "--sequential-keys",
                "--val-size=10000",
                "--clients=20",
                "--endpoints",
                &url,
            ];
            run(Command::new(quorate()).args(flags).args(sizes));
        }
        let encryption = cluster.dir().join("encryption.yaml");
        std::fs::write(&encryption, ENCRYPTION).unwrap();
        let dir = cluster.dir().join("control");
        let mut control = Control::start_api_server(
            &dir,
            vec![
                format!("--etcd-servers={url}"),
                format!("--encryption-provider-config={}", encryption.display()),
                "--etcd-compaction-interval=0".to_owned(),
            ],
        );

        std::fs::create_dir(cluster.dir().join("store")).unwrap();
        let mut log = Log::new(cluster.dir().join("schedule.log"));
        let mut schedule = backup(&cluster, "schedule");
        schedule.args(["--archive", "--interval-ms=250", "--schedule=0 0 29 2 *", "--machine=a"]);
        schedule.arg(format!("--listen=127.0.0.1:{}", testkit::ports::free()));
        let archiver = Process::spawn_logged(&mut schedule, &mut log);
        eventually("the first backup", DEADLINE, || {
            let text = log.text();
            (text.contains("saved and verified") && text.contains("archiving"))
                .then_some(())
                .ok_or(text)
        });

        create_objects(&control, cluster.dir().join("objects.json"), families);
        control.start_controllers(&dir, "*");
        let mut world = Self { control, _archiver: archiver, cluster, uids: BTreeMap::new() };
        world.await_controllers();
        world.uids = world.read_uids();
        world
    }

    fn delete_and_undo_twice(&mut self) -> [Times; 2] {
        [false, true].map(|compacts| {
            let is_done = AtomicBool::new(false);
            let bystanders =
                ["get", "configmap/kept", "namespace/other", "--namespace=other", "--output=json"];
            let before = self.kubectl(&bystanders);
            let time = std::thread::scope(|threads| {
                let round = threads.spawn(|| {
                    let time = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
                        self.round(compacts)
                    }));
                    is_done.store(true, Ordering::Relaxed);
                    time.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
                });
                for count in (0..).take_while(|_| !is_done.load(Ordering::Relaxed)) {
                    let label = format!("count={count}");
                    self.kubectl(&[
                        "label",
                        "--overwrite",
                        "--namespace=other",
                        "configmap/busy",
                        &label,
                    ]);
                }
                round.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
            });
            assert_eq!(self.kubectl(&bystanders), before);
            self.check();
            time
        })
    }

    fn round(&self, compacts: bool) -> Times {
        self.kubectl(&["delete", "--wait=false", "namespace/shop", "crd/gadgets.example.com"]);
        // The controller deletes the types in any order, and this one fills the collector's queue.
        self.kubectl(&["delete", "--raw=/apis/example.com/v1/namespaces/shop/widgets"]);
        let held = ["get", "--namespace=shop", "configmaps", "--output=name"];
        eventually("the deletion", DEADLINE, || {
            let names = self.kubectl(&held);
            (names == "configmap/held\n").then_some(()).ok_or(names)
        });
        let output = backup(&self.cluster, "undo")
            .args([SCOPES[0], &self.flag_of_list(SCOPES[0]), "--yes"])
            .output();
        let errors = String::from_utf8(output.unwrap().stderr).unwrap();
        assert!(errors.contains("Namespace shop is still being deleted"), "{errors}");
        let patch = r#"--patch={"metadata": {"finalizers": null}}"#;
        self.kubectl(&["patch", "--namespace=shop", "configmap/held", "--type=merge", patch]);
        let deleted = [
            "get",
            "--ignore-not-found",
            "namespace/shop",
            "crd/gadgets.example.com",
            "--output=name",
        ];
        eventually("the end of the deletion", DEADLINE, || {
            let names = self.kubectl(&deleted);
            names.is_empty().then_some(()).ok_or(names)
        });
        if compacts {
            let etcdctl = self.cluster.etcdctl();
            let revision = etcdctl.json(&["get", "none"])["header"]["revision"].as_i64().unwrap();
            eventually("the archive", DEADLINE, || {
                let list = run(&mut backup(&self.cluster, "list"));
                let end =
                    list.lines().next().and_then(|line| line.rsplit(' ').next()?.parse().ok());
                (end >= Some(revision)).then_some(()).ok_or(list)
            });
            etcdctl.ok(&["compact", &revision.to_string()]);
        }
        let undo = |scope: &str| {
            let revision = self.flag_of_list(scope);
            let start = Instant::now();
            let result =
                backup(&self.cluster, "undo").args([scope, &revision, "--yes"]).output().unwrap();
            let time = start.elapsed();
            let output = String::from_utf8([result.stdout, result.stderr].concat()).unwrap();
            println!("{output}");
            assert!(result.status.success());
            assert_eq!(output.contains("and its archive"), compacts, "{output}");
            assert!(output.contains("To undo this:\n  kubectl "), "{output}");
            let wait = output.split_once("so the writes wait ").map(|(_, rest)| rest.split(' '));
            let seconds = wait.map_or(0, |mut words| words.next().unwrap().parse().unwrap());
            let wait = Duration::from_secs(seconds);
            Times { without_wait: time - wait, wait }
        };
        let [first, second] = SCOPES.map(undo);
        Times { wait: first.wait.max(second.wait), ..first.max(second) }
    }

    /// The flag `--revision` of the last deletion of the whole scope.
    fn flag_of_list(&self, scope: &str) -> String {
        let list = run(backup(&self.cluster, "undo").arg(scope));
        println!("{list}");
        let is_whole = |line: &&str| {
            line.contains("Namespace shop") || line.contains("CustomResourceDefinition gadgets")
        };
        let line = list.lines().rfind(is_whole).expect("the deletion");
        line.split(' ').find(|word| word.starts_with("--revision=")).expect("a flag").to_owned()
    }

    fn check(&mut self) {
        self.await_controllers();
        assert_eq!(self.read_uids(), self.uids);
        until(
            &self.control,
            &["get", "--namespace=shop", "secret/secret-0", "--output=jsonpath={.data.a}"],
            "c2VjcmV0",
        );
        self.control.assert_running();
        self.cluster.members[0].assert_no_exit();
    }

    /// The Deployment has its Pod, and the garbage collector has reached the end of its queue.
    fn await_controllers(&self) {
        let orphan = object("ConfigMap", "shop", "orphan", Some(("ConfigMap", "absent", "0000")));
        create(&self.control, &self.cluster.dir().join("orphan.json"), &[orphan]);
        let words =
            ["get", "--namespace=shop", "--ignore-not-found", "configmap/orphan", "--output=name"];
        until(&self.control, &words, "");
        let words = [
            "get",
            "--namespace=shop",
            "pods",
            "--output=jsonpath={.items[*].metadata.labels.app}",
        ];
        until(&self.control, &words, "web");
    }

    fn read_uids(&self) -> BTreeMap<String, String> {
        let lists = [
            vec!["get", "--namespace=shop", TYPES],
            vec!["get", "--namespace=other", "gadgets"],
            vec!["get", "namespace/shop", "crd/gadgets.example.com"],
        ];
        let read =
            |words: Vec<&str>| uids(&self.kubectl(&[&words[..], &["--output=json"]].concat()));
        lists.into_iter().flat_map(read).collect()
    }

    fn kubectl(&self, words: &[&str]) -> String {
        self.control.kubectl(words).unwrap()
    }
}

fn backup(cluster: &Cluster, command: &str) -> Command {
    let mut backup = Command::new(quorate().with_file_name("quorate-backup"));
    backup
        .env_clear()
        .env("TMPDIR", cluster.dir())
        .env("ETCDCTL_ENDPOINTS", &cluster.members[0].client_url);
    backup.args([command, "--directory=all", "--store"]).arg(cluster.dir().join("store"));
    backup
}

/// A Widget owns a ConfigMap with a finalizer, which owns a Secret and another ConfigMap.
fn create_objects(control: &Control, file: PathBuf, families: usize) {
    let definition = |plural: &str, kind: &str| {
        let schema = json!({"openAPIV3Schema": {"type": "object"}});
        json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": {"name": format!("{plural}.example.com")},
            "spec": {"group": "example.com", "scope": "Namespaced", "names": {"plural": plural, "kind": kind},
                "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}]}})
    };
    let with = |mut object: Value, field: &str, value: Value| {
        object[field] = value;
        object
    };
    let template = json!({"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [{"name": "a", "image": "a"}]}});
    let deployment = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"namespace": "shop", "name": "web"},
        "spec": {"selector": {"matchLabels": {"app": "web"}}, "template": template}});
    let service = json!({"type": "NodePort", "selector": {"app": "web"}, "ports": [{"port": 80}]});
    let mut held = object("ConfigMap", "shop", "held", None);
    held["metadata"]["finalizers"] = json!(["example.com/hold"]);
    create(
        control,
        &file,
        &[
            definition("widgets", "Widget"),
            definition("gadgets", "Gadget"),
            object("Namespace", "", "shop", None),
            object("Namespace", "", "other", None),
            object("ConfigMap", "other", "kept", None),
            object("Secret", "other", "kept", None),
            object("ConfigMap", "other", "busy", None),
            with(object("Service", "shop", "web", None), "spec", service),
            deployment,
            held,
        ],
    );
    control.kubectl(&["wait", "--for=condition=Established", "crd", "--all"]).unwrap();

    let mut uids = BTreeMap::<String, String>::new();
    let levels: [&[_]; 3] = [
        &[("Widget", "shop", "widget", None), ("Gadget", "other", "gadget", None)],
        &[
            ("ConfigMap", "shop", "middle", Some(("Widget", "widget"))),
            ("ConfigMap", "shop", "side", Some(("Widget", "widget"))),
            ("Gadget", "other", "part", None),
        ],
        &[
            ("ConfigMap", "shop", "leaf", Some(("ConfigMap", "middle"))),
            ("Secret", "shop", "secret", Some(("ConfigMap", "middle"))),
        ],
    ];
    for level in levels {
        let mut objects = Vec::new();
        for (number, (kind, namespace, name, owner)) in
            (0..families).flat_map(|number| level.iter().map(move |member| (number, member)))
        {
            let owner = owner.map(|(kind, name)| (kind, format!("{name}-{number}")));
            let owner = owner.as_ref().map(|(kind, name)| {
                (*kind, &**name, &*uids[&format!("{kind} {namespace}/{name}")])
            });
            let mut object = object(kind, namespace, &format!("{name}-{number}"), owner);
            match *name {
                // The garbage collector removes this one.
                "middle" => object["metadata"]["finalizers"] = json!(["foregroundDeletion"]),
                "secret" => object["stringData"] = json!({"a": "secret"}),
                _ => {}
            }
            objects.push(object);
        }
        uids.extend(create(control, &file, &objects));
    }
}

fn object(kind: &str, namespace: &str, name: &str, owner: Option<(&str, &str, &str)>) -> Value {
    let version = |kind: &str| if kind.ends_with("dget") { "example.com/v1" } else { "v1" };
    let owner = owner.map(|(kind, name, uid)| json!({"apiVersion": version(kind), "kind": kind, "name": name, "uid": uid}));
    let metadata =
        json!({"namespace": namespace, "name": name, "ownerReferences": Vec::from_iter(owner)});
    json!({"apiVersion": version(kind), "kind": kind, "metadata": metadata})
}

/// Returns the UIDs.
fn create(
    control: &Control,
    file: &std::path::Path,
    objects: &[Value],
) -> BTreeMap<String, String> {
    std::fs::write(file, json!({"apiVersion": "v1", "kind": "List", "items": objects}).to_string())
        .unwrap();
    uids(
        &control
            .kubectl(&["create", "--validate=false", "--output=json", "-f", file.to_str().unwrap()])
            .unwrap(),
    )
}

/// kubectl prints a list, or one object after the other.
fn uids(output: &str) -> BTreeMap<String, String> {
    let values =
        serde_json::Deserializer::from_str(output).into_iter::<Value>().map(Result::unwrap);
    let objects =
        values.flat_map(|value| value["items"].as_array().cloned().unwrap_or(vec![value]));
    let entry = |object: Value| {
        let [kind, namespace, name, uid] =
            ["/kind", "/metadata/namespace", "/metadata/name", "/metadata/uid"]
                .map(|path| object.pointer(path).and_then(Value::as_str).unwrap_or_default());
        (format!("{kind} {namespace}/{name}"), uid.to_owned())
    };
    objects.map(entry).collect()
}
