//! Patroni with two PostgreSQL nodes fails over while the store loses its leader.

use std::env::consts::ARCH;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};
use testkit::{eventually, ports};

use super::{PASSWORD, Process, Store, TIMEOUT, USER, installed, python};

/// Each node has namespaces of its own. PostgreSQL refuses to run as root, and the user `nobody` of
/// a user namespace can still read the tools in the cache. Killing `unshare` kills all processes of
/// the node and frees their shared memory, as the loss of a machine does.
const UNSHARE: &str =
    "unshare --map-user=65534 --map-group=65534 --ipc --pid --mount-proc --kill-child";

#[test]
fn the_replica_takes_over() {
    fail_over(Store::plain(&[]));
}

#[test]
fn the_replica_takes_over_with_tls_and_auth() {
    fail_over(Store::secure("/service/", ""));
}

fn fail_over(store: Option<Store>) -> Option<()> {
    let mut store = store?;
    let postgresql = installed("postgresql")?;
    let postgresql = postgresql.canonicalize().expect("the link has a target");
    let start = |name| Node::start(name, &store, &postgresql);
    let mut primary = start("a")?;
    let mut replica = start("b")?;
    let leader = eventually("a primary with a replica", TIMEOUT, || {
        primary.assert_running();
        replica.assert_running();
        match primary.list()?.as_str() {
            "a Leader running 1, b Replica streaming 1" => Ok("a"),
            "a Replica streaming 1, b Leader running 1" => Ok("b"),
            other => Err(other.to_owned()),
        }
    });
    if leader != primary.name {
        std::mem::swap(&mut primary, &mut replica);
    }

    let write = "create table words (word text); insert into words values ('before')";
    primary.sql(write).expect("the primary accepts writes");
    let read = "select string_agg(word, ' ' order by word desc) from words";
    eventually("replication", TIMEOUT, || {
        replica.sql(read).and_then(|words| equal(&words, "before"))
    });
    let write = "insert into words values ('after')";
    let refusal = replica.sql(write).expect_err("there is only one primary");
    assert!(refusal.contains("read-only transaction"), "{refusal}");

    // A node reads its own copy of the keys, which a watch updates.
    let mut edit = primary.patronictl();
    output(edit.args(["edit-config", "--force", "--pg=work_mem=5MB"])).expect("a new setting");
    for node in [&primary, &replica] {
        eventually("the new setting", TIMEOUT, || equal(&node.sql("show work_mem")?, "5MB"));
        // If watches fail, Patroni reads all keys again in a tight loop. A few failures are caused by
        // its own timeouts on a busy machine.
        let failures = node.process.output().matches("watchprefix failed").count();
        assert!(failures < 10, "{failures} watches of {} failed", node.name);
    }

    let leader = store.leader();
    primary.process.child.kill();
    store.cluster.members[leader].kill();
    eventually("the promotion of the replica", TIMEOUT, || {
        replica.assert_running();
        equal(&replica.list()?, &format!("{} Leader running 2", replica.name))
    });
    replica.sql(write).expect("the new primary accepts writes");
    assert_eq!(replica.sql(read).as_deref(), Ok("before after"));
    Some(())
}

/// Patroni and its PostgreSQL server.
struct Node {
    name: &'static str,
    process: Process,
    configuration: PathBuf,
    /// The directory with `bin`.
    postgresql: PathBuf,
    port: u16,
}

