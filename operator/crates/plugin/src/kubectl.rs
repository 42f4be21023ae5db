//! Runs kubectl to reach the API server, and the parts of the objects that the plugin reads.
//!
//! Objects of another version of the CRDs must load: of a spec only the displayed fields are read, and a status
//! accepts unknown values.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{BufRead as _, BufReader, Read, Write as _};
use std::process::{Child, Command, Output, Stdio};
use std::sync::mpsc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};
use crd::{QuorateClusterStatus, QuorateMemberStatus};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

/// With the group, because another CRD may have the same name.
pub(crate) const CLUSTERS: &str = "quorateclusters.quorate.dev";
pub(crate) const MEMBERS: &str = "quoratemembers.quorate.dev";

/// Timeout of `kubectl port-forward`.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(20);

/// How often a kubectl with a timeout is checked for its exit.
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// kubectl exited with an error and printed a message.
#[derive(Debug)]
pub(crate) struct KubectlError {
    /// exit code
    pub code: u8,
    stderr: String,
}

impl KubectlError {
    /// For a kubectl that has written its message to the plugin's standard error.
    pub(crate) fn printed(code: Option<i32>) -> Self {
        Self { code: code_of(code), stderr: String::new() }
    }
}

impl fmt::Display for KubectlError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.stderr.is_empty() {
            return Ok(());
        }
        writeln!(f, "{}", self.stderr.trim_end())
    }
}

impl std::error::Error for KubectlError {}

/// kubectl with the flags that select the API server.
#[derive(Debug, Clone)]
pub(crate) struct Kubectl {
    flags: Vec<String>,
}

impl Kubectl {
    /// Runs kubectl with these flags.
    pub(crate) fn with(flags: Vec<String>) -> Self {
        Self { flags }
    }

    /// The same kubectl for another namespace.
    pub(crate) fn in_namespace(&self, namespace: &str) -> Self {
        Self { flags: [self.flags.as_slice(), &[format!("--namespace={namespace}")]].concat() }
    }

    /// kubectl with these words and no input.
    pub(crate) fn command(&self, words: &[&str]) -> Command {
        let mut command = Command::new("kubectl");
        command.args(&self.flags).args(words).stdin(Stdio::null());
        command
    }

    /// Runs kubectl and returns its output.
    ///
    /// # Errors
    /// kubectl cannot be run, or it fails: then the error contains [`KubectlError`].
    pub(crate) fn output(&self, words: &[&str]) -> Result<String> {
        text_of(&self.command(words).output().context(CANNOT_RUN)?)
    }

    /// As [`Kubectl::output`], with a line of input if there is one. Ends kubectl after the timeout.
    pub(crate) fn output_within(
        &self,
        words: &[&str],
        line: Option<&str>,
        timeout: Duration,
    ) -> Result<String> {
        let mut command = self.command(words);
        if let Some(line) = line {
            let (reader, mut writer) = std::io::pipe().context("cannot create a pipe")?;
            let line = format!("{line}\n");
            // In a thread, because a pipe may be smaller than the line.
            std::thread::spawn(move || writer.write_all(line.as_bytes()));
            command.stdin(reader);
        }
        run_within(command, timeout)
    }

    /// Creates an object, and returns the output of kubectl.
    pub(crate) fn create(&self, object: &impl serde::Serialize) -> Result<String> {
        let file = tempfile::NamedTempFile::new().context("cannot create a temporary file")?;
        serde_json::to_writer(&file, object)?;
        self.output(&["create", "--filename", &file.path().to_string_lossy()])
    }

    pub(crate) fn get<T: DeserializeOwned>(&self, words: &[&str]) -> Result<T> {
        let words = [&["get", "--output=json"], words].concat();
        let text = self.output(&words)?;
        serde_json::from_str(&text)
            .with_context(|| format!("cannot parse the output of `kubectl {}`", words.join(" ")))
    }

    /// Returns one cluster.
    ///
    /// # Errors
    /// As [`Kubectl::output`].
    pub(crate) fn cluster(&self, name: &str) -> Result<Cluster> {
        self.get(&[CLUSTERS, name])
    }

    /// Returns the clusters of the namespace, or of all namespaces.
    ///
    /// # Errors
    /// As [`Kubectl::output`].
    pub(crate) fn clusters(&self, all_namespaces: bool) -> Result<Vec<Cluster>> {
        self.list(CLUSTERS, all_namespaces)
    }

    /// Returns the members of all clusters of the namespace, or of all namespaces.
    ///
    /// # Errors
    /// As [`Kubectl::output`].
    pub(crate) fn members(&self, all_namespaces: bool) -> Result<Vec<Member>> {
        self.list(MEMBERS, all_namespaces)
    }

