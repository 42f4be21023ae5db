//! Runs the scenarios in `testdata`: commands for the model above `---`, the planner's output
//! below. `QUORATE_BLESS=1 cargo test -p planner` rewrites the output; review its diff like code.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use planner::{
    Action, AlarmKind, ClusterId, ConditionKind, Domain, Expansion, MemberId, Pending, Plan,
    RecoverOrder, Remedy, Retention, Role, Stop, Truth, Version, WaitingOn, check, plan,
};

use crate::world::{
    Disk, DiskPhase, HOUR, MINUTE, MISSING_CLASS, NO_MEMBER, OWN, Phase, Resizer, RetainedClaim,
    Shortage, Sickness, World, id, name, number,
};

/// The time that passes in one step while there is nothing to do.
const STEP_MS: u64 = 5000;
/// A scenario ends after this time without an action.
const QUIET_MS: u64 = 25 * MINUTE;
const STEPS_MAX: usize = 2000;

#[test]
fn scenarios() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata");
    let bless = std::env::var_os("QUORATE_BLESS").is_some();
    let mut files = Vec::new();
    find(&folder, &mut files);
    files.sort();
    assert!(files.len() >= 40, "{} scenarios", files.len());
    let mut failures = Vec::new();
    for file in files {
        let text = std::fs::read_to_string(&file).unwrap();
        let (commands, expected) = text.split_once("---\n").unwrap_or((&text, ""));
        assert!(
            text.starts_with("# "),
            "{}: the first line must state what the scenario proves",
            file.display()
        );
        let result = std::panic::catch_unwind(|| run_scenario(&file, commands));
        let Ok(output) = result else {
            failures.push(format!("{} panics, see above", file.display()));
            continue;
        };
        if bless {
            std::fs::write(&file, format!("{}---\n{output}", commands)).unwrap();
        } else if output != expected {
            failures.push(format!("{}:\n{output}", file.display()));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn a_cluster_with_a_terminating_voter_is_not_ready() {
    let world = World::healthy(3);
    let mut observed = world.observe();
    let phase = |observed: &planner::Observed| plan(observed, &world.policy).summary.phase;
    assert_eq!(phase(&observed), planner::Phase::Ready);
    let planner::Pod::Present(pod) = &mut observed.members[2].pod else {
        panic!("a healthy cluster has Pods");
    };
    pod.phase = planner::PodPhase::Terminating;
    let plan = plan(&observed, &world.policy);
    assert_eq!(plan.action, None);
    assert_eq!(plan.summary.phase, planner::Phase::Working);
    let reasons: Vec<&str> = plan.waiting.iter().map(planner::WaitingOn::reason).collect();
    assert_eq!(reasons, ["PodTerminating"]);
}

/// `check` is the last protection if a volume is missing and the planner would bootstrap an empty
/// cluster.
#[test]
fn the_check_rejects_a_bootstrap_while_members_or_volumes_exist() {
    let first_pod = |world: &World| {
        let observed = world.observe();
        let mut plan = plan(&observed, &world.policy);
        plan.action = Some(Action::EnsurePod {
            name: name(0),
            revision: "r1".to_owned(),
            start: planner::Start::New,
            membership: None,
        });
        check(&observed, &world.policy, &plan)
    };
    let mut world = World::healthy(2);
    for number in 0..2 {
        world.lose_pod(number);
    }
    forget_statuses(&mut world);
    let violation = first_pod(&world).unwrap_err();
    assert_eq!(violation.invariant, "a cluster is not bootstrapped while other members exist");
    let other = world.members.remove(&1);
    first_pod(&world).unwrap();
    let kept = RetainedClaim { released: false, written: other.is_some(), cluster: OWN };
    world.kept.insert(1, kept);
    let violation = first_pod(&world).unwrap_err();
    assert_eq!(violation.invariant, "a cluster is not bootstrapped while volumes with data exist");
}

/// In docs/reference/planner-traces.md, `<!-- steps: scale/from_three_to_five -->` stands before a
/// block that shows the output of that scenario.
#[test]
fn listings_in_the_documentation_match_the_scenarios() {
    let crate_dir = Path::new(env!("CARGO_MANIFEST_DIR"));
    let page = crate_dir.join("../../../docs/reference/planner-traces.md");
    let text = std::fs::read_to_string(&page).unwrap();
    let mut updated = String::new();
    let mut lines = text.split_inclusive('\n');
    while let Some(line) = lines.next() {
        updated.push_str(line);
        let Some(scenario) = line.trim().strip_prefix("<!-- steps: ") else {
            continue;
        };
        let scenario = scenario.trim_end_matches(" -->");
        let file = crate_dir.join("testdata").join(format!("{scenario}.txt"));
        let scenario =
            std::fs::read_to_string(&file).unwrap_or_else(|_| panic!("no scenario {scenario}"));
        let (_, steps) = scenario.split_once("---\n").unwrap();
        updated.push_str(lines.next().unwrap_or("```text\n"));
        updated.push_str(steps);
        let end = lines.find(|line| line.starts_with("```"));
        updated.push_str(end.expect("a block ends"));
    }
    if std::env::var_os("QUORATE_BLESS").is_some() && updated != text {
        std::fs::write(&page, updated).unwrap();
    } else {
        assert_eq!(updated, text, "QUORATE_BLESS=1 cargo test -p planner updates it");
    }
}

/// docs/on-call/operator-waits.md explains the reasons by name.
#[test]
fn the_documentation_explains_the_planners_reasons() {
    let page = include_str!("../../../../../docs/on-call/operator-waits.md");
    let source = include_str!("../../src/waiting.rs");
    let (_, table) = page.split_once("## The operator waits").unwrap();
    let (table, _) = table.split_once("\n## ").unwrap();
    let rows = table.lines().filter_map(|line| line.strip_prefix("| `"));
    let reasons: Vec<_> = rows.filter_map(|row| row.split('`').next()).collect();
    assert!(reasons.len() >= 10, "{reasons:?}");
    for reason in &reasons {
        let known = ["Refused", "AuthPending", "TokenKeyChanged"].contains(reason)
            || source.contains(&format!("\"{reason}\""));
        assert!(known, "{reason}");
    }
    for waiting in requires_attention() {
        let reason = waiting.reason();
        assert!(waiting.is_stalled() || waiting.is_blocked(), "{reason} requires no attention");
        assert!(reasons.contains(&reason), "the page lacks {reason}");
    }
    // Compares with the variants that the source of the two functions lists.
    let (_, stalled) = source.split_once("pub fn is_stalled").unwrap();
    let (_, blocked) = source.split_once("pub fn is_blocked").unwrap();
    let variants = |text: &str| -> BTreeSet<String> {
        let (body, _) = text.split_once("\n    }\n").unwrap();
        let names = body.split("WaitingOn::").skip(1);
        names
            .map(|rest| rest.split(|c: char| !c.is_alphanumeric()).next().unwrap())
            .map(str::to_owned)
            .collect()
    };
    let named: BTreeSet<_> = variants(stalled).union(&variants(blocked)).cloned().collect();
    let listed: BTreeSet<_> = requires_attention()
        .iter()
        .map(|wait| {
            let shown = format!("{wait:?}");
            shown.split(|c: char| !c.is_alphanumeric()).next().map(str::to_owned).unwrap()
        })
        .collect();
    assert_eq!(listed, named);
}

/// One value of each variant that a user has to resolve or that protects the quorum.
fn requires_attention() -> Vec<WaitingOn> {
    let member = || "x-0".to_owned();
    let why = planner::Replace::VolumeLost;
    let view = quorum::View {
        observer: None,
        leader: None,
        members: Vec::new(),
        committed: 0,
        unapplied_change: false,
    };
    let step = quorum::Step::Restart(MemberId(1));
    let verdict = quorum::check_step(&view, step, quorum::Policy::operator(false));
    vec![
        WaitingOn::MigrationBlocked { why: String::new() },
        WaitingOn::HandedOver,
        WaitingOn::NewerMember {
            member: member(),
            runs: Version::default(),
            wanted: Version::default(),
        },
        WaitingOn::RequestRefused {
            member: member(),
            request: planner::Request::Stop,
            why: planner::Refusal::NoQuorum,
        },
        WaitingOn::ExistingData(planner::ExistingData::Late { members: vec![member()] }),
        WaitingOn::ClusterIdMismatch { member: None, found: ClusterId(1), recorded: ClusterId(2) },
        WaitingOn::UnknownMember { id: MemberId(1), name: member(), peer_urls: Vec::new() },
        WaitingOn::QuorumLost { voters: 3, answering: 1, needed: 2, survivors: Vec::new() },
        WaitingOn::QuorumNotRunning {
            voters: 3,
            answering: 0,
            needed: 2,
            members: vec![member()],
            stuck: true,
        },
        WaitingOn::QuorumUnreachable { ready: 2, needed: 2 },
        WaitingOn::VersionRefused {
            from: Version::default(),
            to: Version::default(),
            why: planner::VersionRefused::Downgrade,
        },
        WaitingOn::EvenReplicasRefused { replicas: 2 },
        WaitingOn::OutageNotAccepted { member: member(), voters: 1 },
        WaitingOn::QuotaExhausted { member: member(), in_use: 1, quota: 1 },
        WaitingOn::ReplacementNotAllowed { member: member(), why },
        WaitingOn::AlarmRaised { member: None, kind: AlarmKind::Corrupt },
        WaitingOn::VolumeGrowing { member: member(), overdue: true },
        WaitingOn::VolumeTooSmall { bytes: 1, needed: 2 },
        WaitingOn::VolumeClaimDeleted { member: member() },
        WaitingOn::DataLossRefused { members: vec![member()], deletes: false },
        WaitingOn::OperationOverdue { id: 1, what: String::new(), for_ms: 1 },
        WaitingOn::RecoveryRefused(planner::RecoveryRefused::NoSuchMember { named: member() }),
        WaitingOn::QuorumUnsafe(Box::new(verdict)),
        WaitingOn::UnhealthyVoter {
            member: member(),
            change: planner::BlockedChange::Grow,
            for_ms: None,
        },
        WaitingOn::OthersMayDecide { members: Vec::new(), needed: 2 },
        WaitingOn::SurvivorNotReady { survivor: member() },
        WaitingOn::ReplacementsUsedUp { member: member(), why, done: 1, allowed: 1, in_ms: 1 },
        WaitingOn::PodRejected {
            member: member(),
            revision: "r1".to_owned(),
            why: String::new(),
            in_ms: 1,
        },
        WaitingOn::ActionFailed {
            action: Box::new(Action::EnsureVolume { name: member() }),
            why: String::new(),
            in_ms: 1,
        },
    ]
}

fn find(folder: &Path, files: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            find(&path, files);
        } else {
            files.push(path);
        }
    }
}

