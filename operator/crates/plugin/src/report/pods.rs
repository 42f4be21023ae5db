//! Collects what only the Pods have: logs, metrics, and the output of `quorate explain`.

use std::time::Instant;

use anyhow::{Context as _, Result, bail, ensure};
use serde::Deserialize as _;
use serde_json::Value;

use super::objects::{Group, Objects, list, name_of, text};
use super::redact::own_containers;
use super::requests::{Requests, in_parallel};
use super::scrub::Scrubber;
use crate::kubectl::{Cluster, Member};
use crate::query::{TIMEOUT_MS, connect_flags, explain_words, healthiest_first};

/// The last lines of a log that are read. The operator's lines are shared by all its clusters.
const LOG_LINES_MAX: usize = 10_000;
const OPERATOR_LOG_LINES_MAX: usize = 100_000;

/// The kubelet ends a log after so many bytes of these lines, which limits the memory.
const LOG_BYTES_MAX: usize = 64 << 20;

/// The rest of a longer page of metrics is not read.
const METRICS_BYTES_MAX: u64 = 16 << 20;

enum Job<'a> {
    Explain,
    Metrics(Group, &'a Value),
    Log { group: Group, pod: &'a Value, container: &'a str, is_previous: bool },
}

impl Job<'_> {
    fn file(&self) -> String {
        let place = |group: &Group, pod: &Value| match group {
            Group::OperatorPods => {
                format!("operator/{}.{}", name_of(pod), text(pod, "/metadata/namespace"))
            }
            _ => name_of(pod).to_owned(),
        };
        match self {
            Self::Explain => "explain.txt".to_owned(),
            Self::Metrics(group, pod) => format!("metrics/{}.txt", place(group, pod)),
            Self::Log { group, pod, container, is_previous } => {
                let run = if *is_previous { ".previous" } else { "" };
                format!("logs/{}/{container}{run}.log", place(group, pod))
            }
        }
    }
}

/// Returns the names of the files with their scrubbed content, the most important ones first.
pub(super) fn collect(
    requests: &Requests,
    objects: &Objects,
    scrubber: &Scrubber,
    login: Option<&str>,
) -> Vec<(String, String)> {
    let run = |job: &Job<'_>| {
        let file = job.file();
        let content = match *job {
            Job::Explain => {
                explain(requests, objects, login).map(|text| scrubber.lines(text.lines()))
            }
            Job::Metrics(_, pod) => metrics(requests, pod).map(|page| own_metrics(&page, objects)),
            Job::Log { group, pod, container, is_previous } => {
                log(requests, group, pod, container, is_previous, &file).map(|log| {
                    let subjects = subjects(objects);
                    let is_own =
                        |line: &&str| group != Group::OperatorPods || is_about(line, &subjects);
                    scrubber.lines(log.lines().filter(is_own))
                })
            }
        };
        requests.or_gap(&file, content).map(|content| (file, content))
    };
    in_parallel(&jobs(objects), run).into_iter().flatten().collect()
}

fn jobs(objects: &Objects) -> Vec<Job<'_>> {
    let mut jobs = vec![Job::Explain];
    for group in [Group::OperatorPods, Group::Pods, Group::BackupPods] {
        for pod in objects.of(group) {
            jobs.extend((group != Group::BackupPods).then_some(Job::Metrics(group, pod)));
            let statuses = ["/status/containerStatuses", "/status/initContainerStatuses"];
            for container in own_containers(group, pod) {
                let mut statuses = statuses.iter().flat_map(|statuses| list(pod, statuses));
                let has_previous = statuses.any(|status| {
                    status["name"] == container && status["lastState"]["terminated"].is_object()
                });
                jobs.push(Job::Log { group, pod, container, is_previous: false });
                jobs.extend(has_previous.then_some(Job::Log {
                    group,
                    pod,
                    container,
                    is_previous: true,
                }));
            }
        }
    }
    jobs
}

/// Runs it in the first Pod where that is possible.
fn explain(requests: &Requests, objects: &Objects, login: Option<&str>) -> Result<String> {
    let cluster = objects.of(Group::Cluster).first().context("the cluster was not read")?;
    let cluster = Cluster::deserialize(cluster).context("cannot parse the cluster")?;
    let members = objects.of(Group::Members).iter();
    let members: Vec<Member> =
        members.filter_map(|member| Member::deserialize(member).ok()).collect();
    let connect = connect_flags(&cluster, &members);
    let mut failures = Vec::new();
    for pod in healthiest_first(&cluster, &members) {
        let words = explain_words(&pod, &connect, login.is_some(), TIMEOUT_MS, false);
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        let run = |timeout| requests.kubectl.output_within(&words, login, timeout);
        match requests.timeout().and_then(run) {
            Ok(text) => return Ok(text),
            Err(error) => failures.push(format!("{pod}: {error:#}")),
        }
    }
    ensure!(!failures.is_empty(), "the cluster has no members");
    bail!("{}", failures.join("; "))
}

