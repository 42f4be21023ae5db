//! Starts a program with a configuration, and records what clients and an administrator observe.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use api::etcdserverpb as pb;
use client::{Connection, Error, Security};
use tempfile::TempDir;
use testkit::Process;
use testkit::pki::{Authority, Request};
use tokio::runtime::Runtime;
use tokio::time::timeout;

use super::cases::Case;

const ENDPOINT: &str = "127.0.0.1:2379";

/// For a start and for each request, on a busy machine.
const DEADLINE: Duration = Duration::from_secs(20);

/// Longer than the shortest intervals of progress notifications and of pings.
const IDLE: Duration = Duration::from_millis(1300);

type Facts = BTreeMap<&'static str, String>;

pub(super) struct Outcome {
    facts: Facts,
    /// Of the log, for the report of a failure.
    pub last_line: String,
}

impl Outcome {
    /// `serves`, `refuses`, `panics` or `hangs`.
    pub(super) fn start(&self) -> &str {
        &self.facts["start"]
    }

    /// The facts that differ, as `name: this / other`; or `none`.
    pub(super) fn difference(&self, other: &Outcome) -> String {
        // etcd rejects some values with a panic.
        let starts = (self.start(), other.start());
        if matches!(starts, ("refuses" | "panics", "refuses")) {
            return "none".to_owned();
        }
        if starts != ("serves", "serves") {
            return format!("{} / {}", starts.0, starts.1);
        }
        let different = self.facts.iter().filter_map(|(name, fact)| {
            let other = other.facts.get(name).map_or("", String::as_str);
            (fact != other).then(|| format!("{name}: {fact} / {other}"))
        });
        let different = different.reduce(|all, next| format!("{all}; {next}"));
        different.unwrap_or_else(|| "none".to_owned())
    }
}

/// The certificates and the journal that all cases share.
pub(super) struct Machine {
    dir: TempDir,
    callers: Vec<(&'static str, Security)>,
    journal: UnixDatagram,
    runtime: Runtime,
}

impl Machine {
    /// Requires the empty `/run` of the test's namespace.
    pub(super) fn new() -> Machine {
        let dir = tempfile::tempdir().expect("a directory");
        let trusted = Authority::new(dir.path(), "ca");
        let foreign = Authority::new(dir.path(), "foreign-ca");
        let anonymous = Security::new(None, None, None, true).expect("no files");
        let mut callers = vec![("anonymous", anonymous)];
        for (serial, (name, authority, hosts)) in (1..).zip([
            ("app", &trusted, &["127.0.0.1", "app.test"][..]),
            ("Doe, J", &trusted, &["127.0.0.1"]),
            ("elsewhere", &trusted, &["127.0.0.77"]),
            ("foreign", &foreign, &["127.0.0.1"]),
        ]) {
            let files = authority.issue(&Request {
                file: name,
                common_name: name,
                hosts,
                serial,
                ..Request::default()
            });
            let security = Security::new(None, Some(files.cert), Some(files.key), true);
            callers.push((name, security.expect("valid files")));
        }
        trusted.revoke(&dir.path().join("doe.crl"), &[2]);
        fs::create_dir("/run/systemd").expect("/run is empty");
        fs::create_dir("/run/systemd/journal").expect("/run is writable");
        let journal = UnixDatagram::bind("/run/systemd/journal/socket").expect("a new socket");
        journal.set_nonblocking(true).expect("an open socket");
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        Machine { dir, callers, journal, runtime: runtime.enable_all().build().expect("a runtime") }
    }

