//! `ci`: builds the tools and the tests, runs the suites, and prints a summary.
//!
//! A suite is a set of test packages with a time budget. If it needs more time, it prints a warning
//! with its slowest tests, so that suites do not grow unnoticed. The budget is scaled by the speed
//! of the machine, which is measured before each suite (speed.rs). Exceeding it is not a failure;
//! only a test that hangs is killed and fails.
//!
//! The suites of the core tier need only Rust and etcd, and are `make test`. Those of the large tier
//! need other tools too, such as Kubernetes or etcd's test programs; `make test-all` runs both.
//!
//! A test that cannot run appends the line `name<TAB>reason` to the file that the environment
//! variable `QUORATE_SKIPPED_FILE` names, and returns. It counts as skipped.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;
use std::thread;
use std::time::{Duration, Instant};

use crate::build::{self, Built, Part, TestProgram};
use crate::runner::{self, Outcome, Settings, Timed};
use crate::{Result, git, paths, speed, tools};

/// A set of tests with a common budget.
pub(crate) struct Suite {
    pub(crate) name: &'static str,
    tier: Tier,
    /// Wall time on two cores of the reference machine, without building. The sum of a tier is
    /// limited, so a suite that needs more takes it from another.
    budget_s: u64,
    packages: Packages,
    /// Toolsets of `make tools` (tools.rs). If one is missing, the whole suite is skipped.
    needs: &'static [&'static str],
    /// Toolsets without which only some of its tests are skipped.
    also_uses: &'static [&'static str],
    /// How many programs run concurrently, and how many tests in each.
    at_once: usize,
    threads: usize,
    /// Runs at the same time as the suite before it, because one of the two mostly waits.
    joins_previous: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Tier {
    Core,
    Large,
}

enum Packages {
    /// All packages that no other suite names.
    Rest,
    /// These packages, without the modules that other suites name.
    These(&'static [&'static str]),
    /// Modules of packages, by prefixes of the test names.
    Modules(&'static [(&'static str, &'static [&'static str])]),
}

/// Modules that only `make more` or a benchmark runs, because `make test-all` does not install
/// their tools or has no time for them.
const ONLY_LONG: &[(&str, &str)] = &[
    ("conformance", "kubernetes::"),
    ("e2e", "applications::"),
    ("e2e", "logs::long::"),
    ("e2e", "migration::long::"),
    ("e2e", "self_repair::long::"),
    ("kubetest", "bench::"),
    ("kubetest", "clouds::"),
    ("e2e", "upstream::long::"),
    ("conformance", "integration::long::"),
    ("conformance", "users::"),
    ("kubetest", "long_migration::"),
    ("kubetest", "shards::"),
    ("kubetest", "soak::hours_"),
    ("kubetest", "thousand::"),
];