impl Node {
    fn start(name: &'static str, store: &Store, postgresql: &Path) -> Option<Self> {
        let dir = store.cluster.dir();
        let port = ports::free();
        let address = format!("127.0.0.1:{port}");
        let api = format!("127.0.0.1:{}", ports::free());
        let settings = json!({
            "scope": "test",
            "name": name,
            "etcd3": etcd3(store),
            "restapi": {"listen": api, "connect_address": api},
            "watchdog": {"mode": "off"},
            "bootstrap": {
                // 20 seconds is the shortest lease that Patroni accepts.
                "dcs": {"ttl": 20, "loop_wait": 2, "retry_timeout": 9},
                "initdb": ["no-locale", "no-sync"],
            },
            "postgresql": {
                "listen": address,
                "connect_address": address,
                "bin_dir": postgresql.join("bin"),
                "data_dir": dir.join(name),
                "pgpass": dir.join(format!("{name}.pgpass")),
                "authentication": {
                    "superuser": {"username": "postgres"},
                    "replication": {"username": "replicator"},
                },
                "pg_hba": ["host all,replication all 127.0.0.1/32 trust"],
                "basebackup": ["no-sync", {"checkpoint": "fast"}],
                "parameters": {
                    "fsync": "off",
                    "unix_socket_directories": "",
                    // Files in /dev/shm would outlast the test.
                    "dynamic_shared_memory_type": "sysv",
                },
            },
        });
        let configuration = dir.join(format!("{name}.yml"));
        fs::write(&configuration, settings.to_string()).expect("the directory is writable");
        let launcher: Vec<String> = UNSHARE.split(' ').map(str::to_owned).collect();
        let mut patroni = python(&launcher, "patroni")?;
        patroni.arg(&configuration).envs(libraries(postgresql));
        Some(Self {
            name,
            process: Process::start(&mut patroni),
            configuration,
            postgresql: postgresql.to_owned(),
            port,
        })
    }

    fn assert_running(&mut self) {
        let status = self.process.child.try_wait().expect("it is a child process");
        assert_eq!(status, None, "Patroni {} has exited", self.name);
    }

    /// Name, role, state and timeline of each node, from `patronictl list`.
    fn list(&self) -> Result<String, String> {
        let text = output(self.patronictl().args(["list", "--format=json"]))?;
        let nodes: Vec<Value> = serde_json::from_str(&text).map_err(|_| text)?;
        let rows = nodes.iter().map(|node| {
            let cells = ["Member", "Role", "State", "TL"].map(|name| node[name].to_string());
            cells.join(" ").replace('"', "")
        });
        Ok(rows.collect::<Vec<_>>().join(", "))
    }

    fn patronictl(&self) -> Command {
        let mut command = python(&[], "patronictl").expect("Patroni is installed");
        command.arg("--config-file").arg(&self.configuration);
        command
    }

    fn sql(&self, statements: &str) -> Result<String, String> {
        let server = format!("postgresql://postgres@127.0.0.1:{}", self.port);
        let mut psql = Command::new(self.postgresql.join("bin/psql"));
        psql.envs(libraries(&self.postgresql));
        output(psql.args(["--no-psqlrc", "--no-align", "--tuples-only", "-c", statements, &server]))
    }
}

/// The section of Patroni's configuration for the store.
fn etcd3(store: &Store) -> Value {
    let members = store.cluster.members.iter();
    let hosts: Vec<&str> =
        members.filter_map(|member| member.client_url.rsplit('/').next()).collect();
    match &store.tls {
        None => json!({"hosts": hosts}),
        Some((authority, client)) => json!({
            "hosts": hosts,
            "protocol": "https",
            "cacert": authority.cert(),
            "cert": client.cert(),
            "key": client.key(),
            "username": USER,
            "password": PASSWORD,
        }),
    }
}

/// An unpacked `usr/lib/postgresql/VERSION` needs the libraries that were unpacked with it. The
/// system's directory must not be listed: a Python from elsewhere would load the system's libpython.
fn libraries(postgresql: &Path) -> Option<(&'static str, PathBuf)> {
    let directory = postgresql.join(format!("../../{ARCH}-linux-gnu"));
    (!postgresql.starts_with("/usr")).then_some(("LD_LIBRARY_PATH", directory))
}

/// The standard output of a program, or its standard error if it fails.
fn output(command: &mut Command) -> Result<String, String> {
    let done = command.output().expect("the program is installed");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    if done.status.success() { Ok(text(&done.stdout)) } else { Err(text(&done.stderr)) }
}

fn equal(actual: &str, expected: &str) -> Result<(), String> {
    if actual == expected { Ok(()) } else { Err(format!("expected {expected:?}, got {actual:?}")) }
}