fn run_scenario(file: &Path, commands: &str) -> String {
    let mut scenario = Scenario { world: World::new(3), out: String::new() };
    for line in commands.lines() {
        let line = line.split('#').next().unwrap_or_default().trim();
        let mut words = line.split_whitespace();
        if let Some(command) = words.next() {
            let words: Vec<_> = words.collect();
            scenario.command(command, &words, &format!("{}: {line}", file.display()));
        }
    }
    scenario.out
}

pub(crate) struct Scenario {
    pub world: World,
    pub out: String,
}

impl Scenario {
    fn command(&mut self, command: &str, words: &[&str], place: &str) {
        let world = &mut self.world;
        let first = words.first().copied().unwrap_or_default();
        let target = || number(first);
        match command {
            "new" => *world = World::new(first.parse().unwrap()),
            "cluster" => *world = World::healthy(first.parse().unwrap()),
            "spec" => spec(world, words),
            "policy" => policy(world, words),
            "bad" => {
                let why = match words[1] {
                    "unschedulable" => Pending::Unschedulable,
                    "image" => Pending::Image,
                    "volume" => Pending::Volume,
                    "config" => Pending::Config,
                    "crashes" => Pending::Starting,
                    other => panic!("{place}: {other}"),
                };
                world.bad_revisions.insert(first.to_owned(), why);
            }
            "bad-gate" => {
                world.bad_gates.insert(first.to_owned());
            }
            "good-gate" => {
                world.bad_gates.remove(first);
            }
            "isolated" => {
                world.isolated.insert(first.to_owned());
            }
            "locks-out" => {
                world.locks_out.insert(first.to_owned());
            }
            "bad-sidecar" => {
                world.bad_sidecars.insert(first.to_owned());
            }
            "good" => {
                world.bad_revisions.remove(first);
                world.rejected.remove(first);
            }
            "rejected" => {
                world.rejected.insert(first.to_owned());
            }
            "refused" => world.refused.push(words.join(" ")),
            "allowed" => world.refused.clear(),
            "unlabel" => {
                let pod = world.members.get_mut(&target()).and_then(|m| m.pod.as_mut());
                pod.unwrap().labelled = false;
            }
            "leave-service" => {
                let member = world.members.get_mut(&target()).unwrap();
                member.pod.as_mut().unwrap().labelled_voter = false;
            }
            "resizer" => {
                world.resizer = match first {
                    "remount" => Resizer::Remount,
                    "offline" => Resizer::Offline,
                    "never" => Resizer::Never,
                    other => panic!("{place}: {other}"),
                };
            }
            "tls-urls" => world.wants_tls_urls = first == "on",
            "no-room" => world.lose_capacity(target()),
            "node" => world.members.get_mut(&target()).unwrap().node = Some(words[1].to_owned()),
            "zones" => {
                for (member, zone) in world.members.values_mut().zip(words) {
                    member.zone = Some((*zone).to_owned());
                }
            }
            "cordon" => words.iter().for_each(|member| world.cordon(number(member))),
            "uncordon" => world.members.get_mut(&target()).unwrap().leaving = None,
            "remove-node" => world.remove_node(target()),
            "spare-nodes" => {
                world.shortage = match first {
                    "some" => None,
                    "none" => Some(Shortage::Occupied),
                    "full" => Some(Shortage::Full),
                    "repelled" => Some(Shortage::AntiAffinity),
                    other => panic!("{place}: {other}"),
                };
            }
            "restart" => world.request_restart(words.first().map(|member| number(member))),
            "stop" => world.members.get_mut(&target()).unwrap().stop = Stop::Requested,
            "start" => {
                world.members.get_mut(&target()).unwrap().stop = Stop::No;
                world.update();
            }
            "lead" => world.members.get_mut(&target()).unwrap().lead_requested = true,
            "approve" => world.desired.approved_revision = Some(first.to_owned()),
            "placement" => {
                let limits = planner::placement(&world.observe(), &world.policy, first);
                writeln!(self.out, "{first}: {limits:?}").unwrap();
            }
            "room" => world.members.get_mut(&target()).unwrap().no_capacity = false,
            "silence" => world.silence_node(target(), false),
            "kubelet-dies" => world.members.get_mut(&target()).unwrap().kubelet_dead = true,
            "hangs" => {
                world.members.get_mut(&target()).unwrap().hangs = true;
                world.update();
            }
            "returns" => world.node_returns(target()),
            "lose-pod" => world.lose_pod(target()),
            "lose-volume" => world.lose_volume(target()),
            "lose-node" => world.lose_node(target()),
            "delete-claim" => world.delete_claim(target()),
            "delete-claims" => {
                for number in world.members.keys().copied().collect::<Vec<_>>() {
                    world.delete_claim(number);
                }
            }
            "volume" => {
                let disk = world.members.get_mut(&target()).and_then(|m| m.volume.as_mut());
                disk.unwrap().phase = match words[1] {
                    "lost" => DiskPhase::Lost,
                    "stranded" => DiskPhase::Stranded,
                    "cordoned" => DiskPhase::Cordoned,
                    "no-node" => DiskPhase::NoNodeNow,
                    "unmountable" => DiskPhase::Unmountable,
                    "bound" => DiskPhase::Bound,
                    "terminating" => DiskPhase::Terminating,
                    other => panic!("{place}: {other}"),
                };
            }
            "evict" => {
                let answer = if world.evict(target()) { "allowed" } else { "refused" };
                let budget = world.budget.unwrap_or_default();
                writeln!(self.out, "eviction of {first}: {answer}, minAvailable {budget}").unwrap();
            }
            "delete-pod" => world.delete_pod(target()),
            "damage" => world.damage_disk(target()),
            "terminate" | "end" => {
                let pod = world.members.get_mut(&target()).and_then(|m| m.pod.as_mut());
                let terminates = command == "terminate";
                pod.unwrap().phase = if terminates { Phase::Terminating } else { Phase::Ended };
                world.update();
            }
            "leader" => {
                world.leader = Some(target());
                world.update();
            }
            "term" => world.members.get_mut(&target()).unwrap().term = words[1].parse().unwrap(),
            "behind" => world.members.get_mut(&target()).unwrap().caught_up = false,
            "fail-disk" => world.set_sickness(target(), Some(Sickness::DatabaseHangs)),
            "unreachable" => world.set_sickness(target(), Some(Sickness::Unreachable)),
            "repair-disk" | "reachable" => world.set_sickness(target(), None),
            "corrupt" => {
                world.alarms.insert((target(), AlarmKind::Corrupt));
            }
            "differ" => {
                world.alarms.insert((NO_MEMBER, AlarmKind::Corrupt));
            }
            "no-space" => {
                world.alarms.insert((target(), AlarmKind::NoSpace));
            }
            "fails" | "succeeds" => {
                let remedy = match first {
                    "compact" => Remedy::Compact,
                    "defragment" => Remedy::Defragment(id(number(words[1]))),
                    other => panic!("{place}: {other}"),
                };
                if command == "fails" {
                    world.remedies_fail.insert(remedy);
                } else {
                    world.remedies_fail.remove(&remedy);
                }
            }
            "size" => {
                let member = world.members.get_mut(&target()).unwrap();
                member.db_size = words[1].parse().unwrap();
                member.db_in_use = words[2].parse().unwrap();
            }
            "delete" => world.members.get_mut(&target()).unwrap().deletion_requested = true,
            "lose-object" => {
                let member = world.members.remove(&target()).unwrap();
                let volume = member.volume.unwrap_or(Disk::empty());
                world.kept.insert(
                    target(),
                    RetainedClaim {
                        released: false,
                        written: volume.written,
                        cluster: volume.cluster,
                    },
                );
                world.update();
            }
            "removed-by-hand" => {
                world.config.remove(&target());
                world.update();
            }
            "unknown-member" => match first {
                "voter" => world.unknown_members.push(Role::Voter),
                "learner" => world.unknown_members.push(Role::Learner),
                "gone" => drop(world.unknown_members.pop()),
                other => panic!("{place}: {other}"),
            },
            "cut-off" => {
                world.cut_off = Some(world.now);
                world.update();
            }
            "reaches" => {
                world.cut_off = None;
                world.update();
            }
            "other-cluster" => world.cluster_id = ClusterId(0xdead),
            "unreadable" => {
                world.unreadable.insert(target());
            }
            "unreadable-claims" => world.claims_unreadable = true,
            "unreadable-nodes" => world.nodes_unread = true,
            "readable" => {
                world.unreadable.clear();
                world.nodes_unread = false;
                world.claims_unreadable = false;
            }
            "kept" => {
                let cluster = words.iter().find_map(|word| word.strip_prefix("cluster="));
                let kept = RetainedClaim {
                    released: words.contains(&"released"),
                    written: true,
                    cluster: cluster.map_or(1, |cluster| cluster.parse().unwrap()),
                };
                world.keep(target(), kept);
            }
            "kept-pod" => {
                world.kept_pods.insert(target());
            }
            "kept-pod-deleted" => {
                world.kept_pods.remove(&target());
            }
            "lose-kept" => {
                world.kept.remove(&target());
            }
            "kept-returns" => {
                let kept = RetainedClaim { released: false, written: true, cluster: 1 };
                world.kept.insert(target(), kept);
            }
            "release" => {
                let kept = RetainedClaim { released: true, ..world.kept[&target()] };
                world.keep(target(), kept);
            }
            "restored" => world.origin.is_restored = true,
            "written-in" => world.origin.other_namespace = Some(first.to_owned()),
            // The first member of a restore gets a membership of its own.
            "forget-membership" => world.config.clear(),
            "recreate-claim" => world.recreate_claim(target()),
            "accept-claim" => {
                let disk = world.members.get_mut(&target()).and_then(|m| m.volume.as_mut());
                disk.unwrap().recreated = false;
            }
            "forget-record" => {
                world.recorded =
                    planner::Recorded { member_number_next: 0, ..planner::Recorded::default() };
            }
            "lost-migration" => world.has_lost_migration = first != "removed",
            "forget-statuses" => forget_statuses(world),
            "learners-max" => world.learners_max = first.parse().unwrap(),
            "recover-malformed" => world.desired.recover_malformed = Some(first.to_owned()),
            "recover" => {
                world.desired.recover = Some(RecoverOrder {
                    id: words.join("/"),
                    cluster_id: if words.contains(&"wrong-cluster") {
                        ClusterId(0xbad)
                    } else {
                        world.cluster_id
                    },
                    survivor: first.to_owned(),
                    others_are_gone: words.contains(&"others-are-gone"),
                });
            }
            "withdraw" => {
                world.desired.recover = None;
                world.desired.recover_malformed = None;
            }
            "writes" => world.store_revision += 100,
            "pass" => {
                let until = world.now + span(first);
                while self.world.now < until {
                    let left = until - self.world.now;
                    self.world.advance(left.min(STEP_MS));
                }
            }
            "plan" => {
                let plan = self.plan(place);
                self.print_plan(&plan);
            }
            "act" => {
                let plan = self.plan(place);
                let action =
                    plan.action.unwrap_or_else(|| panic!("{place}: no action, {:?}", plan.waiting));
                writeln!(self.out, "{}", describe(&action)).unwrap();
                self.world.act(&action).unwrap();
            }
            "until" => self.until(&words.join(" "), place),
            "run" => {
                let quiet = if first.is_empty() { QUIET_MS } else { span(first) };
                self.run(quiet, place);
            }
            "show" => self.show(place),
            other => panic!("{place}: unknown command {other}"),
        }
    }