/// Each other test of the workspace is in exactly one suite. Naming a package that does not exist is
/// an error.
const SUITES: &[Suite] = &[
    // Unit, property, script, crash and simulation tests. They are CPU-bound and use both cores.
    Suite {
        name: "fast",
        tier: Tier::Core,
        budget_s: 190,
        packages: Packages::Rest,
        needs: &[],
        also_uses: &["certificates", "etcd", "kubetraffic"],
        at_once: 2,
        threads: 2,
        joins_previous: false,
    },
    // Membership changes, and short random sequences of them under load. Most of the time the tests
    // wait until members count as connected.
    Suite {
        name: "membership",
        tier: Tier::Core,
        budget_s: 100,
        packages: Packages::Modules(&[
            (
                "e2e",
                &[
                    "membership::",
                    "start::",
                    "explain::",
                    "recover::",
                    "replace::",
                    "sick_members::",
                ],
            ),
            ("robustness", &["walks::"]),
        ]),
        needs: &["etcd"],
        also_uses: &[],
        at_once: 2,
        threads: 4,
        joins_previous: true,
    },
    // Real members with etcd's tools and kill -9.
    Suite {
        name: "store",
        tier: Tier::Core,
        budget_s: 410,
        packages: Packages::These(&["e2e"]),
        needs: &["etcd", "etcd-3.5.16", "etcd-3.5.35", "etcd-3.5.37", "etcd-last-release"],
        also_uses: &[],
        at_once: 1,
        threads: 4,
        joins_previous: false,
    },
    // One minute of kills; the Porcupine checker verifies that the history is linearizable.
    Suite {
        name: "history",
        tier: Tier::Large,
        budget_s: 90,
        packages: Packages::These(&["robustness"]),
        needs: &["etcd", "history"],
        also_uses: &[],
        at_once: 1,
        threads: 1,
        joins_previous: false,
    },
    // The quick functions of etcd's own suites. Each of the three tests runs several of them at once.
    Suite {
        name: "conformance",
        tier: Tier::Large,
        budget_s: 115,
        packages: Packages::These(&["conformance"]),
        needs: &["etcd", "etcd-common", "etcd-last-release", "etcd-watch"],
        also_uses: &[],
        at_once: 1,
        threads: 1,
        joins_previous: false,
    },
    // A Kubernetes API server on three members.
    Suite {
        name: "kube",
        tier: Tier::Large,
        budget_s: 90,
        packages: Packages::These(&["kubetest"]),
        needs: &["etcd", "kube", "kubeload"],
        also_uses: &[],
        at_once: 2,
        threads: 2,
        joins_previous: false,
    },
    // The operator, its CRDs and its charts with a real API server, and members as processes. The
    // tests often wait until members have been healthy for five seconds, so many run at once.
    Suite {
        name: "operator",
        tier: Tier::Large,
        budget_s: 1_020,
        packages: Packages::Modules(&[("kubetest", OPERATOR_MODULES)]),
        needs: &["cert-manager", "etcd", "etcd-3.5.37", "gitops", "helm", "kube", "kubeload", "s3"],
        also_uses: &["moto", "prometheus"],
        at_once: 1,
        threads: 12,
        joins_previous: false,
    },
];

/// The part of `store` that `make test-changed` runs after a change of the member: the responses of
/// its API are compared with those of etcd and of a model.
const API: Suite = Suite {
    name: "api",
    tier: Tier::Core,
    budget_s: 40,
    packages: Packages::Modules(&[(
        "e2e",
        &["api::", "compactions::", "defects::", "leases::", "model::", "watches::"],
    )]),
    needs: &["etcd"],
    also_uses: &[],
    at_once: 1,
    threads: 4,
    joins_previous: false,
};

/// Modules with the operator's tests: short variants in `make test-all`, all variants in `make more`
/// and `make test-kube`.
pub(crate) const OPERATOR_MODULES: &[&str] = &[
    "audit::",
    "auth::",
    "backup::",
    "charts::",
    "client_service::",
    "crash::",
    "crds::",
    "docs::",
    "existing_data::",
    "extremes::",
    "failures::",
    "fields::",
    "gitops::",
    "life::",
    "messages::",
    "migration::",
    "monitoring::",
    "namespaces::",
    "network_policy::",
    "nodes::",
    "openshift::",
    "plugin::",
    "released::",
    "specs::",
    "stale_reads::",
    "storage::",
    "tls::",
    "usage::",
];

/// Timeout of a test on the reference machine. The longest one takes five minutes next to others.
pub(crate) const TEST_MAX: Duration = Duration::from_secs(900);

/// How many of its slowest tests a suite lists if it exceeds its budget, and otherwise.
const SLOWEST_OVER_BUDGET: usize = 10;
const SLOWEST: usize = 3;

/// Faster tests are not listed as slow.
const SLOW: Duration = Duration::from_secs(2);

/// `cargo xtask ci [--core | --large | SUITE..]`
pub(crate) fn command(arguments: &[String]) -> Result<()> {
    run(&select(arguments)?, |_| true, &[])
}