    pub(crate) fn list<T: DeserializeOwned>(
        &self,
        kind: &str,
        all_namespaces: bool,
    ) -> Result<Vec<T>> {
        self.select(kind, "", all_namespaces)
    }

    /// Returns the objects with these labels. One that cannot be parsed is left out with a warning.
    pub(crate) fn select<T: DeserializeOwned>(
        &self,
        kind: &str,
        labels: &str,
        all_namespaces: bool,
    ) -> Result<Vec<T>> {
        let everywhere: &[&str] = if all_namespaces { &["--all-namespaces"] } else { &[] };
        let selector = format!("--selector={labels}");
        let list: List<Value> = self.get(&[&[kind, &selector], everywhere].concat())?;
        let parse = |object: &Value| {
            let meta = &object["metadata"];
            let name = &meta["name"];
            let namespace = &meta["namespace"];
            T::deserialize(object)
                .inspect_err(|error| {
                    eprintln!(
                        "warning: cannot parse {kind} {name} in namespace {namespace}: {error}"
                    );
                })
                .ok()
        };
        Ok(list.items.iter().filter_map(parse).collect())
    }

    /// Forwards a local port to a port of a Pod until the result is dropped.
    ///
    /// # Errors
    /// The Pod does not run, or kubectl cannot forward to it.
    pub(crate) fn forward(&self, pod: &str, port: i32) -> Result<Forward> {
        self.forward_within(pod, port, FORWARD_TIMEOUT)
    }

    /// As [`Kubectl::forward`], with another time for kubectl to open the port.
    pub(crate) fn forward_within(
        &self,
        pod: &str,
        port: i32,
        timeout: Duration,
    ) -> Result<Forward> {
        let pod = format!("pod/{pod}");
        let port = format!(":{port}");
        let command = self.command(&["port-forward", "--address=127.0.0.1", &pod, &port]);
        Forward::start(command, &pod, timeout)
    }
}

impl Forward {
    fn start(mut command: Command, pod: &str, timeout: Duration) -> Result<Forward> {
        let mut child =
            command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().context(CANNOT_RUN)?;
        let Some(stdout) = child.stdout.take() else {
            bail!("cannot read the output of `kubectl port-forward`");
        };
        // kubectl prints a line for each connection, and a closed pipe would end it. So the threads
        // read until it exits.
        let errors = read_all(child.stderr.take());
        let (lines, receiver) = mpsc::channel();
        std::thread::spawn(move || {
            for line in BufReader::new(stdout).lines().map_while(Result::ok) {
                let _ = lines.send(line);
            }
        });
        let mut forward = Forward { child, endpoint: String::new() };
        match receiver.recv_timeout(timeout) {
            Ok(line) => {
                let endpoint = endpoint_in(&line).with_context(|| {
                    format!(
                        "`kubectl port-forward` printed {line:?}, expected \"Forwarding from ADDRESS -> PORT\""
                    )
                })?;
                forward.endpoint = endpoint;
                Ok(forward)
            }
            Err(mpsc::RecvTimeoutError::Timeout) => {
                bail!("`kubectl port-forward {pod}` opened no local port within {timeout:?}")
            }
            Err(mpsc::RecvTimeoutError::Disconnected) => {
                let stderr = errors.join().unwrap_or_default();
                let stderr = String::from_utf8_lossy(&stderr).into_owned();
                Err(KubectlError { code: 1, stderr }.into())
            }
        }
    }
}

const CANNOT_RUN: &str = "cannot run kubectl, which must be on PATH";

fn run_within(mut command: Command, timeout: Duration) -> Result<String> {
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().context(CANNOT_RUN)?;
    let stdout = read_all(child.stdout.take());
    let stderr = read_all(child.stderr.take());
    let started = Instant::now();
    let status = loop {
        if let Some(status) = child.try_wait()? {
            break status;
        }
        if started.elapsed() >= timeout {
            // It may have exited just now.
            let _ = child.kill();
            let _ = child.wait();
            bail!("kubectl did not finish within {timeout:?}");
        }
        std::thread::sleep(EXIT_POLL_INTERVAL);
    };
    text_of(&Output {
        status,
        stdout: stdout.join().unwrap_or_default(),
        stderr: stderr.join().unwrap_or_default(),
    })
}

/// Reads in a thread, because a full pipe would stop kubectl.
fn read_all(pipe: Option<impl Read + Send + 'static>) -> JoinHandle<Vec<u8>> {
    std::thread::spawn(move || {
        let mut bytes = Vec::new();
        if let Some(mut pipe) = pipe {
            let _ = pipe.read_to_end(&mut bytes);
        }
        bytes
    })
}