    /// Plans, and checks the plan.
    fn plan(&self, place: &str) -> Plan {
        let observed = self.world.observe();
        let plan = plan(&observed, &self.world.policy);
        let mut backward = observed.clone();
        backward.members.reverse();
        let again = planner::plan(&backward, &self.world.policy);
        assert_eq!(plan, again, "{place}: the plan depends on the order of the members");
        if let Err(violation) = check(&observed, &self.world.policy, &plan) {
            panic!("{place}: {violation}\n{}", self.world.line());
        }
        plan
    }

    fn print_plan(&mut self, plan: &Plan) {
        match &plan.action {
            Some(action) => writeln!(self.out, "do   {}", describe(action)).unwrap(),
            None => writeln!(self.out, "do   nothing").unwrap(),
        }
        let observed = self.world.observe();
        for reason in &plan.waiting {
            let kind = match (reason.is_note(), reason.is_stalled(), reason.is_blocked()) {
                (true, ..) => "note",
                (_, true, _) => "STOP",
                (_, _, true) => "HOLD",
                _ => "wait",
            };
            let message = reason.message(&observed);
            writeln!(self.out, "{kind} {}: {message}", reason.reason()).unwrap();
            if let Some(command) = plan.command(reason) {
                writeln!(self.out, "     Warning: {command}").unwrap();
            }
        }
    }

