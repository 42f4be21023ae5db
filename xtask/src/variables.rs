//! The environment variables of the tests, for `cargo xtask help variables`.

use crate::help;

/// Headings, each with its variables and what they do. After `=` is the only value that has an effect.
#[rustfmt::skip]
const GROUPS: &[(&str, &[(&str, &str)])] = &[
    ("All tests", &[
        ("QUORATE_TESTS=all", "a skipped test or linter is a failure, and so is a row that `make bench` cannot run"),
        ("QUORATE_BLESS=1", "tests write their expected output instead of comparing it"),
        ("QUORATE_SEEDS", "the number of seeds of a simulation or of a randomized test"),
        ("QUORATE_SEED_FIRST", "the first of these seeds; a failure prints its seed"),
        ("PROPTEST_CASES", "the number of cases of each property test"),
        ("QUORATE_FUZZ_S", "the seconds of each fuzz target; by default it gets a fixed number of inputs"),
        ("QUORATE_TRACE", "print each step of the model checker"),
    ]),
    ("Set by xtask, and useful with `cargo test`", &[
        ("QUORATE_TOOLS", "the directory of the tools; by default target/tools, even if CARGO_TARGET_DIR is set"),
        ("QUORATE_BIN", "the member's program; by default that of the same build as the test"),
        ("QUORATE_OPERATOR_BIN", "the same for the operator"),
        ("QUORATE_PLUGIN_BIN", "the same for the kubectl plugin"),
        ("QUORATE_SKIPPED_FILE", "a file to which a test that cannot run appends its name, a tab and the reason"),
        ("QUORATE_FIGURES", "a file to which tests append their measurements"),
        ("QUORATE_PRINT_PANICS", "a test that has started a process prints its failure at once, not after the last test"),
        ("QUORATE_BENCH", "the options of `make bench-operator` as JSON"),
    ]),
    ("Members", &[
        ("QUORATE_CONFIGURATION", "`all` compares all configurations with etcd, and another value those whose names contain it; by default ten for each seed, and a few fixed ones"),
        ("QUORATE_TABLE=all", "test membership changes in all listed situations; by default in some"),
        ("QUORATE_LOCK_WAITERS", "the number of calls that wait for one lock (1000)"),
        ("QUORATE_FLOOD_S", "the least seconds of each flood of HTTP/2 frames; by default it ends soon after its limit"),
        ("QUORATE_PROCEDURE_STEPS", "the number of procedures in each walk with versions of etcd (6)"),
        ("QUORATE_HISTORY_S", "the seconds of a history under kills (60)"),
        ("QUORATE_REPAIR_MB", "the size of the database in the suite `self-repair`"),
        ("QUORATE_FLIPS", "the number of flipped bits in the suite `self-repair`"),
        ("QUORATE_MIGRATION_MB", "the data in the suites `migration` and `operator-migration` (1000)"),
    ]),
    ("Walks through memberships", &[
        ("QUORATE_WALKS", "their number (2); QUORATE_SEED_FIRST is the seed of the first"),
        ("QUORATE_WALKS_AT_ONCE", "how many run concurrently (2)"),
        ("QUORATE_WALK_STEPS", "the steps of each (10)"),
        ("QUORATE_WALK_S", "the seconds within which each must complete its steps (60)"),
        ("QUORATE_WALK_TRACE", "print each step"),
        ("QUORATE_WALK_FLAG", "a further flag for all members"),
    ]),
    ("The suites of etcd and of others", &[
        ("QUORATE_ETCD_TESTS", "the functions that run: `all`, or a regular expression; by default the quick ones"),
        ("QUORATE_ETCD_PROGRAM=etcd", "run them with etcd as the members, which shows whether a failure is Quorate's"),
    ]),
    ("Kubernetes and the operator", &[
        ("QUORATE_KUBE=whole", "the full load on an API server, with Quorate and with etcd"),
        ("QUORATE_SOAK_S", "the seconds of the soak (7200); a shorter one does not judge growth"),
        ("QUORATE_OPERATOR=whole", "the long variants of the operator's tests"),
        ("QUORATE_KUBE_STORE=quorate", "their API server stores its objects in three members of Quorate, not in etcd"),
        ("QUORATE_OPERATOR_KILLS", "`from 1` kills the operator after each single change of a scenario, from the given one on; `every 16` covers all changes with 16 scenarios; by default six kills, which the seed selects"),
        ("QUORATE_OPERATOR_QUIET_S", "the seconds without a quorum in which the operator must change nothing (120)"),
        ("QUORATE_UPGRADE=released", "upgrade from the programs of the latest release"),
        ("QUORATE_RECORD", "record the fixtures of a release, as tests/released/README.md describes"),
        ("QUORATE_KUBE_DIR", "the directory of the cluster that kube-cluster uses, if several run"),
        ("QUORATE_KUBE_NO_INSTALL", "kube-cluster lists the missing packages, and does not install them"),
    ]),
    ("The search through the planner's model", &[
        ("QUORATE_MODEL_FAULTS", "the number of faults that it combines (1)"),
        ("QUORATE_MODEL_EDITS", "the number of user requests, such as a new size (1); by default the largest clusters get a fault or a request"),
        ("QUORATE_MODEL_S", "its seconds for each initial state, and as many for the check that the cluster recovers"),
        ("QUORATE_MODEL_STATES", "its limit of states"),
        ("QUORATE_MODEL_SLOW_OPERATOR=1", "Pods and clocks advance between two actions of the operator"),
    ]),
];

/// The groups as tables.
pub(crate) fn help_text() -> String {
    let mut text =
        "The environment variables of the tests; a default is in parentheses.\n".to_owned();
    for (heading, rows) in GROUPS {
        text += &format!("\n{heading}:\n{}", help::table(rows.iter().copied()));
    }
    text
}

/// Whether the help describes this variable.
#[cfg(test)]
pub(crate) fn is_listed(variable: &str) -> bool {
    tests::names().any(|name| name == variable)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::git;

    pub(super) fn names() -> impl Iterator<Item = &'static str> {
        GROUPS.iter().flat_map(|(_, rows)| *rows).filter_map(|(name, _)| name.split('=').next())
    }

    #[test]
    fn each_variable_is_in_the_source_of_a_test() {
        // The library proptest reads the other one.
        for name in names().filter(|name| name.starts_with("QUORATE_")) {
            let quoted = format!("\"{name}\"");
            let found = git::output(&["grep", "--quiet", &quoted, "--", "*.rs", ":!xtask"]);
            assert!(found.is_ok(), "no test reads {name}; remove it from the help");
        }
    }
}