/// Runs the tests of the `affected` packages in `fast` and [`API`], and in the other suites of the
/// core tier if one of their own packages was `edited`. Names the remaining affected suites.
pub(crate) fn run_affected(affected: &BTreeSet<&str>, edited: &BTreeSet<&str>) -> Result<()> {
    let (now, later) = split_affected(affected, edited);
    run(&now, |package| affected.contains(package), &later)
}

fn split_affected(
    affected: &BTreeSet<&str>,
    edited: &BTreeSet<&str>,
) -> (Vec<&'static Suite>, Vec<&'static Suite>) {
    let has_one_of = |suite: &Suite, packages: &BTreeSet<&str>| {
        packages.iter().any(|package| part_of(suite, package).is_some())
    };
    let suites = SUITES.iter().filter(|suite| has_one_of(suite, affected));
    let (mut now, later): (Vec<_>, Vec<_>) = suites.partition(|suite| {
        suite.name == "fast" || suite.tier == Tier::Core && has_one_of(suite, edited)
    });
    if has_one_of(&API, affected) && !has_one_of(&API, edited) {
        now.push(&API);
    }
    (now, later)
}

fn select(arguments: &[String]) -> Result<Vec<&'static Suite>> {
    let selects = |argument: &str, suite: &Suite| match argument {
        "--core" => suite.tier == Tier::Core,
        "--large" => suite.tier == Tier::Large,
        name => suite.name == name,
    };
    let is_known = |argument: &str| SUITES.iter().any(|suite| selects(argument, suite));
    if let Some(unknown) = arguments.iter().find(|argument| !is_known(argument)) {
        let names: Vec<&str> = SUITES.iter().map(|suite| suite.name).collect();
        let names = names.join(", ");
        return Err(format!("unknown suite {unknown:?}, expected --core, --large, {names}"));
    }
    let is_selected = |suite: &&Suite| {
        arguments.is_empty() || arguments.iter().any(|argument| selects(argument, suite))
    };
    Ok(SUITES.iter().filter(is_selected).collect())
}

/// Runs the tests of the packages that `is_wanted`. The summary names the suites `left_out`.
fn run(suites: &[&Suite], is_wanted: impl Fn(&str) -> bool, left_out: &[&Suite]) -> Result<()> {
    let start = Instant::now();
    if !left_out.is_empty() {
        let names: Vec<&str> = left_out.iter().map(|suite| suite.name).collect();
        println!("== also affected, but too long to run now: cargo xtask ci {}", names.join(" "));
    }
    if suites.is_empty() {
        // No test runs, but the change must compile.
        return build::everything().map(drop);
    }
    let (built, missing) = prepare(&tools_of(suites))?;

    let mut sum = Sum::default();
    let mut runnable = Vec::new();
    for suite in suites {
        let mut programs = programs_of(suite, &built)?;
        programs.retain(|program| is_wanted(&program.package));
        if let Some(reason) = suite.needs.iter().find_map(|name| missing.get(name)) {
            let tests =
                programs.iter().map(runner::list).collect::<Result<Vec<_>>>()?.concat().len();
            sum.skipped += tests;
            sum.reasons.push(format!("suite {} with {tests} tests: {reason}", suite.name));
        } else {
            runnable.push((*suite, programs));
        }
    }
    for group in runnable.chunk_by(|(first, _), (second, _)| run_together(first, second)) {
        let slowdown = speed::slowdown();
        let built = &built;
        let results: Vec<_> = thread::scope(|scope| {
            let running = group.iter().map(|(suite, programs)| {
                scope.spawn(move || run_suite(suite, programs, built, slowdown))
            });
            let running: Vec<_> = running.collect();
            running.into_iter().map(|suite| suite.join().expect("a suite does not panic")).collect()
        });
        for ((suite, _), result) in group.iter().zip(results) {
            let (outcomes, skipped) = result?;
            sum.add(suite.name, &outcomes, skipped);
        }
    }
    sum.close(start.elapsed(), all_or_fail())
}