    fn until(&mut self, text: &str, place: &str) {
        for _ in 0..STEPS_MAX {
            let plan = self.plan(place);
            match plan.action {
                Some(action) if action.to_string().contains(text) => return,
                Some(action) => self.world.act(&action).unwrap(),
                None => self.world.advance(STEP_MS),
            }
        }
        panic!("{place}: no such action\n{}", self.world.line());
    }

    /// Executes plans until there has been no action for `quiet_ms`. Prints each action after the
    /// number of healthy voters.
    pub(crate) fn run(&mut self, quiet_ms: u64, place: &str) {
        let mut step = 0;
        let mut printed = Vec::new();
        let mut quiet = 0;
        let mut refused: Vec<Action> = Vec::new();
        while quiet < quiet_ms {
            let plan = self.plan(place);
            if let Some(action) = plan.action {
                if self.world.refuses(&action) {
                    // It is retried several times, but printed once.
                    self.world.act(&action).unwrap();
                    if !refused.iter().any(|earlier| action.repeats(earlier)) {
                        writeln!(self.out, "{:>6}   - {}: refused", "", describe(&action)).unwrap();
                        refused.push(action);
                    }
                    continue;
                }
                self.world.act(&action).unwrap();
                step += 1;
                let row = format!("{step:3} {}", describe(&action));
                let quorum = plan.summary.quorum;
                let before = quorum.map_or("-".to_owned(), |q| {
                    let learners =
                        if q.learners > 0 { format!("+{}", q.learners) } else { String::new() };
                    format!("{}/{}{learners}", q.healthy, q.voters)
                });
                writeln!(self.out, "{before:>6} {row}").unwrap();
                quiet = 0;
                printed.clear();
                if action == Action::ReleaseCluster {
                    return;
                }
                assert!(step < STEPS_MAX, "{place}: does not end\n{}", self.out);
                continue;
            }
            let mut reasons = Vec::new();
            for reason in plan.waiting.iter().filter(|reason| !reason.is_note()) {
                let member = reason.member().unwrap_or_default();
                let text = format!("{} {member}", reason.reason());
                let text = text.trim().to_owned();
                if !reasons.contains(&text) {
                    reasons.push(text);
                }
            }
            if reasons != printed && !reasons.is_empty() {
                writeln!(self.out, "{:>6}     ... {}", "", reasons.join(", ")).unwrap();
            }
            printed = reasons;
            quiet += STEP_MS;
            self.world.advance(STEP_MS);
        }
        let plan = self.plan(place);
        writeln!(self.out, "{:>6}     {}", "", plan.summary.phase.name()).unwrap();
    }