fn log(
    requests: &Requests,
    group: Group,
    pod: &Value,
    container: &str,
    is_previous: bool,
    file: &str,
) -> Result<String> {
    ensure!(!text(pod, "/spec/nodeName").is_empty(), "the Pod has no node");
    let lines_max =
        if group == Group::OperatorPods { OPERATOR_LOG_LINES_MAX } else { LOG_LINES_MAX };
    let log = requests.output(&[
        "logs",
        name_of(pod),
        &format!("--namespace={}", text(pod, "/metadata/namespace")),
        &format!("--container={container}"),
        &format!("--previous={is_previous}"),
        &format!("--tail={lines_max}"),
        &format!("--limit-bytes={LOG_BYTES_MAX}"),
    ])?;
    if log.len() >= LOG_BYTES_MAX {
        let why = format!("only {} MiB of a log are read", LOG_BYTES_MAX >> 20);
        requests.gap(&format!("the end of {file}"), &why);
    } else if log.lines().count() >= lines_max {
        let why = format!("only the last {lines_max} lines of a log are read");
        requests.gap(&format!("the start of {file}"), &why);
    }
    Ok(log)
}

/// Through a forwarded port, because a NetworkPolicy or a firewall may block the API server's proxy.
fn metrics(requests: &Requests, pod: &Value) -> Result<String> {
    let phase = text(pod, "/status/phase");
    ensure!(phase == "Running", "the Pod is {phase}");
    let containers = list(pod, "/spec/containers").iter();
    let mut ports = containers.flat_map(|container| list(container, "/ports"));
    let port = ports.find(|port| port["name"] == "metrics");
    let port = port.and_then(|port| i32::deserialize(&port["containerPort"]).ok());
    let port = port.context("the Pod has no port with the name metrics")?;
    let timeout = requests.timeout()?;
    let deadline = Instant::now() + timeout;
    let kubectl = requests.kubectl.in_namespace(text(pod, "/metadata/namespace"));
    let forward = kubectl.forward_within(name_of(pod), port, timeout)?;
    let request = async {
        let socket = tokio::net::TcpStream::connect(&forward.endpoint).await?;
        client::Page::get_start(socket, &forward.endpoint, "/metrics", METRICS_BYTES_MAX).await
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let page = runtime.block_on(async { tokio::time::timeout_at(deadline.into(), request).await });
    let page = page.ok().with_context(|| format!("no response within {timeout:?}"))??;
    ensure!(page.status == 200, "the response has the status {}", page.status);
    Ok(page.body)
}

/// Without the series of other clusters, and without those whose labels are keys or clients.
fn own_metrics(page: &str, objects: &Objects) -> String {
    let has = |line: &str, label: &str, value: &str| {
        ['{', ','].iter().any(|before| line.contains(&format!("{before}{label}=\"{value}\"")))
    };
    let is_own = |line: &&str| {
        !line.contains("namespace=\"")
            || has(line, "namespace", &objects.namespace) && has(line, "cluster", &objects.name)
    };
    let lines = page.lines().filter(is_own).filter(|line| !line.contains("quorate_usage_"));
    lines.map(|line| readable::printable(line) + "\n").collect()
}

/// The words by which the operator's log names the cluster, its schedules and its backups.
fn subjects(objects: &Objects) -> Vec<String> {
    let subject = |kind: &str, name: &str| {
        format!("{kind}.{}.{}/{name}.{}", crd::VERSION, crd::GROUP, objects.namespace)
    };
    let savers = objects.of(Group::Schedules).iter().chain(objects.of(Group::Backups));
    let savers = savers.map(|saver| subject(text(saver, "/kind"), name_of(saver)));
    savers.chain([subject("QuorateCluster", &objects.name)]).collect()
}

fn is_about(line: &str, subjects: &[String]) -> bool {
    let is_in_name = |letter: char| letter.is_ascii_alphanumeric() || "-./".contains(letter);
    let mut words = line.split(|letter| !is_in_name(letter));
    words.any(|word| word.starts_with("Quorate") && subjects.iter().any(|subject| subject == word))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn objects() -> Objects {
        Objects { name: "q".to_owned(), namespace: "shop".to_owned(), groups: [].into() }
    }

    #[test]
    fn only_this_clusters_lines_of_the_operator_are_kept() {
        let subjects = subjects(&objects());
        for (object, is_own) in
            [("q.shop", true), ("q.shop-2", false), ("qq.shop", false), ("q.shop.a", false)]
        {
            let object = format!("QuorateCluster.v1alpha1.quorate.dev/{object}");
            let json = format!(r#"{{"span":{{"object.ref":"{object}"}}}}"#);
            let plain = format!("INFO reconciling object{{object.ref={object}}}: created");
            assert_eq!(
                [json, plain].map(|line| is_about(&line, &subjects)),
                [is_own; 2],
                "{object}"
            );
        }
    }

    #[test]
    fn metrics_lack_other_clusters_and_prefixes() {
        let kept = "ready{cluster=\"q\",namespace=\"shop\"} 1\nreconciles 3\n";
        let page = format!(
            "{kept}ready{{cluster=\"q\",namespace=\"bank\"}} 1\nready{{cluster=\"r\",namespace=\"shop\"}} 1\n\
             quorate_usage_keys{{prefix=\"/a\"}} 1\n"
        );
        assert_eq!(own_metrics(&page, &objects()), kept);
    }
}