/// Whether `second` follows `first` in [`SUITES`], and joins it.
fn run_together(first: &Suite, second: &Suite) -> bool {
    let are_these = |pair: &[Suite]| pair[0].name == first.name && pair[1].name == second.name;
    second.joins_previous && SUITES.windows(2).any(are_these)
}

/// Whether a skipped test is a failure.
pub(crate) fn all_or_fail() -> bool {
    std::env::var("QUORATE_TESTS").is_ok_and(|value| value == "all")
}

/// Builds the workspace and these toolsets at the same time: each build has phases in which it
/// downloads or links on one core. Also returns the missing toolsets, with the reasons.
pub(crate) fn prepare(toolsets: &[&str]) -> Result<(Built, BTreeMap<&'static str, String>)> {
    let (built, missing) = thread::scope(|scope| {
        let tools = scope.spawn(|| tools::ensure(toolsets));
        (build::everything(), tools.join().expect("the build of the tools does not panic"))
    });
    for (name, reason) in &missing {
        println!("== tools: {name}: {reason}");
    }
    match missing.iter().next() {
        Some((name, reason)) if all_or_fail() => {
            Err(format!("QUORATE_TESTS=all is set, but the tools {name} are missing: {reason}"))
        }
        _ => Ok((built?, missing)),
    }
}

/// The toolsets of the suites that the arguments of [`command`] select.
pub(crate) fn tools_of_selection(arguments: &[String]) -> Result<Vec<&'static str>> {
    Ok(tools_of(&select(arguments)?))
}

/// The toolsets of the core tier, and of the other suites with tests of these packages.
pub(crate) fn tools_of_packages(packages: &[&str]) -> Vec<&'static str> {
    let is_needed = |suite: &&Suite| {
        suite.tier == Tier::Core || packages_of(suite).iter().any(|name| packages.contains(name))
    };
    tools_of(&SUITES.iter().filter(is_needed).collect::<Vec<_>>())
}

fn tools_of(suites: &[&Suite]) -> Vec<&'static str> {
    suites.iter().flat_map(|suite| [suite.needs, suite.also_uses]).flatten().copied().collect()
}

/// The numbers of the summary.
#[derive(Default)]
struct Sum {
    passed: usize,
    failed: usize,
    skipped: usize,
    /// Why tests were skipped.
    reasons: Vec<String>,
    failures: Vec<String>,
}

impl Sum {
    /// Adds the results of a suite. `skipped`: the tests that could not run, with the reasons.
    fn add(&mut self, suite: &str, outcomes: &[Outcome], skipped: Vec<String>) {
        let passed = count(outcomes, |outcome| outcome.passed);
        let ignored = count(outcomes, |outcome| outcome.ignored);
        // A skipped test returns without an error, so the test harness counts it as passed.
        self.passed += passed.saturating_sub(skipped.len());
        self.failed += count(outcomes, |outcome| outcome.failed + outcome.unfinished);
        self.skipped += ignored + skipped.len();
        self.reasons.extend(skipped);
        if ignored > 0 {
            self.reasons.push(format!("{ignored} tests of suite {suite} with #[ignore]"));
        }
        for Outcome { program, failed, unfinished, hung, output, .. } in outcomes {
            if *failed > 0 {
                let panics = panics(output);
                self.failures.push(format!("suite {suite}: {program}: {failed} failed{panics}"));
            }
            if *unfinished > 0 {
                self.failures.push(format!(
                    "suite {suite}: {program}: {unfinished} did not finish because {} hangs",
                    hung.as_deref().unwrap_or("another test")
                ));
            }
        }
    }

