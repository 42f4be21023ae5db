//! `kubectl quorate restart`, `stop`, `start` and `move-leader`: each sets an annotation, and follows
//! the status until the operator has done it or refuses.
//!
//! A request that is refused, or not done in time, is withdrawn, so that it cannot take effect later
//! when nobody expects it.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use clap::Args;
use crd::{
    ConditionType, Health, LEAD_ANNOTATION, OperationKind, RESTART_ANNOTATION, STOP_ACCEPTED,
    STOP_ANNOTATION,
};
use k8s_openapi::jiff::Timestamp;
use manifests::{CLUSTER_RESTART_ANNOTATION, MEMBER_RESTART_ANNOTATION, awaits_restart};
use serde::Deserialize;
use serde_json::json;

use crate::flags::KubectlFlags;
use crate::kubectl::{CLUSTERS, Cluster, Kubectl, MEMBERS, Member, Metadata};
use crate::print;

const POLL: Duration = Duration::from_millis(500);

/// An election refuses requests for less than this.
const REFUSAL_LASTS: Duration = Duration::from_secs(3);

#[derive(Debug, Args)]
pub(crate) struct Restart {
    name: String,
    /// Without it, all members restart, one after the other and the leader last
    member: Option<String>,
    #[command(flatten)]
    options: Options,
}

#[derive(Debug, Args)]
pub(crate) struct OneMember {
    name: String,
    member: String,
    #[command(flatten)]
    options: Options,
}

#[derive(Debug, Args)]
struct Options {
    /// Withdraw the request and fail after this many seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 1800)]
    timeout: u64,
    #[command(flatten)]
    kubectl: KubectlFlags,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Goal {
    Restarted,
    Stopped,
    Started,
    Leads,
}

#[derive(Deserialize)]
struct Pod {
    metadata: Metadata,
}

/// The objects of one poll. The cluster is read last, so its status is not older than the others.
struct Seen {
    pods: Vec<Pod>,
    members: Vec<Member>,
    cluster: Cluster,
}

struct Request<'a> {
    kubectl: Kubectl,
    cluster: &'a str,
    /// `None`: all members.
    member: Option<&'a str>,
    goal: Goal,
}

/// `kubectl quorate restart NAME [MEMBER]`
pub(crate) fn restart(flags: &Restart) -> Result<()> {
    run(&flags.name, flags.member.as_deref(), Goal::Restarted, &flags.options)
}

/// `kubectl quorate stop|start|move-leader NAME MEMBER`
pub(crate) fn one_member(flags: &OneMember, goal: Goal) -> Result<()> {
    run(&flags.name, Some(&flags.member), goal, &flags.options)
}

fn run(cluster: &str, member: Option<&str>, goal: Goal, options: &Options) -> Result<()> {
    let request =
        Request { kubectl: Kubectl::with(options.kubectl.given()), cluster, member, goal };
    let seen = request.look()?;
    request.check(&seen)?;
    match goal {
        Goal::Restarted => request.annotate(Some(&Timestamp::now().to_string()))?,
        Goal::Stopped if seen.members.iter().any(|own| request.means(own) && is_stopped(own)) => {}
        Goal::Stopped | Goal::Leads => request.annotate(Some("true"))?,
        Goal::Started => request.annotate(None)?,
    }
    if let Some(why) = request.follow(Duration::from_secs(options.timeout))? {
        let why = readable::printable(&why);
        ensure!(goal != Goal::Started, "{why}; the operator goes on starting the member");
        request.annotate(None).with_context(|| format!("{why}; cannot withdraw the request"))?;
        bail!("{why}; the request is withdrawn");
    }
    let subject = member.unwrap_or("Every member");
    print(&match goal {
        Goal::Restarted => format!("{subject} has restarted and is healthy.\n"),
        Goal::Stopped => format!(
            "{subject} is stopped; `kubectl quorate start {cluster} {subject}` starts it again.\n"
        ),
        Goal::Started => format!("{subject} runs and is healthy.\n"),
        Goal::Leads => format!("{subject} is the leader.\n"),
    })
}