    fn show(&mut self, place: &str) {
        let summary = self.plan(place).summary;
        writeln!(self.out, "phase {}", summary.phase.name()).unwrap();
        if let Some(q) = &summary.quorum {
            writeln!(
                self.out,
                "quorum {} voters, {} learners, {} healthy, {} needed, {} may be lost, leader {}",
                q.voters,
                q.learners,
                q.healthy,
                q.needed,
                q.tolerance,
                name(leader(q.leader))
            )
            .unwrap();
        }
        if let Some(zones) = summary.quorum.as_ref().and_then(|quorum| quorum.zone_tolerance) {
            writeln!(self.out, "zones that may be lost: {zones}").unwrap();
        }
        for member in &summary.members {
            let role = match (member.role, member.leads) {
                (Some(Role::Voter), true) => "leader",
                (Some(Role::Voter), false) => "voter",
                (Some(Role::Learner), _) => "learner",
                (None, _) => "no role",
            };
            let health = if member.healthy { "healthy" } else { "unhealthy" };
            let revision = member.revision.as_deref().unwrap_or("no pod");
            writeln!(self.out, "{} {role}, {health}, {revision}", member.name).unwrap();
        }
        // These are listed only while they are true.
        let rare = [
            ConditionKind::DeletionBlocked,
            ConditionKind::ClusterIdMismatch,
            ConditionKind::AlarmRaised,
        ];
        for condition in &summary.conditions {
            if condition.status == Truth::False && rare.contains(&condition.kind) {
                continue;
            }
            writeln!(
                self.out,
                "{}={:?} {} {}",
                condition.kind.name(),
                condition.status,
                condition.reason,
                condition.message
            )
            .unwrap();
        }
    }
}