    fn close(self, took: Duration, all_or_fail: bool) -> Result<()> {
        println!();
        for failure in &self.failures {
            println!("failed: {failure}");
        }
        println!("{}", self.summary(took));
        // The last line has the same three numbers for programs.
        println!("{} passed, {} failed, {} skipped", self.passed, self.failed, self.skipped);
        if self.failed > 0 || !self.failures.is_empty() {
            return Err("tests failed".into());
        }
        if all_or_fail && self.skipped > 0 {
            return Err("QUORATE_TESTS=all is set, but tests were skipped".into());
        }
        if self.passed == 0 {
            return Err("no test ran".into());
        }
        Ok(())
    }

    /// The numbers of tests and the reasons for skipped ones, on one line.
    fn summary(&self, took: Duration) -> String {
        let reasons = match self.reasons.as_slice() {
            [] => String::new(),
            reasons => format!(" ({})", on_one_line(&reasons.join("; "))),
        };
        format!(
            "{} tests ran in {:.0} s, {} failed, {} skipped{reasons}",
            self.passed + self.failed,
            took.as_secs_f64(),
            self.failed,
            self.skipped,
        )
    }
}

fn on_one_line(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// The programs of the suite `fast`, which the long suites run with more seeds.
pub(crate) fn fast_programs(built: &Built) -> Result<Vec<TestProgram>> {
    let fast = SUITES
        .iter()
        .find(|suite| suite.name == "fast")
        .ok_or("the suite \"fast\" is missing in xtask/src/suites.rs")?;
    programs_of(fast, built)
}

fn programs_of(suite: &Suite, built: &Built) -> Result<Vec<TestProgram>> {
    let programs: Vec<TestProgram> = built
        .tests
        .iter()
        .filter_map(|test| {
            let part = part_of(suite, &test.package)?;
            Some(TestProgram { part, ..test.clone() })
        })
        .collect();
    let exists = |name: &&str| programs.iter().any(|test| test.package == **name);
    if let Some(missing) = packages_of(suite).iter().find(|name| !exists(name)) {
        return Err(format!(
            "suite {} names the package {missing:?}, which has no tests; correct xtask/src/suites.rs",
            suite.name
        ));
    }
    names_match(suite.name, &programs)?;
    Ok(programs)
}

/// Returns an error if a suite names tests that do not exist: such a suite would pass without
/// running anything.
pub(crate) fn names_match(suite: &str, programs: &[TestProgram]) -> Result<()> {
    match runner::unmatched(programs)?.as_slice() {
        [] => Ok(()),
        missing => Err(format!(
            "suite {suite} names tests that do not exist: {}; correct xtask/src",
            missing.join(", ")
        )),
    }
}

fn packages_of(suite: &Suite) -> Vec<&'static str> {
    match suite.packages {
        Packages::Rest => Vec::new(),
        Packages::These(names) => names.to_vec(),
        Packages::Modules(modules) => modules.iter().map(|(name, _)| *name).collect(),
    }
}

/// The tests of a package that the suite runs; `None` if there are none.
fn part_of(suite: &Suite, package: &str) -> Option<Part> {
    match suite.packages {
        Packages::Rest => {
            let named = SUITES.iter().flat_map(packages_of).any(|name| name == package);
            (!named).then_some(Part::ALL)
        }
        Packages::These(names) => names.contains(&package).then(|| {
            let long = ONLY_LONG.iter().filter(|(name, _)| *name == package);
            Part::AllBut(
                SUITES
                    .iter()
                    .flat_map(|suite| modules_of(suite, package))
                    .chain(long.map(|(_, module)| *module))
                    .collect(),
            )
        }),
        Packages::Modules(_) => {
            let modules = modules_of(suite, package);
            (!modules.is_empty()).then_some(Part::Only(modules))
        }
    }
}

fn modules_of(suite: &Suite, package: &str) -> Vec<&'static str> {
    let Packages::Modules(modules) = suite.packages else {
        return Vec::new();
    };
    let modules = modules.iter().filter(|(name, _)| *name == package);
    modules.flat_map(|(_, modules)| *modules).copied().collect()
}

