//! One member of etcd and one of Quorate, which receive the same requests.

use std::collections::BTreeMap;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use serde_json::Value;
use testkit::pki::{self, Authority, Files};
use testkit::{Cluster, Kind, Spec, ports, report_skipped_test};
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::task::JoinSet;

use super::intended::is_intended;
use super::response::Response;
use super::wire::{self, Framing, Part, Port, Request};
use crate::api::until_version;
use crate::load::runtime;

/// Time limit for an expected part of a response, on two busy cores.
const TIMEOUT: Duration = Duration::from_secs(20);

/// After this time without news, streams that are equal count as complete. Streams that differ have
/// [`TIMEOUT`] to become equal, so a slow machine causes no failure.
const QUIET: Duration = Duration::from_millis(30);

/// Both members advertise this URL, so their IDs are equal.
pub(super) const ADVERTISED_URL: &str = "http://127.0.0.1:1";

/// Index 0 is etcd and index 1 is Quorate, here and in all arrays of two.
pub(super) struct Pair {
    members: [Side; 2],
    without_name: Files,
    root: Files,
    /// The number of compared requests.
    pub compared: usize,
    pub differences: Vec<String>,
    _dir: tempfile::TempDir,
}

struct Side {
    cluster: Cluster,
    tls_endpoint: String,
    /// What replaces a text such as `$root` in the requests to this member.
    variables: BTreeMap<&'static str, String>,
}

/// A request in progress on both members.
pub(super) struct Call {
    request: Request,
    parts: mpsc::Receiver<(usize, Part)>,
    bodies: Vec<UnboundedSender<Bytes>>,
    pub responses: [Response; 2],
    _tasks: JoinSet<()>,
}

impl Pair {
    /// Starts the members, each with a plain port and one that requires client certificates.
    pub(super) fn start(flags: &[&str]) -> Option<Pair> {
        let dir = tempfile::tempdir().unwrap();
        let authority = Authority::new(dir.path(), "ca");
        let issue = |file, common_name| {
            authority.issue(&pki::Request { file, common_name, ..pki::Request::default() })
        };
        let without_name = issue("without-name", "");
        let root = issue("root", "root");
        let spawn = |kind| {
            let mut cluster = Cluster::prepare(&Spec::of(kind, 1))?;
            let member = &mut cluster.members[0];
            let tls_endpoint = format!("127.0.0.1:{}", ports::free());
            member.flags.extend([
                format!("--listen-client-urls={},https://{tls_endpoint}", member.client_url),
                format!("--advertise-client-urls={ADVERTISED_URL}"),
                format!("--initial-advertise-peer-urls={ADVERTISED_URL}"),
                format!("--initial-cluster=m0={ADVERTISED_URL}"),
                format!("--cert-file={}", without_name.cert()),
                format!("--key-file={}", without_name.key()),
                format!("--trusted-ca-file={}", authority.cert()),
            ]);
            let common = ["--client-cert-auth", "--unsafe-no-fsync", "--bcrypt-cost=4"];
            let flags = common.iter().chain(flags);
            member.flags.extend(flags.map(|flag| (*flag).to_owned()));
            member.spawn();
            Some(Side { cluster, tls_endpoint, variables: BTreeMap::new() })
        };
        let (Some(etcd), Some(quorate)) = (spawn(Kind::Etcd), spawn(Kind::Quorate)) else {
            report_skipped_test("gateway", "etcd or etcdctl is missing; run `make tools`");
            return None;
        };
        let mut members = [etcd, quorate];
        for side in &mut members {
            side.cluster.start_all();
            until_version(&side.cluster.members[0].endpoint());
        }
        Some(Pair { members, without_name, root, compared: 0, differences: Vec::new(), _dir: dir })
    }

    /// Sets a variable to the text at `pointer` in each member's response, if it has one.
    pub(super) fn set(&mut self, name: &'static str, responses: &[Response; 2], pointer: &str) {
        self.set_with(name, responses, |json| json.pointer(pointer));
    }

    /// As [`Pair::set`], with a function that finds the text.
    pub(super) fn set_with(
        &mut self,
        name: &'static str,
        responses: &[Response; 2],
        find: impl Fn(&Value) -> Option<&Value>,
    ) {
        for (side, response) in self.members.iter_mut().zip(responses) {
            if let Some(Value::String(text)) = find(&response.json()) {
                side.variables.insert(name, text.clone());
            }
        }
    }

