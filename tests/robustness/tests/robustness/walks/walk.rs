//! One walk: starts a cluster, takes random steps, ends all faults and checks the result.

mod end;
mod follow;
mod steps;

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::etcdserverpb as pb;
use quorum::Role;
use testkit::{Rng, ports};

use super::links::Links;
use super::load::Load;
use super::nodes::Node;
use super::replay::Config;
use super::timeline::{Timeline, now};
use crate::leases::Holders;

/// How long the first start may take, on two busy cores.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// Pause between two checks of a condition.
const POLL_PAUSE: Duration = Duration::from_millis(100);

/// The parameters of a walk.
#[derive(Debug, Clone)]
pub(super) struct Plan {
    pub seed: u64,
    pub steps: usize,
    /// Time limit of the steps. The walk fails if it has not taken all of them by then.
    pub time: Duration,
    /// Additional flags of all members.
    pub flags: Vec<String>,
    /// The strict reconfiguration check is on, so a promoted learner must be healthy.
    pub strict: bool,
    /// End at the first unsafe step, without the final checks.
    pub until_unsafe: bool,
}

/// The statistics of a walk.
#[derive(Debug, Default)]
pub(super) struct Summary {
    pub steps: usize,
    pub allowed: usize,
    pub refused: usize,
    /// Calls without a response.
    pub unknown: usize,
    /// Decisions that could not be checked, because the configuration before them is unknown.
    pub unchecked: usize,
    pub kills: usize,
    pub cuts: usize,
    pub writes: usize,
    pub renewals: u64,
    pub violations: Vec<String>,
}

type Result<T> = std::result::Result<T, String>;

struct Walk {
    plan: Plan,
    dir: PathBuf,
    host: String,
    rng: Rng,
    began: Instant,
    links: Arc<Links>,
    /// The links that are cut now.
    cut: BTreeSet<(usize, usize)>,
    timeline: Timeline,
    nodes: Vec<Node>,
    load: Option<Load>,
    holders: Option<Holders>,
    /// The members of the last member list.
    config: Config,
    /// The possible memberships after the decisions since then.
    possible: Vec<Config>,
    /// The last member list is the only possible membership.
    settled: bool,
    /// A decision could not be followed, so the next member list is accepted without a check.
    unexplained: bool,
    /// Nodes that were proposed as members and are not in the member list, and whether as learners.
    proposed: Vec<(usize, bool)>,
    summary: Summary,
    trace: String,
}

/// Runs a walk. The error describes the failure and how to repeat it.
pub(super) fn walk(plan: Plan) -> Result<Summary> {
    let mut walk = Walk::new(plan);
    let result = walk.run();
    if std::env::var_os("QUORATE_WALK_TRACE").is_some() {
        eprintln!("walk: seed {}\n{}", walk.plan.seed, walk.trace);
    }
    for node in &mut walk.nodes {
        node.member.kill();
    }
    if result.is_ok() && (walk.summary.violations.is_empty() || walk.plan.until_unsafe) {
        let _ = std::fs::remove_dir_all(&walk.dir);
        return Ok(walk.summary);
    }
    let message = result.err().into_iter().chain(walk.summary.violations.clone());
    let message: Vec<String> = message.collect();
    let trace = walk.dir.join("walk.txt");
    let _ = std::fs::write(&trace, &walk.trace);
    let lines: Vec<&str> = walk.trace.lines().collect();
    let flags = walk.plan.flags.iter();
    let flags: String = flags.map(|flag| format!("QUORATE_WALK_FLAG={flag} ")).collect();
    Err(format!(
        "seed {}: {}\n{}\ntrace and logs of the members: {}\nto repeat it: {flags}make chaos-membership SEED={} WALKS=1 STEPS={} TIME_S={}",
        walk.plan.seed,
        message.join("\n"),
        lines[lines.len().saturating_sub(40)..].join("\n"),
        walk.dir.display(),
        walk.plan.seed,
        walk.plan.steps,
        walk.plan.time.as_secs(),
    ))
}