    pub(super) fn observe(&self, program: &Path, case: &Case) -> Outcome {
        let home = self.dir.path().join("home");
        let _ = fs::remove_dir_all(&home);
        fs::create_dir(&home).expect("a new directory");
        if let Some(flags) = case.first_start.clone() {
            let first = Case { flags, ..Case::default() };
            assert_eq!(self.run(program, &first, &home)["start"], "serves");
        }
        let mut facts = self.run(program, case, &home);
        let entries = fs::read_dir(&home).expect("it exists").flatten();
        let entries: BTreeSet<_> = entries.map(|entry| entry.file_name()).collect();
        facts.insert("files", format!("{entries:?}"));
        let [stdout, stderr] = ["stdout", "stderr"].map(|name| {
            let bytes = fs::read(self.dir.path().join(name)).expect("it was created");
            String::from_utf8_lossy(&bytes).into_owned()
        });
        facts.insert("stdout", start_message(&stdout).to_owned());
        facts.insert("stderr", start_message(&stderr).to_owned());
        if stderr.contains("panicked at") || stderr.contains("\ngoroutine ") {
            facts.insert("start", "panics".to_owned());
        }
        let panic = stderr.lines().find(|line| line.contains("panic"));
        let last_line = panic.or(stderr.lines().last()).unwrap_or_default();
        let last_line = last_line.chars().take(400).collect();
        Outcome { facts, last_line }
    }

    fn run(&self, program: &Path, case: &Case, home: &Path) -> Facts {
        let output = |name| File::create(self.dir.path().join(name)).expect("a new file");
        let mut command = Command::new(program);
        command.args(&case.flags).current_dir(home);
        command.env_clear().envs(case.variables.iter().cloned());
        command.stdin(Stdio::null());
        command.stdout(output("stdout")).stderr(output("stderr"));
        if let Some(file) = &case.file {
            fs::write(self.dir.path().join("file.yml"), file).expect("a writable directory");
            command.arg("--config-file=../file.yml");
        }
        let mut process = Process::spawn(&mut command);
        let mut facts = Facts::from([("journal", String::new())]);
        let mut journal = None;
        let observed = self.runtime.block_on(async {
            tokio::select! {
                observed = self.examine(case, &mut facts) => Some(observed),
                () = self.until_exit(&mut process, &mut journal) => None,
            }
        });
        let start = match observed {
            Some(Ok(())) => "serves".to_owned(),
            Some(Err(error)) => error,
            None => "refuses".to_owned(),
        };
        drop(process);
        self.read_journal(&mut journal);
        facts.extend([("start", start), ("journal", journal.unwrap_or_default())]);
        facts
    }