/// Returns the outcomes of the programs, and the skipped tests with the reasons.
fn run_suite(
    suite: &Suite,
    programs: &[TestProgram],
    built: &Built,
    slowdown: f64,
) -> Result<(Vec<Outcome>, Vec<String>)> {
    let budget = Duration::from_secs(suite.budget_s).mul_f64(slowdown);
    println!(
        "== suite {}: {} programs, budget {:.0} s{}",
        suite.name,
        programs.len(),
        budget.as_secs_f64(),
        if slowdown > 1.1 {
            format!(
                " ({} s, scaled because this machine is {slowdown:.1} times slower now)",
                suite.budget_s
            )
        } else {
            String::new()
        }
    );
    let skipped_tests = SkippedTests::new(suite.name)?;
    let mut environment = environment(built);
    environment.push(skipped_tests.variable());
    let start = Instant::now();
    let settings = Settings {
        deadline: None,
        test_max: TEST_MAX.mul_f64(slowdown),
        at_once: suite.at_once,
        threads: threads(suite, slowdown),
        environment: &environment,
    };
    let outcomes = runner::run(programs, &settings, print_outcome)?;
    let took = start.elapsed();
    let over = took > budget;
    println!("{}", time_report(suite.name, took, budget));
    print_slowest(&outcomes, if over { SLOWEST_OVER_BUDGET } else { SLOWEST });
    Ok((outcomes, skipped_tests.read()?))
}

/// On a slow machine, even tests that mostly wait fill the cores. More of them at once then gain
/// nothing, and miss their own deadlines, which are not scaled.
fn threads(suite: &Suite, slowdown: f64) -> usize {
    const SLOW_FROM: f64 = 2.0;
    const SLOW_THREADS_MAX: usize = 8;
    if slowdown < SLOW_FROM { suite.threads } else { suite.threads.min(SLOW_THREADS_MAX) }
}

/// The time of a suite. A suite over its budget only causes a warning, because the time also depends
/// on the load of the machine.
fn time_report(suite: &str, took: Duration, budget: Duration) -> String {
    format!(
        "== suite {suite}: {:.1} s of {:.0} s{}",
        took.as_secs_f64(),
        budget.as_secs_f64(),
        if took > budget { ": warning: over budget; slowest tests:" } else { "" }
    )
}

/// Environment variables for the tests. All have a default for tests that are started with `cargo
/// test`.
pub(crate) fn environment(built: &Built) -> Vec<(String, String)> {
    let mut environment =
        vec![("QUORATE_TOOLS".to_owned(), paths::tools_dir().display().to_string())];
    if let Some(node) = built.binaries.get("quorate") {
        environment.push(("QUORATE_BIN".to_owned(), node.display().to_string()));
    }
    if let Some(operator) = built.binaries.get("quorate-operator") {
        let operator = operator.display().to_string();
        environment.push(("QUORATE_OPERATOR_BIN".to_owned(), operator));
    }
    if let Some(plugin) = built.binaries.get("kubectl-quorate") {
        let plugin = plugin.display().to_string();
        environment.push(("QUORATE_PLUGIN_BIN".to_owned(), plugin));
    }
    environment
}

/// The start of the first panic messages in the output of a test program, each line after a line
/// break. The summary repeats them, because a CI may keep only the end of a long log.
fn panics(output: &str) -> String {
    let messages = output.split("\nthread ").skip(1).take(5);
    let lines = messages.flat_map(|message| {
        let lines = message.lines().filter(|line| !line.is_empty()).take(16);
        let ends = ["stack backtrace:", "note: run with", "---- ", "failures:"];
        lines.take_while(move |line| !ends.iter().any(|end| line.starts_with(end)))
    });
    lines.map(|line| format!("\n   {line:.400}")).collect()
}