/// A walk that did not take all its steps has failed, because it did not test enough.
fn check_steps(plan: &Plan, steps: usize, taken: Duration) -> Result<()> {
    if steps < plan.steps {
        return Err(format!(
            "only {steps} of {} steps in {:.0} s; set QUORATE_WALK_S to more than {} s",
            plan.steps,
            taken.as_secs_f64(),
            plan.time.as_secs()
        ));
    }
    Ok(())
}

impl Walk {
    fn new(plan: Plan) -> Walk {
        let host = ports::address();
        let name = format!("quorate-walk-{}-on-{host}", plan.seed);
        let dir = std::env::temp_dir().join(name);
        // An earlier test process with the same ID may have left files there.
        let _ = std::fs::remove_dir_all(&dir);
        std::fs::create_dir_all(&dir).expect("the temporary directory is writable");
        Walk {
            rng: Rng::new(plan.seed),
            dir,
            host,
            began: Instant::now(),
            links: Links::new(),
            cut: BTreeSet::new(),
            timeline: Timeline::default(),
            nodes: Vec::new(),
            load: None,
            holders: None,
            config: Config::new(),
            possible: Vec::new(),
            settled: true,
            unexplained: false,
            proposed: Vec::new(),
            summary: Summary::default(),
            trace: String::new(),
            plan,
        }
    }

    fn run(&mut self) -> Result<()> {
        self.start()?;
        while self.summary.steps < self.plan.steps && self.began.elapsed() < self.plan.time {
            self.summary.steps += 1;
            // A walk without faults proves little, so the second half begins with one if there was
            // none yet.
            let no_faults = self.summary.kills + self.summary.cuts == 0;
            if !(no_faults && 2 * self.summary.steps > self.plan.steps && self.fault()) {
                self.step()?;
            }
            self.observe()?;
            if self.plan.until_unsafe && !self.summary.violations.is_empty() {
                return Ok(());
            }
        }
        if self.plan.until_unsafe {
            return Ok(());
        }
        let taken = self.began.elapsed();
        // A failure of the checks is more important than missing steps, so it is reported first.
        self.heal_and_check()?;
        check_steps(&self.plan, self.summary.steps, taken)
    }

    fn start(&mut self) -> Result<()> {
        let voters = [3, 3, 1, 5, 3, 2, 4][self.below(7)];
        for _ in 0..voters {
            self.new_node();
        }
        let all: Vec<usize> = (0..voters).collect();
        let initial = self.initial(&all);
        for &node in &all {
            self.spawn(node, &initial, "new");
        }
        self.config = all.iter().map(|&node| (node, Role::Voter)).collect();
        self.possible = vec![self.config.clone()];
        let deadline = Instant::now() + START_TIMEOUT;
        while !all.iter().all(|&node| self.nodes[node].ready) {
            self.check_exits()?;
            if Instant::now() > deadline {
                return Err("the first members are not ready".into());
            }
            std::thread::sleep(POLL_PAUSE);
        }
        self.record(format!("{voters} voters"));
        self.load = Some(Load::start(self.plan.seed));
        self.holders = Some(Holders::start(self.plan.seed));
        self.settled = false;
        self.observe()?;
        // The steps may leave the cluster without a quorum from the first to the last. The final
        // checks would then have no write to verify.
        let deadline = Instant::now() + START_TIMEOUT;
        while !self.load.iter().any(Load::has_acknowledged_writes) {
            if Instant::now() > deadline {
                return Err(format!(
                    "the first members acknowledged no write within {START_TIMEOUT:?}; see their logs"
                ));
            }
            std::thread::sleep(POLL_PAUSE);
        }
        Ok(())
    }

    fn new_node(&mut self) -> usize {
        let number = self.nodes.len();
        let node = Node::new(number, &self.host, &self.dir, &self.links);
        self.nodes.push(node);
        number
    }