    async fn until_exit(&self, process: &mut Process, journal: &mut Option<String>) {
        while process.exited().is_none() {
            self.read_journal(journal);
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Empties the journal, and records the priority of its first message of the level `info`.
    fn read_journal(&self, priority: &mut Option<String>) {
        let mut datagram = [0; 1 << 16];
        while let Ok(length) = self.journal.recv(&mut datagram) {
            let text = String::from_utf8_lossy(&datagram[..length]);
            if text.contains("MESSAGE") && text.contains(r#""level":"info""#) {
                let line = text.lines().find(|line| line.starts_with("PRIORITY="));
                priority.get_or_insert(line.unwrap_or("no priority").to_owned());
            }
        }
    }

    async fn examine(&self, case: &Case, facts: &mut Facts) -> Result<(), String> {
        let deadline = Instant::now() + DEADLINE;
        let mut connection = loop {
            match timeout(DEADLINE, members()).await {
                Ok(Ok((connection, Some(members)))) => {
                    facts.insert("members", members);
                    break connection;
                }
                _ if Instant::now() > deadline => return Err("hangs".to_owned()),
                _ => tokio::time::sleep(Duration::from_millis(20)).await,
            }
        };
        let requests = async {
            limits(&mut connection, facts).await;
            if case.name.contains("grpc-keepalive-t") || case.name.contains("progress") {
                facts.insert("idle watch", text(idle_watch(&mut connection).await));
            }
            let page = client::metrics(ENDPOINT, &Security::default()).await;
            let status = page.as_ref().map(|page| page.status.to_string());
            facts.insert("HTTP", status.unwrap_or_else(|_| "none".to_owned()));
            let origin =
                page.is_ok_and(|page| page.header("Access-Control-Allow-Origin") == Some("*"));
            facts.insert("every origin", origin.to_string());
            for (name, port) in [("clients", 2443), ("peers", 2380)] {
                facts.insert(name, self.admitted(port).await);
            }
            // A process that is about to exit is waited for.
            if members().await.is_err() {
                std::future::pending::<()>().await;
            }
        };
        let finished = timeout(DEADLINE, requests).await;
        finished.map_err(|_| "hangs".to_owned())
    }

    /// The callers that get a response over TLS.
    async fn admitted(&self, port: u16) -> String {
        let mut admitted = Vec::new();
        for (name, security) in &self.callers {
            let page = client::metrics(&format!("https://127.0.0.1:{port}"), security).await;
            if page.is_ok() {
                admitted.push(*name);
            }
        }
        format!("{admitted:?}")
    }
}

/// The IDs, names and URLs; `None` until the member has published itself.
async fn members() -> Result<(Connection, Option<String>), Error> {
    let mut connection = Connection::open(ENDPOINT).await?;
    let request = pb::MemberListRequest { linearizable: true };
    let list = connection.unary("/etcdserverpb.Cluster/MemberList", &request);
    let list: pb::MemberListResponse = list.await?;
    let cluster = list.header.unwrap_or_default().cluster_id;
    let member = list.members.first();
    let member = member.filter(|member| !member.client_urls.is_empty());
    let text = member.map(|member| {
        let name = &member.name;
        let peers = &member.peer_urls;
        let clients = &member.client_urls;
        format!("{cluster:x} {:x} {name:.20} {peers:?} {clients:?}", member.id)
    });
    Ok((connection, text))
}

/// Records the quota, and which sizes of requests are accepted.
async fn limits(connection: &mut Connection, facts: &mut Facts) {
    let request = pb::StatusRequest {};
    let status = connection.unary("/etcdserverpb.Maintenance/Status", &request);
    let status: Result<pb::StatusResponse, _> = status.await;
    facts.insert("quota", text(status.map(|status| status.db_size_quota)));
    for (name, bytes) in [("small put", 1), ("large put", 1_600_000)] {
        let request = pb::PutRequest {
            key: "k".into(),
            value: vec![0; bytes].into(),
            ..pb::PutRequest::default()
        };
        let put = connection.unary::<pb::PutResponse>("/etcdserverpb.KV/Put", &request);
        facts.insert(name, text(put.await.map(drop)));
    }
    for (name, operations) in [("small txn", 1), ("large txn", 129)] {
        let compare = pb::Compare { key: "k".into(), ..pb::Compare::default() };
        let request =
            pb::TxnRequest { compare: vec![compare; operations], ..pb::TxnRequest::default() };
        let txn = connection.unary::<pb::TxnResponse>("/etcdserverpb.KV/Txn", &request);
        facts.insert(name, text(txn.await.map(drop)));
    }
}

/// What happens to a watch without events. The client reads nothing for a while, as if it were far
/// away, and so responds late to pings.
async fn idle_watch(connection: &mut Connection) -> Result<&'static str, Error> {
    let mut watch = connection.exchange("/etcdserverpb.Watch/Watch").await?;
    let create = pb::WatchCreateRequest {
        key: "idle".into(),
        progress_notify: true,
        ..pb::WatchCreateRequest::default()
    };
    watch.send(&pb::WatchRequest {
        request_union: Some(pb::watch_request::RequestUnion::CreateRequest(create)),
    })?;
    watch.next::<pb::WatchResponse>().await?;
    std::thread::sleep(IDLE);
    let next = timeout(IDLE / 10, watch.next::<pb::WatchResponse>()).await;
    Ok(match next {
        Ok(Ok(Some(_))) => "notified",
        Ok(_) => "closed",
        Err(_) => "silent",
    })
}

fn text<T: std::fmt::Debug>(result: Result<T, Error>) -> String {
    match result {
        Ok(value) => format!("{value:?}"),
        Err(Error::Status { code, .. }) => format!("code {code}"),
        Err(Error::Broken(_)) => "broken".to_owned(),
    }
}

/// The format in which a log has a message of the level `info` that both programs write.
fn start_message(log: &str) -> &'static str {
    let mut lines = log.lines();
    match lines.find(|line| line.contains("starting an etcd server")) {
        Some(line) if line.starts_with('{') => "JSON",
        Some(_) => "text",
        None => "nothing",
    }
}