impl Request<'_> {
    fn look(&self) -> Result<Seen> {
        let selector = manifests::selector_text(self.cluster);
        let pods = self.kubectl.select("pods", &selector, false)?;
        let members = self.kubectl.members(false)?;
        let cluster = self.kubectl.cluster(self.cluster)?;
        Ok(Seen { pods, members: cluster.own(&members), cluster })
    }

    fn means(&self, member: &Member) -> bool {
        self.member.is_none_or(|name| name == member.metadata.name)
    }

    /// Rejects what the operator would leave without an answer.
    fn check(&self, seen: &Seen) -> Result<()> {
        let name = self.cluster;
        let names: Vec<&str> = seen.members.iter().map(|own| own.metadata.name.as_str()).collect();
        if let Some(member) = self.member.filter(|member| !names.contains(member)) {
            bail!("{name} has no member {member:?}; its members are: {}", names.join(", "));
        }
        ensure!(!seen.cluster.spec.paused, "{name} is paused; remove spec.paused first");
        ensure!(
            seen.cluster.spec.replicas > 0 || self.goal == Goal::Started,
            "{name} is hibernated; scale it up first"
        );
        let stopped = seen.members.iter().find(|own| self.means(own) && is_stopped(own));
        if let Some(stopped) = stopped.filter(|_| self.goal == Goal::Restarted) {
            let stopped = &stopped.metadata.name;
            bail!("{stopped} is stopped; run `kubectl quorate start {name} {stopped}` first");
        }
        Ok(())
    }

    /// Sets the request, or removes it.
    fn annotate(&self, value: Option<&str>) -> Result<()> {
        let annotation = match self.goal {
            Goal::Restarted => RESTART_ANNOTATION,
            Goal::Stopped | Goal::Started => STOP_ANNOTATION,
            Goal::Leads => LEAD_ANNOTATION,
        };
        let patch = json!({"metadata": {"annotations": {annotation: value}}}).to_string();
        let (kind, name) = self.member.map_or((CLUSTERS, self.cluster), |name| (MEMBERS, name));
        self.kubectl.output(&["patch", kind, "--type=merge", "-p", &patch, "--", name]).map(drop)
    }

    /// Prints what the operator does, and returns the reason if it does not reach the goal.
    fn follow(&self, timeout: Duration) -> Result<Option<String>> {
        let started = Instant::now();
        let mut refused_since = None;
        let mut printed = String::new();
        loop {
            let seen = self.look()?;
            if !seen.members.iter().any(|member| self.means(member)) {
                bail!("the member has left the cluster meanwhile");
            }
            if self.is_done(&seen) {
                return Ok(None);
            }
            let ready = seen.cluster.condition(ConditionType::Ready);
            let progress = ready.filter(|ready| ready.status != "True");
            match self.refusal(&seen) {
                Some(why)
                    if refused_since.get_or_insert_with(Instant::now).elapsed()
                        >= REFUSAL_LASTS =>
                {
                    return Ok(Some(why.to_owned()));
                }
                Some(_) => {}
                None => {
                    refused_since = None;
                    if let Some(ready) = progress.filter(|ready| ready.reason != printed) {
                        print(&format!("{}\n", readable::printable(&ready.message)))?;
                        printed.clone_from(&ready.reason);
                    }
                }
            }
            if started.elapsed() >= timeout {
                let state = progress.map_or("check that the operator runs", |ready| &ready.message);
                return Ok(Some(format!("not done after {} s: {state}", timeout.as_secs())));
            }
            std::thread::sleep(POLL);
        }
    }

    fn refusal<'a>(&self, seen: &'a Seen) -> Option<&'a str> {
        let subject = match self.goal {
            Goal::Restarted => "the restart",
            Goal::Stopped => "the stop",
            Goal::Leads => "the move",
            Goal::Started => return None,
        };
        let mut waiting = seen.cluster.status.iter().flat_map(|status| &status.waiting);
        let refusal = waiting.find(|wait| {
            wait.reason == "RequestRefused"
                && wait.message.starts_with(subject)
                && (self.member.is_none() || wait.member.as_deref() == self.member)
        });
        refusal.map(|wait| wait.message.as_str())
    }

    fn is_done(&self, seen: &Seen) -> bool {
        let Some(status) = &seen.cluster.status else {
            return false;
        };
        let restarts = status.operation.iter().any(|now| now.kind == OperationKind::RestartMember);
        seen.members.iter().filter(|member| self.means(member)).all(|member| {
            let name = &member.metadata.name;
            let pod = seen.pods.iter().find(|pod| pod.metadata.name == *name);
            let waits_with = |reason: &str| {
                let mut waiting = status.waiting.iter();
                waiting.any(|wait| wait.reason == reason && wait.member.as_ref() == Some(name))
            };
            // The next request is accepted only when the member counts as healthy.
            let mut summaries = status.members.iter();
            let is_healthy = summaries
                .any(|own| own.name == *name && own.health == Health::Healthy)
                && !waits_with("MemberSettling");
            match self.goal {
                Goal::Stopped => is_stopped(member) && waits_with("MemberStopped"),
                Goal::Started => {
                    is_healthy && pod.is_some_and(|pod| pod.metadata.deletion_timestamp.is_none())
                }
                Goal::Leads => {
                    status.leader.as_ref() == Some(name)
                        && !member.metadata.annotations.contains_key(LEAD_ANNOTATION)
                }
                Goal::Restarted => {
                    let (requester, mark) = match self.member {
                        Some(_) => (&member.metadata, MEMBER_RESTART_ANNOTATION),
                        None => (&seen.cluster.metadata, CLUSTER_RESTART_ANNOTATION),
                    };
                    let is_new = |pod: &Pod| {
                        !awaits_restart(&requester.annotations, &pod.metadata.annotations, mark)
                    };
                    pod.is_some_and(is_new) && is_healthy && !restarts
                }
            }
        })
    }
}

fn is_stopped(member: &Member) -> bool {
    member.metadata.annotations.get(STOP_ANNOTATION).is_some_and(|value| value == STOP_ACCEPTED)
}