pub(crate) fn print_outcome(outcome: &Outcome) {
    let Outcome { program, passed, failed, unfinished, ignored, took, output, .. } = outcome;
    if passed + failed + unfinished + ignored == 0 {
        return;
    }
    let mut rest = String::new();
    for (number, word) in [(failed, "failed"), (unfinished, "not finished"), (ignored, "ignored")] {
        if *number > 0 {
            rest.push_str(&format!(", {number} {word}"));
        }
    }
    println!("   {program:<28} {:>7.1} s  {passed:>4} passed{rest}", took.as_secs_f64());
    if *failed > 0 {
        println!("---- {program} failed; its output:\n{output}---- {program}: end of output");
    }
}

fn print_slowest(outcomes: &[Outcome], most: usize) {
    let mut tests: Vec<(&str, &Timed)> = outcomes
        .iter()
        .flat_map(|outcome| outcome.tests.iter().map(|test| (outcome.program.as_str(), test)))
        .collect();
    tests.sort_by_key(|(_, test)| std::cmp::Reverse(test.took));
    for (program, test) in
        tests.into_iter().take(most).filter(|(_, test)| test.took >= SLOW || test.unfinished)
    {
        let state = if test.unfinished { ", not finished" } else { "" };
        println!("   slow: {program} {} {:.1} s{state}", test.name, test.took.as_secs_f64());
    }
}

fn count(outcomes: &[Outcome], of: impl Fn(&Outcome) -> usize) -> usize {
    outcomes.iter().map(of).sum()
}

/// The file in which tests record that they could not run.
pub(crate) struct SkippedTests {
    file: PathBuf,
}

impl SkippedTests {
    pub(crate) fn new(suite: &str) -> Result<SkippedTests> {
        let file =
            std::env::temp_dir().join(format!("quorate-left-out-{suite}-{}", std::process::id()));
        fs::write(&file, "")
            .map_err(|error| format!("cannot write {}: {error}", file.display()))?;
        Ok(SkippedTests { file })
    }

    /// The environment variable that names the file.
    pub(crate) fn variable(&self) -> (String, String) {
        ("QUORATE_SKIPPED_FILE".into(), self.file.display().to_string())
    }

    /// The skipped tests with the reasons.
    pub(crate) fn read(&self) -> Result<Vec<String>> {
        let text = fs::read_to_string(&self.file)
            .map_err(|error| format!("cannot read {}: {error}", self.file.display()))?;
        Ok(text.lines().map(|line| line.replacen('\t', ": ", 1)).collect())
    }
}

impl Drop for SkippedTests {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.file);
    }
}