/// Prints members by name, not by ID.
fn describe(action: &Action) -> String {
    match action {
        Action::MoveLeader { from, to } => {
            let from = name(leader(*from));
            let to = name(leader(*to));
            format!("move the leader from {from} to {to}")
        }
        _ => action.to_string(),
    }
}

/// Objects were restored without their status.
fn forget_statuses(world: &mut World) {
    world.recorded = planner::Recorded::default();
    for member in world.members.values_mut() {
        member.last_role = None;
        member.last_version = None;
    }
}

fn leader(id: MemberId) -> u64 {
    id.0 - 0xa0
}

fn spec(world: &mut World, words: &[&str]) {
    world.desired.generation += 1;
    for word in words {
        let (key, value) = word.split_once('=').unwrap_or((word, ""));
        let desired = &mut world.desired;
        match key {
            "replicas" => desired.replicas = value.parse().unwrap(),
            "revision" => {
                desired.revision = value.to_owned();
                let version = desired.version;
                world.versions.insert(value.to_owned(), version);
            }
            "version" => {
                desired.version = Version::parse(value).unwrap();
                desired.revision = format!("v{value}");
                let revision = desired.revision.clone();
                let version = desired.version;
                world.versions.insert(revision, version);
            }
            "halt" => desired.halts_after_first = true,
            "spread" if value == "zones" => desired.spread = Some(Domain::Zone),
            "paused" => desired.paused = true,
            "resumed" => desired.paused = false,
            "deletion" => desired.deletion_requested = true,
            "protected" => desired.deletion_protection = true,
            "unprotected" => desired.deletion_protection = false,
            "retain" => desired.retention = Retention::Retain,
            "delete" => desired.retention = Retention::Delete,
            // In MB.
            "size" => desired.storage.bytes = value.parse::<u64>().unwrap() * 1_000_000,
            "class" if value == "missing" => world.class = MISSING_CLASS,
            "class" => world.class = value.parse().unwrap(),
            "expansion" if value == "offline" => desired.storage.expansion = Expansion::Offline,
            "expansion" if value == "replace" => desired.storage.expansion = Expansion::Replace,
            "ephemeral" => desired.storage.ephemeral = true,
            "adopt" => desired.adopt = true,
            "restore" => desired.restores = true,
            "orphan" => desired.orphans = true,
            other => panic!("unknown field {other}"),
        }
    }
}

fn policy(world: &mut World, words: &[&str]) {
    for word in words {
        let (key, value) = word.split_once('=').unwrap_or((word, ""));
        let policy = &mut world.policy;
        match key {
            "even" => policy.allow_even_replicas = true,
            "outage" => policy.accept_outage = true,
            "evict" => policy.evict_with_outage = true,
            "no-budget" => policy.budget = false,
            "replace-after" if value == "never" => policy.replace_failed_after_ms = None,
            "replace-after" => policy.replace_failed_after_ms = Some(span(value)),
            "remove-first" => policy.remove_first = true,
            "local" => policy.guard_local_voter = true,
            "calm" => policy.calm_ms = span(value),
            "per-hour" => policy.replacements_per_hour_max = value.parse().unwrap(),
            other => panic!("unknown policy {other}"),
        }
    }
}

fn span(text: &str) -> u64 {
    let (number, unit) = text.split_at(text.len() - 1);
    let number: u64 = number.parse().unwrap();
    number
        * match unit {
            "s" => 1000,
            "m" => MINUTE,
            "h" => HOUR,
            _ => panic!("{text} is not a duration"),
        }
}