fn text_of(output: &Output) -> Result<String> {
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    Err(KubectlError {
        code: code_of(output.status.code()),
        stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
    }
    .into())
}

fn code_of(code: Option<i32>) -> u8 {
    code.and_then(|code| u8::try_from(code).ok()).filter(|code| *code > 0).unwrap_or(1)
}

/// `Forwarding from 127.0.0.1:40123 -> 2379`
fn endpoint_in(line: &str) -> Option<String> {
    let rest = line.strip_prefix("Forwarding from ")?;
    let (endpoint, _) = rest.split_once(" -> ")?;
    Some(endpoint.to_owned())
}

/// A local port that kubectl forwards to a Pod.
#[derive(Debug)]
pub(crate) struct Forward {
    child: Child,
    /// `host:port` on this machine
    pub endpoint: String,
}

impl Drop for Forward {
    fn drop(&mut self) {
        // It may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[derive(Deserialize)]
struct List<T> {
    items: Vec<T>,
}

/// The parts of an object that the plugin reads.
#[derive(Debug, Clone, Deserialize)]
pub(crate) struct Object<Spec, Status> {
    pub metadata: Metadata,
    pub spec: Spec,
    pub status: Option<Status>,
}

pub(crate) type Cluster = Object<ClusterSpec, QuorateClusterStatus>;

pub(crate) type Member = Object<MemberSpec, QuorateMemberStatus>;

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Metadata {
    pub name: String,
    pub namespace: String,
    /// changes with the spec
    pub generation: i64,
    /// changes with the whole object
    pub resource_version: String,
    pub annotations: BTreeMap<String, String>,
    pub deletion_timestamp: Option<String>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct ClusterSpec {
    pub replicas: i32,
    pub version: String,
    pub paused: bool,
    /// As plain JSON, so that a later version of it can be read.
    pub migration: Option<serde_json::Value>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct MemberSpec {
    pub cluster_name: String,
}

impl Cluster {
    /// Returns the members that belong to this cluster.
    pub(crate) fn own(&self, members: &[Member]) -> Vec<Member> {
        members
            .iter()
            .filter(|member| {
                member.spec.cluster_name == self.metadata.name
                    && member.metadata.namespace == self.metadata.namespace
            })
            .cloned()
            .collect()
    }

    /// Returns the condition of this type.
    pub(crate) fn condition(&self, kind: crd::ConditionType) -> Option<&crd::Condition> {
        let conditions = &self.status.as_ref()?.conditions;
        conditions.iter().find(|condition| condition.type_ == kind.as_str())
    }

    /// Returns the recovery request in the annotation.
    pub(crate) fn recovery_request(&self) -> Option<&str> {
        let annotations = &self.metadata.annotations;
        annotations.get(crd::RECOVER_FROM_ANNOTATION).map(String::as_str)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_address_of_a_forwarded_port_is_parsed() {
        let line = "Forwarding from 127.0.0.1:40123 -> 2379";
        assert_eq!(endpoint_in(line).as_deref(), Some("127.0.0.1:40123"));
        assert_eq!(endpoint_in("Handling connection for 40123"), None);
    }

    #[test]
    fn a_forward_outlives_what_kubectl_prints_after_the_address() {
        let script = "set -e; echo 'Forwarding from 127.0.0.1:40123 -> 2379'; read go; \
                      seq 100000; seq 100000 >&2";
        let mut command = Command::new("sh");
        command.args(["-c", script]).stdin(Stdio::piped());
        let mut forward = Forward::start(command, "pod/a", FORWARD_TIMEOUT).unwrap();
        std::io::Write::write_all(forward.child.stdin.as_mut().unwrap(), b"\n").unwrap();
        assert!(forward.child.wait().unwrap().success());
    }

    #[test]
    fn a_command_is_ended_only_after_its_timeout() {
        let run = |script: &str, timeout_ms| {
            let mut command = Command::new("sh");
            command.args(["-c", script]);
            run_within(command, Duration::from_millis(timeout_ms))
        };
        let error = run("exec sleep 600", 50).unwrap_err();
        assert_eq!(error.to_string(), "kubectl did not finish within 50ms");
        let error = run("echo no >&2; exit 3", 600_000).unwrap_err();
        assert_eq!(error.to_string(), "no\n");
        let text = run("head -c 200000 /dev/zero", 600_000).unwrap();
        assert_eq!(text.len(), 200_000);
    }

    #[test]
    fn a_missing_or_invalid_exit_code_is_a_failure() {
        assert_eq!(code_of(Some(0)), 1);
        assert_eq!(code_of(None), 1);
        assert_eq!(code_of(Some(3)), 3);
    }
}