/// A number derived from the commit. It selects tests and seeds, so that runs of successive commits
/// cover different cases.
pub(crate) fn commit_seed() -> u64 {
    let commit = git::commit().unwrap_or_default();
    paths::fingerprint([commit.as_bytes()])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_summary_repeats_the_messages_of_panics() {
        let output = "test a ... FAILED\n\nthread 'a' panicked at a.rs:1:\n\nleft: 1\nstack backtrace:\n  0: a\n";
        assert_eq!(panics(output), "\n   'a' panicked at a.rs:1:\n   left: 1");
    }

    /// The builds take the other half of the 20 minutes of a first `make test`.
    #[test]
    fn the_budgets_of_the_tiers_add_up_to_at_most_10_and_22_minutes() {
        for (tier, sum_s_max) in [("--core", 10 * 60), ("--large", 22 * 60)] {
            let suites = select(&[tier.to_owned()]).unwrap();
            let groups = suites.chunk_by(|first, second| run_together(first, second));
            let longest = |group: &[&Suite]| group.iter().map(|suite| suite.budget_s).max();
            let sum_s: u64 = groups.filter_map(longest).sum();
            assert!(sum_s <= sum_s_max, "{tier}: {sum_s} s of {sum_s_max} s");
        }
    }

    #[test]
    fn the_summary_has_the_numbers_and_the_reasons_for_skipped_tests() {
        let mut sum = Sum { passed: 40, failed: 2, ..Sum::default() };
        let took = Duration::from_millis(61_400);
        assert_eq!(sum.summary(took), "42 tests ran in 61 s, 2 failed, 0 skipped");
        sum.skipped = 4;
        sum.reasons = vec![
            "suite kube with 3 tests: go: not found;\n  install Go".to_owned(),
            "swap: bbolt is missing".to_owned(),
        ];
        assert_eq!(
            sum.summary(took),
            "42 tests ran in 61 s, 2 failed, 4 skipped \
             (suite kube with 3 tests: go: not found; install Go; swap: bbolt is missing)"
        );
    }

    #[test]
    fn a_suite_over_its_budget_causes_a_warning_and_passes() {
        let budget = Duration::from_secs(60);
        let took = Duration::from_millis(60_100);
        assert_eq!(
            time_report("kube", took, budget),
            "== suite kube: 60.1 s of 60 s: warning: over budget; slowest tests:"
        );
        assert_eq!(time_report("kube", budget, budget), "== suite kube: 60.0 s of 60 s");
        let outcome = |failed| Outcome {
            program: "kubetest".to_owned(),
            passed: 3,
            failed,
            took,
            ..Outcome::default()
        };
        let close = |failed| {
            let mut sum = Sum::default();
            sum.add("kube", &[outcome(failed)], Vec::new());
            sum.close(took, true)
        };
        assert_eq!(close(0), Ok(()));
        assert_eq!(close(1), Err("tests failed".into()));
    }

    #[test]
    fn the_applications_are_neither_run_nor_installed() {
        for part in SUITES.iter().filter_map(|suite| part_of(suite, "e2e")) {
            assert!(!part.matches("applications::patroni::a"), "{part:?}");
        }
        let installed = tools_of_selection(&[]).unwrap();
        for name in crate::packaged::APPLICATIONS {
            assert!(!installed.contains(name), "{name}");
        }
    }

    fn names(suites: &[&Suite]) -> Vec<&'static str> {
        suites.iter().map(|suite| suite.name).collect()
    }

    #[test]
    fn the_two_tiers_are_all_suites_and_the_core_needs_no_large_tool() {
        let of = |tier: &str| select(&[tier.to_owned()]).unwrap();
        assert_eq!(names(&[of("--core"), of("--large")].concat()), names(&select(&[]).unwrap()));
        let core = tools_of(&of("--core"));
        for large in ["kube", "helm", "etcd-common", "s3", "cert-manager", "moto"] {
            assert!(!core.contains(&large), "{large}");
        }
    }

    #[test]
    fn a_change_runs_the_quick_suites_and_those_of_edited_tests() {
        let (now, later) = split_affected(&["mvcc", "e2e"].into(), &["mvcc"].into());
        assert_eq!(names(&now), ["fast", "api"]);
        assert_eq!(names(&later), ["membership", "store"]);
        let (now, later) = split_affected(&["e2e"].into(), &["e2e"].into());
        assert_eq!(names(&now), ["membership", "store"]);
        assert!(later.is_empty());
    }

    #[test]
    fn every_test_is_in_one_suite() {
        for (package, test) in [
            ("wal", "tests::a"),
            ("e2e", "load::b"),
            ("e2e", "membership::table::c"),
            ("robustness", "a_history"),
            ("robustness", "walks::d"),
            ("conformance", "common::e"),
        ] {
            let runs_it =
                |suite: &&Suite| part_of(suite, package).is_some_and(|part| part.matches(test));
            let suites: Vec<&str> = SUITES.iter().filter(runs_it).map(|suite| suite.name).collect();
            assert_eq!(suites.len(), 1, "{package} {test}: {suites:?}");
        }
    }
}