    fn spawn(&mut self, node: usize, initial: &str, state: &str) {
        self.timeline.starts(node, now());
        self.nodes[node].spawn(initial, state, &self.plan.flags, &self.links);
    }

    fn restart(&mut self, node: usize) {
        let mut members: BTreeSet<usize> = self.config.keys().copied().collect();
        members.insert(node);
        let initial = self.initial(&members.into_iter().collect::<Vec<_>>());
        self.spawn(node, &initial, "existing");
    }

    fn kill(&mut self, node: usize) {
        self.nodes[node].member.kill();
        self.timeline.has_ended(node, now());
    }

    /// The flag `--initial-cluster` for these members.
    fn initial(&self, members: &[usize]) -> String {
        testkit::initial_cluster(members.iter().map(|&node| &self.nodes[node].member))
    }

    /// All nodes that may be members now.
    fn members(&self) -> BTreeSet<usize> {
        let possible = self.possible.iter().flat_map(Config::keys);
        possible.chain(self.config.keys()).copied().collect()
    }

    fn running(&self) -> Vec<usize> {
        let members = self.members().into_iter();
        members.filter(|&node| self.nodes[node].member.is_running()).collect()
    }

    fn of_role(&self, role: Role) -> Vec<usize> {
        let members = self.config.iter().filter(|(_, other)| **other == role);
        members.map(|(node, _)| *node).collect()
    }

    /// A random running member for which `matches` returns true.
    fn random_running(&mut self, matches: impl Fn(&Walk, usize) -> bool) -> Option<usize> {
        let mut running = self.running();
        running.retain(|&node| matches(self, node));
        match running.len() {
            0 => None,
            count => Some(running[self.below(count)]),
        }
    }

    /// Whether the running voters would have no quorum without these nodes.
    fn costs_the_quorum(&self, without: &[usize]) -> bool {
        let voters = self.of_role(Role::Voter);
        let isolated = |node: usize| {
            let cut_from = |other: &&usize| self.links.is_cut(node, **other);
            2 * voters.iter().filter(cut_from).count() >= voters.len()
        };
        let remaining = voters.iter().copied().filter(|&node| {
            !without.contains(&node) && self.nodes[node].member.is_running() && !isolated(node)
        });
        2 * remaining.count() <= voters.len()
    }

    fn id(&self, node: usize) -> Result<u64> {
        let id = self.nodes[node].id;
        id.ok_or_else(|| format!("m{node} is a member without a known ID"))
    }

    fn record_ids(&mut self, members: &[pb::Member]) {
        for member in members {
            if let Some(node) = self.node_of(member) {
                self.nodes[node].id = Some(member.id);
            }
        }
    }

    fn node_of(&self, member: &pb::Member) -> Option<usize> {
        let of_url = |url: &String| {
            let mut nodes = self.nodes.iter();
            nodes.position(|node| node.is_reached_at(url))
        };
        let of_id = || {
            let mut nodes = self.nodes.iter();
            nodes.position(|node| node.id == Some(member.id))
        };
        of_id().or_else(|| member.peer_urls.iter().find_map(of_url))
    }

    fn below(&mut self, count: usize) -> usize {
        self.rng.index(count)
    }

    fn record(&mut self, message: String) {
        let at = self.began.elapsed().as_secs_f64();
        let _ = writeln!(self.trace, "{at:7.2} {:3} {message}", self.summary.steps);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_walk_without_all_its_steps_has_failed() {
        let plan = Plan {
            seed: 1,
            steps: 10,
            time: Duration::from_secs(60),
            flags: Vec::new(),
            strict: true,
            until_unsafe: false,
        };
        let taken = Duration::from_secs(61);
        assert_eq!(check_steps(&plan, 10, taken), Ok(()));
        let short = check_steps(&plan, 9, taken).expect_err("one step is missing");
        assert!(short.starts_with("only 9 of 10 steps in 61 s"), "{short}");
    }
}
