//! The table of the long suites. `cargo xtask more --help` prints it.

use crate::{packaged, releases, tools};

pub(super) struct LongSuite {
    pub(super) name: &'static str,
    /// What one round does.
    pub(super) about: &'static str,
    pub(super) tests: Tests,
    /// The toolsets that it needs in addition to those that `make test-all` has for its packages.
    pub(super) tools: &'static [&'static str],
    /// The seeds of one round. The tests receive the first one as `QUORATE_SEED_FIRST`.
    pub(super) seeds: Seeds,
    /// Environment variables that select the long variants of the tests.
    pub(super) environment: &'static [(&'static str, &'static str)],
    /// How many tests run concurrently.
    pub(super) at_once: usize,
    /// Number of rounds without a budget.
    pub(super) rounds: u64,
    /// Three times what the longest test needs on two recent cores. Old ones have half their speed,
    /// so a test counts as hanging after twice this time.
    pub(super) slow_s: u64,
    /// Takes too long to run or to build, and therefore does not run with a budget.
    pub(super) only_without_budget: bool,
    pub(super) member: Member,
}

#[derive(Clone, Copy)]
pub(super) enum Tests {
    /// Those of a suite of `make test-all`, and the packages whose tools they need.
    OfSuite(&'static str, &'static [&'static str]),
    /// Packages, and prefixes of the names of their tests; without a prefix, all their tests.
    Named(&'static [&'static str], &'static [&'static str]),
    /// Another command of xtask, which builds what it needs and has its own time limits.
    Xtask(&'static [&'static str]),
}

/// The build of the member that a suite starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Member {
    /// That of the tests, whose assertions and overflow checks notice more in generated input.
    Test,
    /// That of a release, for suites with much load or data. A budget has no time to build it.
    Release,
    /// That of [`crate::build::with_failpoints`].
    Failpoints,
}

/// How many seeds a round uses.
#[derive(Clone, Copy)]
pub(super) enum Seeds {
    /// The tests are deterministic.
    None,
    /// Each test uses as many as in `make test`, at most this number.
    Usual { most: u64 },
    /// This number, set as `QUORATE_SEEDS`.
    Count(u64),
}

impl Seeds {
    /// Difference between the first seeds of two rounds.
    pub(super) fn stride(self) -> u64 {
        match self {
            Seeds::None => 0,
            Seeds::Usual { most: count } | Seeds::Count(count) => count,
        }
    }
}

/// What a row does not state.
const USUAL: LongSuite = LongSuite {
    name: "",
    about: "",
    tests: Tests::Named(&[], &[]),
    tools: &[],
    seeds: Seeds::None,
    environment: &[],
    at_once: 1,
    rounds: 1,
    slow_s: 600,
    only_without_budget: false,
    member: Member::Test,
};