    /// Sends a request to both members.
    pub(super) fn open(&self, request: &Request) -> Call {
        let (sender, parts) = mpsc::channel();
        let mut tasks = JoinSet::new();
        let mut bodies = Vec::new();
        for (index, side) in self.members.iter().enumerate() {
            let mut request = request.clone();
            for (name, text) in &side.variables {
                for (_, value) in &mut request.headers {
                    *value = value.replace(name, text);
                }
                if let Ok(body) = str::from_utf8(&request.body) {
                    request.body = body.replace(name, text).into();
                }
            }
            let (body, chunks) = unbounded_channel();
            let size = match request.framing {
                Framing::Chunks(size) => size,
                Framing::Whole | Framing::Open => usize::MAX,
            };
            for chunk in request.body.chunks(size) {
                body.send(Bytes::copy_from_slice(chunk)).unwrap();
            }
            bodies.extend((request.framing == Framing::Open).then_some(body));
            let (endpoint, certificate) = match request.port {
                Port::Plain => (side.cluster.members[0].endpoint(), None),
                Port::Tls => (side.tls_endpoint.clone(), Some(self.without_name.clone())),
                Port::TlsAsRoot => (side.tls_endpoint.clone(), Some(self.root.clone())),
            };
            let sender = sender.clone();
            let task = async move {
                let report = |part| drop(sender.send((index, part)));
                let result = wire::exchange(&endpoint, certificate, request, chunks, &report).await;
                report(Part::End(result.err().map(|error| format!("{error:?}"))));
            };
            tasks.spawn_on(task, runtime().handle());
        }
        Call {
            request: request.clone(),
            parts,
            bodies,
            responses: Default::default(),
            _tasks: tasks,
        }
    }

    /// Sends a request and returns both complete responses, without comparing them.
    pub(super) fn send(&self, request: &Request) -> [Response; 2] {
        let mut call = self.open(request);
        call.wait(|response| response.has_ended);
        call.responses
    }

    /// Sends a request, and records a difference of the responses.
    pub(super) fn compare(&mut self, request: &Request) -> [Response; 2] {
        let mut call = self.open(request);
        if !matches!(request.path, "/v3/watch" | "/v3/election/observe") {
            call.wait(|response| response.has_ended);
        }
        self.compare_so_far(&mut call);
        call.responses
    }

    /// As [`Pair::compare`], for a request that must succeed.
    pub(super) fn succeed(&mut self, request: &Request) -> [Response; 2] {
        let responses = self.compare(request);
        let etcd = &responses[0];
        assert_eq!(etcd.status, 200, "{request}\n{}", etcd.json());
        responses
    }

    /// Records a difference of what has arrived, unless it disappears with what arrives next.
    pub(super) fn compare_so_far(&mut self, call: &mut Call) {
        self.compared += 1;
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let without_message = call.responses[0].is_parser_error();
            let comparable =
                |response: &Response| response.comparable(call.request.path, without_message);
            let [etcd, quorate] = call.responses.each_ref().map(comparable);
            let agree = etcd == quorate || is_intended(&call.request, &call.responses);
            let patience = if !agree {
                deadline.saturating_duration_since(Instant::now())
            } else if call.responses[0].status == 0 {
                3 * QUIET
            } else {
                QUIET
            };
            if call.receive(patience) {
                continue;
            }
            if !agree {
                let etcd = etcd.to_string();
                let quorate = quorate.to_string();
                self.differences.push(format!(
                    "{}\n  etcd    {etcd:.2000}\n  quorate {quorate:.2000}\n  {}",
                    call.request,
                    call.responses[0].message()
                ));
            }
            return;
        }
    }

    /// Panics if responses have differed, or if a member has crashed.
    pub(super) fn finish(mut self) {
        let [etcd, quorate] = self.members.each_mut().map(|side| &mut side.cluster);
        assert!(!quorate.members[0].log_text().contains("panicked"));
        crate::api::assert_running([etcd, quorate], &self.differences);
        assert!(
            self.differences.is_empty(),
            "{} of {} responses differ:\n\n{}",
            self.differences.len(),
            self.compared,
            self.differences.join("\n\n")
        );
    }
}

impl Call {
    /// Continues a body that is [`Framing::Open`].
    pub(super) fn write(&self, text: &'static str) {
        for body in &self.bodies {
            let _ = body.send(Bytes::from_static(text.as_bytes()));
        }
    }

    /// Ends a body that is [`Framing::Open`].
    pub(super) fn close(&mut self) {
        self.bodies.clear();
    }

    /// Waits until both responses fulfil the condition.
    pub(super) fn wait(&mut self, is_complete: impl Fn(&Response) -> bool) {
        while !self.responses.iter().all(&is_complete) {
            assert!(
                self.receive(TIMEOUT),
                "a response is incomplete: {}\n{:#?}",
                self.request,
                self.responses
                    .each_ref()
                    .map(|response| response.comparable("", false).to_string())
            );
        }
    }

    /// Returns whether something has arrived; at once if both responses have ended.
    fn receive(&mut self, within: Duration) -> bool {
        let next = self.parts.recv_timeout(within);
        next.map(|(index, part)| self.responses[index].add(part)).is_ok()
    }
}