pub(super) const LONG_SUITES: &[LongSuite] = &[
    LongSuite {
        name: "properties",
        about: "the suite `fast` with more seeds, and 2000 cases of each property",
        tests: Tests::OfSuite("fast", &[]),
        seeds: Seeds::Usual { most: 3_000 },
        environment: &[("PROPTEST_CASES", "2000")],
        at_once: 4,
        rounds: 5,
        slow_s: 400,
        ..USUAL
    },
    LongSuite {
        name: "simulation",
        about: "20 new seeds of the simulation",
        tests: Tests::Named(&["sim"], &["seeds_hold"]),
        seeds: Seeds::Count(20),
        rounds: 10,
        member: Member::Release,
        ..USUAL
    },
    LongSuite {
        name: "schedules",
        about: "4000 new orders of the threads in each scenario of the model checker",
        tests: Tests::Named(&["modelcheck", "modelstd"], &[]),
        seeds: Seeds::Count(4_000),
        at_once: 4,
        rounds: 5,
        slow_s: 300,
        ..USUAL
    },
    LongSuite {
        name: "fuzz",
        about: "three minutes for each target of the seeded fuzzer",
        tests: Tests::Named(
            &["backend", "dns", "e2e", "quorate-backup", "rafthttp", "rpc", "snap", "wal"],
            &["fuzz::"],
        ),
        seeds: Seeds::Usual { most: 20_000 },
        environment: &[("QUORATE_FUZZ_S", "180")],
        // All targets at once, because each runs for a fixed time.
        at_once: 32,
        ..USUAL
    },
    LongSuite {
        name: "fuzz-coverage",
        about: "a minute of libFuzzer for each target of HTTP/2 and x509; needs a C++ compiler",
        tests: Tests::Xtask(&["fuzz", "60"]),
        only_without_budget: true,
        ..USUAL
    },
    LongSuite {
        name: "gateway",
        about: "10 new seeds of generated requests to the JSON gateway, on etcd and on Quorate",
        tests: Tests::Named(&["e2e"], &["gateway::generated"]),
        seeds: Seeds::Count(10),
        at_once: 3,
        rounds: 5,
        ..USUAL
    },
    LongSuite {
        name: "model",
        about: "20 new seeds of generated requests on Quorate, on etcd and on a cluster of both, \
                which a model of etcd's documentation judges",
        tests: Tests::Named(&["e2e"], &["model::"]),
        seeds: Seeds::Count(20),
        at_once: 3,
        rounds: 5,
        ..USUAL
    },
    LongSuite {
        name: "http2",
        about: "1000 new sequences of HTTP/2 frames on etcd and on Quorate, and floods of five \
                seconds each",
        tests: Tests::Named(&["e2e"], &["connections::compared", "connections::floods"]),
        seeds: Seeds::Count(1_000),
        environment: &[("QUORATE_FLOOD_S", "5")],
        at_once: 2,
        rounds: 3,
        slow_s: 300,
        ..USUAL
    },
    LongSuite {
        name: "procedures",
        about: "random sequences of 12 administrative procedures, with four versions of etcd and \
                with Quorate",
        tests: Tests::Named(&["e2e"], &["procedures::walk"]),
        seeds: Seeds::Count(2),
        environment: &[("QUORATE_PROCEDURE_STEPS", "12")],
        at_once: 2,
        rounds: 10,
        slow_s: 400,
        ..USUAL
    },
    LongSuite {
        name: "logs",
        about: "the messages of etcd's log after a long stall and with a peer of another \
                cluster, on etcd and on Quorate",
        tests: Tests::Named(&["e2e"], &["logs::long::"]),
        at_once: 2,
        slow_s: 200,
        ..USUAL
    },
    LongSuite {
        name: "history",
        about: "two minutes of kills, and a check that the history is linearizable",
        tests: Tests::Named(&["robustness"], &["a_history", "compactions::"]),
        seeds: Seeds::Count(1),
        environment: &[("QUORATE_HISTORY_S", "120")],
        rounds: 5,
        slow_s: 450,
        member: Member::Release,
        ..USUAL
    },
    LongSuite {
        name: "walks",
        about: "four random sequences of 30 membership changes, with kills and cut links",
        tests: Tests::Named(&["robustness"], &["walks::"]),
        seeds: Seeds::Count(4),
        environment: &[
            ("QUORATE_WALKS", "4"),
            ("QUORATE_WALK_STEPS", "30"),
            ("QUORATE_WALK_S", "150"),
        ],
        rounds: 5,
        slow_s: 500,
        ..USUAL
    },
    LongSuite {
        name: "table",
        about: "membership changes in all listed situations, on etcd and on Quorate",
        tests: Tests::Named(&["e2e"], &["membership::table"]),
        environment: &[("QUORATE_TABLE", "all")],
        slow_s: 350,
        ..USUAL
    },
    LongSuite {
        name: "locks",
        about: "new sequences of calls of locks and elections next to etcd, and ten thousand \
                waiters on one lock",
        tests: Tests::Named(&["e2e"], &["locks::"]),
        seeds: Seeds::Usual { most: 1 },
        environment: &[("QUORATE_LOCK_WAITERS", "10000")],
        at_once: 2,
        rounds: 5,
        slow_s: 200,
        ..USUAL
    },
    LongSuite {
        name: "planner",
        about: "the planner's model with two faults and two user requests, until a time limit",
        tests: Tests::Named(&["planner"], &["model::the_plan_never", "model::no_"]),
        environment: &[
            ("QUORATE_MODEL_FAULTS", "2"),
            ("QUORATE_MODEL_EDITS", "2"),
            ("QUORATE_MODEL_S", "45"),
            ("QUORATE_MODEL_STATES", "100000"),
        ],
        at_once: 2,
        slow_s: 300,
        ..USUAL
    },
    LongSuite {
        name: "planner-whole",
        about: "the planner's model with one fault and one user request, completely",
        tests: Tests::Named(&["planner"], &["model::the_plan_never", "model::no_"]),
        environment: &[("QUORATE_MODEL_FAULTS", "1")],
        at_once: 2,
        slow_s: 900,
        ..USUAL
    },
    LongSuite {
        name: "common",
        about: "etcd's suite `common`, on all its kinds of clusters",
        tests: Tests::Named(&["conformance"], &["common::"]),
        environment: &[("QUORATE_ETCD_TESTS", "all")],
        slow_s: 900,
        ..USUAL
    },
    LongSuite {
        name: "upstream",
        about: "the next minor release of etcd as a peer and on Quorate's files, and the \
                comparisons with etcd's last patches that mostly wait",
        tests: Tests::Named(&["e2e"], &["upstream::long::"]),
        tools: &[tools::NEXT_RELEASE],
        at_once: 3,
        slow_s: 300,
        only_without_budget: true,
        ..USUAL
    },
    LongSuite {
        name: "self-repair",
        about: "the time from a damaged page in a database of 1 GB until three voters are \
                healthy, and the answers after 10,000 flipped bits",
        tests: Tests::Named(&["e2e"], &["self_repair::long::"]),
        environment: &[("QUORATE_REPAIR_MB", "1000"), ("QUORATE_FLIPS", "10000")],
        only_without_budget: true,
        member: Member::Release,
        ..USUAL
    },
    LongSuite {
        name: "kube",
        about: "the full load on a Kubernetes API server, with Quorate and with etcd, and the \
                figures of both",
        tests: Tests::Named(&["kubetest"], &["an_api_server"]),
        environment: &[("QUORATE_KUBE", "whole")],
        slow_s: 500,
        member: Member::Release,
        ..USUAL
    },
    LongSuite {
        name: "undo",
        about: "the undo of 1,000 objects of Kubernetes, from the history and from a backup of 1 GB, \
                with Quorate and two releases of etcd",
        tests: Tests::Named(&["kubetest"], &["a_deleted_namespace"]),
        environment: &[("QUORATE_KUBE", "whole")],
        only_without_budget: true,
        slow_s: 1_500,
        member: Member::Release,
        ..USUAL
    },
    LongSuite {
        name: "operator",
        about: "the operator's tests in their long variants, with the API server on three \
                members of Quorate",
        tests: Tests::OfSuite("operator", &["kubetest"]),
        seeds: Seeds::Count(4),
        environment: &[("QUORATE_OPERATOR", "whole"), ("QUORATE_KUBE_STORE", "quorate")],
        at_once: 7,
        slow_s: 2_700,
        member: Member::Release,
        ..USUAL
    },
    LongSuite {
        name: "configuration",
        about: "every flag with extreme values and every form of a configuration file, on etcd \
                and on Quorate",
        tests: Tests::Named(&["e2e"], &["configuration::"]),
        environment: &[("QUORATE_CONFIGURATION", "all")],
        at_once: 2,
        slow_s: 2_700,
        only_without_budget: true,
        ..USUAL
    },
    LongSuite {
        name: "migration",
        about: "clusters of etcd 3.5, 3.6 and 3.7 with 1 GB move to Quorate, back, and to \
                Quorate again, and the longest write gaps are printed; also the mirror, \
                generated traffic on mixed clusters, and random sequences of the procedures",
        tests: Tests::Named(&["e2e"], &["migration::long::"]),
        tools: tools::MIGRATION,
        seeds: Seeds::Usual { most: 6 },
        slow_s: 2_700,
        only_without_budget: true,
        member: Member::Release,
        ..USUAL
    },
    LongSuite {
        name: "operator-migration",
        about: "the same moves by the operator, also from Bitnami's chart and under an API \
                server, with kills and with sources that cannot move",
        tests: Tests::Named(&["kubetest"], &["long_migration::"]),
        seeds: Seeds::Usual { most: 2 },
        slow_s: 2_700,
        only_without_budget: true,
        member: Member::Release,
        ..USUAL
    },
    LongSuite {
        name: "shards",
        about: "an API server whose Events and Leases are in clusters of their own",
        tests: Tests::Named(&["kubetest"], &["shards::"]),
        only_without_budget: true,
        member: Member::Release,
        ..USUAL
    },
    LongSuite {
        name: "thousand",
        about: "the CPU time of a reconcile with 100 and with 1,000 clusters whose Pods are not \
                scheduled",
        tests: Tests::Named(&["kubetest"], &["thousand::"]),
        slow_s: 1_800,
        only_without_budget: true,
        ..USUAL
    },
    LongSuite {
        name: "clouds",
        about: "backups to Azure's emulator and to a mock of Google Cloud Storage, also by the \
                operator; needs Node and npm",
        tests: Tests::Named(&["kubetest"], &["clouds::"]),
        tools: &[packaged::AZURITE],
        at_once: 2,
        only_without_budget: true,
        ..USUAL
    },
    LongSuite {
        name: "applications",
        about: "Patroni, RabbitMQ, CoreDNS, client libraries in six languages, proxies, a \
                browser and h2spec on three members",
        tests: Tests::Named(&["e2e"], &["applications::"]),
        tools: packaged::APPLICATIONS,
        at_once: 2,
        only_without_budget: true,
        member: Member::Release,
        ..USUAL
    },
    LongSuite {
        name: "etcd-integration",
        about: "etcd's suite `integration`, with processes in place of its embedded servers",
        tests: Tests::Named(&["conformance"], &["integration::long::"]),
        tools: &["etcd-integration"],
        environment: &[("QUORATE_ETCD_TESTS", "all")],
        slow_s: 3_600,
        only_without_budget: true,
        member: Member::Release,
        ..USUAL
    },
    LongSuite {
        name: "cilium",
        about: "the tests of Cilium's packages `kvstore`, `store` and `allocator`",
        tests: Tests::Named(&["conformance"], &["users::cilium"]),
        tools: &["cilium"],
        environment: &[("QUORATE_ETCD_TESTS", "all")],
        slow_s: 900,
        only_without_budget: true,
        member: Member::Release,
        ..USUAL
    },
    LongSuite {
        name: "vitess",
        about: "the tests of Vitess' package `etcd2topo`",
        tests: Tests::Named(&["conformance"], &["users::vitess"]),
        tools: &["vitess"],
        environment: &[("QUORATE_ETCD_TESTS", "all")],
        only_without_budget: true,
        member: Member::Release,
        ..USUAL
    },
    LongSuite {
        name: "clients",
        about: "the tests of the Python clients aetcd, etcd3 and etcd3gw, and of Node's \
                @hkube/etcd; needs Python, Node and pgrep",
        tests: Tests::Named(&["conformance"], &["users::clients"]),
        tools: packaged::CLIENTS,
        environment: &[("QUORATE_ETCD_TESTS", "all")],
        slow_s: 900,
        only_without_budget: true,
        member: Member::Release,
        ..USUAL
    },
    LongSuite {
        name: "upgrade",
        about: "the operator and the members of the latest release are upgraded under load",
        tests: Tests::Named(&["kubetest"], &["released::upgrade"]),
        tools: &[releases::LATEST],
        environment: &[("QUORATE_UPGRADE", "released")],
        at_once: 2,
        only_without_budget: true,
        member: Member::Release,
        ..USUAL
    },
    LongSuite {
        name: "operator-quiet",
        about: "half an hour without a quorum, in which the operator must change nothing",
        tests: Tests::Named(&["kubetest"], &["failures::without_a_quorum"]),
        environment: &[("QUORATE_OPERATOR", "whole"), ("QUORATE_OPERATOR_QUIET_S", "1800")],
        slow_s: 6_000,
        only_without_budget: true,
        ..USUAL
    },
    LongSuite {
        name: "operator-kills",
        about: "one scenario for each change that the operator makes, with a kill right after \
                it; two hours",
        tests: Tests::Named(&["kubetest"], &["crash::one_kill"]),
        environment: &[("QUORATE_OPERATOR", "whole"), ("QUORATE_OPERATOR_KILLS", "from 1")],
        slow_s: 25_000,
        only_without_budget: true,
        member: Member::Release,
        ..USUAL
    },
    LongSuite {
        name: "kube-storage",
        about: "the tests of the API server's store and of its watch cache",
        tests: Tests::Named(&["conformance"], &["kubernetes::storage"]),
        tools: &["kube-storage"],
        environment: &[("QUORATE_ETCD_TESTS", "all")],
        slow_s: 1_200,
        only_without_budget: true,
        member: Member::Release,
        ..USUAL
    },
    LongSuite {
        name: "kube-integration",
        about: "Kubernetes' integration tests that are closest to the store",
        tests: Tests::Named(&["conformance"], &["kubernetes::integration"]),
        tools: &["kube-integration"],
        environment: &[("QUORATE_ETCD_TESTS", "all")],
        slow_s: 3_600,
        only_without_budget: true,
        member: Member::Release,
        ..USUAL
    },
    LongSuite {
        name: "kube-correctness",
        about: "`TestCorrectness` of Kubernetes 1.38, in which a model judges random requests \
                and watches",
        tests: Tests::Named(&["conformance"], &["kubernetes::correctness"]),
        tools: &["kube-correctness"],
        environment: &[("QUORATE_ETCD_TESTS", "all")],
        rounds: 5,
        only_without_budget: true,
        member: Member::Release,
        ..USUAL
    },
    LongSuite {
        name: "etcd-e2e",
        about: "etcd's suite `e2e`, whole; as in etcd's own CI, the members have failpoints",
        tests: Tests::Named(&["conformance"], &["e2e::"]),
        environment: &[("QUORATE_ETCD_TESTS", "all")],
        slow_s: 2_400,
        only_without_budget: true,
        member: Member::Failpoints,
        ..USUAL
    },
    LongSuite {
        name: "etcd-robustness",
        about: "etcd's suite `robustness` on eight clusters: load, a random failpoint, and a \
                check of the whole history",
        tests: Tests::Named(&["conformance"], &["exploratory"]),
        rounds: 25,
        slow_s: 3_600,
        only_without_budget: true,
        member: Member::Failpoints,
        ..USUAL
    },
    LongSuite {
        name: "etcd-regressions",
        about: "the situations in which etcd once had bugs, and a run of every failpoint",
        tests: Tests::Named(&["conformance"], &["failpoints::", "regressions", "suite::a_case"]),
        slow_s: 3_600,
        only_without_budget: true,
        member: Member::Failpoints,
        ..USUAL
    },
    LongSuite {
        name: "soak",
        about: "two hours of an API server under churn, with a fault or a restore test every \
                three minutes; nothing may be lost, and memory, descriptors and files may not \
                grow",
        tests: Tests::Named(&["kubetest"], &["soak::hours_"]),
        slow_s: 9_000,
        only_without_budget: true,
        member: Member::Release,
        ..USUAL
    },
];
