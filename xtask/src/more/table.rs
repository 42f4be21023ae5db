//! The table of the long suites.

use crate::suites;

pub(super) struct LongSuite {
    pub(super) name: &'static str,
    /// If empty, all packages of the suite `fast`.
    pub(super) packages: &'static [&'static str],
    /// Prefixes of test names; if empty, all tests.
    pub(super) only: &'static [&'static str],
    /// The seeds of one round. The tests receive the first one as `QUORATE_SEED_FIRST`.
    pub(super) seeds: Seeds,
    /// Cases of a property test, set as `PROPTEST_CASES`.
    pub(super) cases: u64,
    /// Environment variables that select the long variants of the tests.
    pub(super) environment: &'static [(&'static str, &'static str)],
    /// How many programs run concurrently, and how many tests in each.
    pub(super) at_once: usize,
    /// Number of rounds without a budget.
    pub(super) rounds: u64,
    /// Timeout of a test: three times what the longest one needs on the reference machine.
    pub(super) test_max_s: u64,
    /// Takes too long to run or to build, and therefore does not run with a budget.
    pub(super) only_without_budget: bool,
    pub(super) member: Member,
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

pub(super) const LONG_SUITES: &[LongSuite] = &[
    LongSuite {
        name: "properties",
        packages: &[],
        only: &[],
        seeds: Seeds::Usual { most: 3_000 },
        cases: 2_000,
        environment: &[],
        at_once: 2,
        rounds: 5,
        test_max_s: 400,
        only_without_budget: false,
        member: Member::Test,
    },
    // Simulated clusters with new seeds.
    LongSuite {
        name: "simulation",
        packages: &["sim"],
        only: &["seeds_hold"],
        seeds: Seeds::Count(20),
        cases: 0,
        environment: &[],
        at_once: 1,
        rounds: 10,
        test_max_s: 600,
        only_without_budget: false,
        member: Member::Release,
    },
    // New orders of the threads of the executor, the inboxes and the committer.
    LongSuite {
        name: "schedules",
        packages: &["modelcheck", "modelstd"],
        only: &[],
        seeds: Seeds::Count(4_000),
        cases: 0,
        environment: &[],
        at_once: 2,
        rounds: 5,
        test_max_s: 300,
        only_without_budget: false,
        member: Member::Test,
    },
    // Three minutes for each of the fuzz targets, with new seeds; most parsers are not optimised.
    LongSuite {
        name: "fuzz",
        packages: &[
            "backend",
            "dns",
            "e2e",
            "http2",
            "quorate-backup",
            "rafthttp",
            "rpc",
            "snap",
            "wal",
            "x509",
        ],
        only: &["fuzz::"],
        seeds: Seeds::Usual { most: 20_000 },
        cases: 0,
        environment: &[("QUORATE_FUZZ_S", "180")],
        at_once: 7,
        rounds: 1,
        test_max_s: 600,
        only_without_budget: false,
        member: Member::Test,
    },
    // Other generated requests to the JSON gateways of etcd and of Quorate.
    LongSuite {
        name: "gateway",
        packages: &["e2e"],
        only: &["gateway::generated"],
        seeds: Seeds::Count(10),
        cases: 0,
        environment: &[],
        at_once: 3,
        rounds: 5,
        test_max_s: 600,
        only_without_budget: false,
        member: Member::Test,
    },
    // Other generated requests, which a model of etcd's documentation judges.
    LongSuite {
        name: "model",
        packages: &["e2e"],
        only: &["model::"],
        seeds: Seeds::Count(20),
        cases: 0,
        environment: &[],
        at_once: 3,
        rounds: 5,
        test_max_s: 600,
        only_without_budget: false,
        member: Member::Test,
    },
    // Other sequences of HTTP/2 frames on etcd and on Quorate, and longer floods.
    LongSuite {
        name: "http2",
        packages: &["e2e"],
        only: &["connections::compared", "connections::floods"],
        seeds: Seeds::Count(1_000),
        cases: 0,
        environment: &[("QUORATE_FLOOD_S", "5")],
        at_once: 2,
        rounds: 3,
        test_max_s: 300,
        only_without_budget: false,
        member: Member::Test,
    },
    // Longer walks of administrators' procedures, with four versions of etcd and with Quorate.
    LongSuite {
        name: "procedures",
        packages: &["e2e"],
        only: &["procedures::walk"],
        seeds: Seeds::Count(2),
        cases: 0,
        environment: &[("QUORATE_PROCEDURE_STEPS", "12")],
        at_once: 2,
        rounds: 10,
        test_max_s: 400,
        only_without_budget: false,
        member: Member::Test,
    },
    // The messages of etcd's log that only appear after a long stall.
    LongSuite {
        name: "logs",
        packages: &["e2e"],
        only: &["logs::long::"],
        seeds: Seeds::None,
        cases: 0,
        environment: &[],
        at_once: 2,
        rounds: 1,
        test_max_s: 200,
        only_without_budget: false,
        member: Member::Test,
    },
    // Other kills than in `make test`, and for longer.
    LongSuite {
        name: "history",
        packages: &["robustness"],
        only: &["a_history", "compactions::"],
        seeds: Seeds::Count(1),
        cases: 0,
        environment: &[("QUORATE_HISTORY_S", "120")],
        at_once: 1,
        rounds: 5,
        test_max_s: 450,
        only_without_budget: false,
        member: Member::Release,
    },
    // Other random sequences of membership changes than in `make test`, and longer ones.
    LongSuite {
        name: "walks",
        packages: &["robustness"],
        only: &["walks::"],
        seeds: Seeds::Count(4),
        cases: 0,
        environment: &[
            ("QUORATE_WALKS", "4"),
            ("QUORATE_WALK_STEPS", "30"),
            ("QUORATE_WALK_S", "150"),
        ],
        at_once: 1,
        rounds: 5,
        test_max_s: 500,
        only_without_budget: false,
        member: Member::Test,
    },
    // Membership changes in all tested situations, on etcd and on Quorate.
    LongSuite {
        name: "table",
        packages: &["e2e"],
        only: &["membership::table"],
        seeds: Seeds::None,
        cases: 0,
        environment: &[("QUORATE_TABLE", "all")],
        at_once: 1,
        rounds: 1,
        test_max_s: 350,
        only_without_budget: false,
        member: Member::Test,
    },
    // Other sequences of calls of locks and elections next to etcd, and ten thousand waiters.
    LongSuite {
        name: "locks",
        packages: &["e2e"],
        only: &["locks::"],
        seeds: Seeds::Usual { most: 1 },
        cases: 0,
        environment: &[("QUORATE_LOCK_WAITERS", "10000")],
        at_once: 2,
        rounds: 5,
        test_max_s: 200,
        only_without_budget: false,
        member: Member::Test,
    },
    // The planner's model with two faults and two user requests, until the time limit.
    LongSuite {
        name: "planner",
        packages: &["planner"],
        only: &["model::the_plan_never", "model::no_"],
        seeds: Seeds::None,
        cases: 0,
        environment: &[
            ("QUORATE_MODEL_FAULTS", "2"),
            ("QUORATE_MODEL_EDITS", "2"),
            ("QUORATE_MODEL_S", "45"),
            ("QUORATE_MODEL_STATES", "100000"),
        ],
        at_once: 2,
        rounds: 1,
        test_max_s: 300,
        only_without_budget: false,
        member: Member::Test,
    },
    // The planner's model with one fault and one user request, completely.
    LongSuite {
        name: "planner-whole",
        packages: &["planner"],
        only: &["model::the_plan_never", "model::no_"],
        seeds: Seeds::None,
        cases: 0,
        environment: &[("QUORATE_MODEL_FAULTS", "1")],
        at_once: 2,
        rounds: 1,
        test_max_s: 900,
        only_without_budget: false,
        member: Member::Test,
    },
    // etcd's suite `common`, on all its kinds of clusters.
    LongSuite {
        name: "common",
        packages: &["conformance"],
        only: &["common::"],
        seeds: Seeds::None,
        cases: 0,
        environment: &[("QUORATE_ETCD_TESTS", "all")],
        at_once: 1,
        rounds: 1,
        test_max_s: 900,
        only_without_budget: false,
        member: Member::Test,
    },
    // The next minor release of etcd, and the comparisons with its last patches that mostly wait.
    LongSuite {
        name: UPSTREAM,
        packages: &["e2e"],
        only: &["upstream::long::"],
        seeds: Seeds::None,
        cases: 0,
        environment: &[],
        at_once: 3,
        rounds: 1,
        test_max_s: 300,
        only_without_budget: true,
        member: Member::Test,
    },
    // The time that a member needs to repair a database of 1 GB, and alarms that wait for a repair.
    LongSuite {
        name: "self-repair",
        packages: &["e2e"],
        only: &["self_repair::long::"],
        seeds: Seeds::None,
        cases: 0,
        environment: &[("QUORATE_REPAIR_MB", "1000")],
        at_once: 1,
        rounds: 1,
        test_max_s: 600,
        only_without_budget: true,
        member: Member::Release,
    },
    // The full load on a Kubernetes API server, with Quorate and with etcd, and the figures of
    // both.
    LongSuite {
        name: "kube",
        packages: &["kubetest"],
        only: &["an_api_server"],
        seeds: Seeds::None,
        cases: 0,
        environment: &[("QUORATE_KUBE", "whole")],
        at_once: 1,
        rounds: 1,
        test_max_s: 500,
        only_without_budget: false,
        member: Member::Release,
    },
    // All tests of the operator in their long variants, with the API server on three Quorate
    // members.
    LongSuite {
        name: "operator",
        packages: &["kubetest"],
        only: suites::OPERATOR_MODULES,
        seeds: Seeds::Count(4),
        cases: 0,
        environment: &[("QUORATE_OPERATOR", "whole"), ("QUORATE_KUBE_STORE", "quorate")],
        at_once: 7,
        rounds: 1,
        test_max_s: 2_700,
        only_without_budget: false,
        member: Member::Release,
    },
    // Every flag with extreme values, and every form of a configuration file, on etcd and on Quorate.
    LongSuite {
        name: "configuration",
        packages: &["e2e"],
        only: &["configuration::"],
        seeds: Seeds::None,
        cases: 0,
        environment: &[("QUORATE_CONFIGURATION", "all")],
        at_once: 2,
        rounds: 1,
        test_max_s: 2_700,
        only_without_budget: true,
        member: Member::Test,
    },
    // Clusters of each version of etcd with 1 GB move to Quorate, back, and to Quorate again.
    LongSuite {
        name: MIGRATION,
        packages: &["e2e"],
        only: &["migration::long::"],
        seeds: Seeds::Usual { most: 6 },
        cases: 0,
        environment: &[],
        at_once: 1,
        rounds: 1,
        test_max_s: 2_700,
        only_without_budget: true,
        member: Member::Release,
    },
    // The same with the operator, and its faults and bad input.
    LongSuite {
        name: "operator-migration",
        packages: &["kubetest"],
        only: &["long_migration::"],
        seeds: Seeds::Usual { most: 2 },
        cases: 0,
        environment: &[],
        at_once: 1,
        rounds: 1,
        test_max_s: 2_700,
        only_without_budget: true,
        member: Member::Release,
    },
    // An API server on three clusters of the operator.
    LongSuite {
        name: "shards",
        packages: &["kubetest"],
        only: &["shards::"],
        seeds: Seeds::None,
        cases: 0,
        environment: &[],
        at_once: 1,
        rounds: 1,
        test_max_s: 600,
        only_without_budget: true,
        member: Member::Release,
    },
    // One operator with a thousand clusters.
    LongSuite {
        name: "thousand",
        packages: &["kubetest"],
        only: &["thousand::"],
        seeds: Seeds::None,
        cases: 0,
        environment: &[],
        at_once: 1,
        rounds: 1,
        test_max_s: 1_800,
        only_without_budget: true,
        member: Member::Test,
    },
    // Backups to Azure's emulator and to a mock of Google Cloud Storage, also with the operator.
    LongSuite {
        name: CLOUDS,
        packages: &["kubetest"],
        only: &["clouds::"],
        seeds: Seeds::None,
        cases: 0,
        environment: &[],
        at_once: 2,
        rounds: 1,
        test_max_s: 600,
        only_without_budget: true,
        member: Member::Test,
    },
    // Patroni, OpenStack's libraries, jetcd and other real clients, proxies and h2spec.
    LongSuite {
        name: APPLICATIONS,
        packages: &["e2e"],
        only: &["applications::"],
        seeds: Seeds::None,
        cases: 0,
        environment: &[],
        at_once: 2,
        rounds: 1,
        test_max_s: 600,
        only_without_budget: true,
        member: Member::Release,
    },
    // etcd's suite `integration`, with processes in place of its embedded servers.
    LongSuite {
        name: "etcd-integration",
        packages: &["conformance"],
        only: &["integration::long::"],
        seeds: Seeds::None,
        cases: 0,
        environment: &[("QUORATE_ETCD_TESTS", "all")],
        at_once: 1,
        rounds: 1,
        test_max_s: 3_600,
        only_without_budget: true,
        member: Member::Release,
    },
    // The tests of Cilium's store.
    LongSuite {
        name: "cilium",
        packages: &["conformance"],
        only: &["users::cilium"],
        seeds: Seeds::None,
        cases: 0,
        environment: &[("QUORATE_ETCD_TESTS", "all")],
        at_once: 1,
        rounds: 1,
        test_max_s: 900,
        only_without_budget: true,
        member: Member::Release,
    },
    // The tests of Vitess' topology service.
    LongSuite {
        name: "vitess",
        packages: &["conformance"],
        only: &["users::vitess"],
        seeds: Seeds::None,
        cases: 0,
        environment: &[("QUORATE_ETCD_TESTS", "all")],
        at_once: 1,
        rounds: 1,
        test_max_s: 600,
        only_without_budget: true,
        member: Member::Release,
    },
    // The tests of client libraries in Python and Node.
    LongSuite {
        name: CLIENTS,
        packages: &["conformance"],
        only: &["users::clients"],
        seeds: Seeds::None,
        cases: 0,
        environment: &[("QUORATE_ETCD_TESTS", "all")],
        at_once: 1,
        rounds: 1,
        test_max_s: 900,
        only_without_budget: true,
        member: Member::Release,
    },
    // The operator and the members of each release are upgraded under load.
    LongSuite {
        name: UPGRADE,
        packages: &["kubetest"],
        only: &["released::upgrade"],
        seeds: Seeds::None,
        cases: 0,
        environment: &[("QUORATE_UPGRADE", "released")],
        at_once: 2,
        rounds: 1,
        test_max_s: 600,
        only_without_budget: true,
        member: Member::Release,
    },
    // Half an hour without a quorum, in which the operator must change nothing.
    LongSuite {
        name: "operator-quiet",
        packages: &["kubetest"],
        only: &["failures::without_a_quorum"],
        seeds: Seeds::None,
        cases: 0,
        environment: &[("QUORATE_OPERATOR", "whole"), ("QUORATE_OPERATOR_QUIET_S", "1800")],
        at_once: 1,
        rounds: 1,
        test_max_s: 6_000,
        only_without_budget: true,
        member: Member::Test,
    },
    // One scenario for each change that the operator makes; the operator is killed right after this
    // change.
    LongSuite {
        name: "operator-kills",
        packages: &["kubetest"],
        only: &["crash::one_kill"],
        seeds: Seeds::None,
        cases: 0,
        environment: &[("QUORATE_OPERATOR", "whole"), ("QUORATE_OPERATOR_KILLS", "from 1")],
        at_once: 1,
        rounds: 1,
        test_max_s: 25_000,
        only_without_budget: true,
        member: Member::Release,
    },
    // The tests of the API server's store and of its watch cache.
    LongSuite {
        name: "kube-storage",
        packages: &["conformance"],
        only: &["kubernetes::storage"],
        seeds: Seeds::None,
        cases: 0,
        environment: &[("QUORATE_ETCD_TESTS", "all")],
        at_once: 1,
        rounds: 1,
        test_max_s: 1_200,
        only_without_budget: true,
        member: Member::Release,
    },
    // Kubernetes' integration tests that are closest to the store.
    LongSuite {
        name: "kube-integration",
        packages: &["conformance"],
        only: &["kubernetes::integration"],
        seeds: Seeds::None,
        cases: 0,
        environment: &[("QUORATE_ETCD_TESTS", "all")],
        at_once: 1,
        rounds: 1,
        test_max_s: 3_600,
        only_without_budget: true,
        member: Member::Release,
    },
    // `TestCorrectness` of Kubernetes 1.38. Its requests are random, so each round has others.
    LongSuite {
        name: "kube-correctness",
        packages: &["conformance"],
        only: &["kubernetes::correctness"],
        seeds: Seeds::None,
        cases: 0,
        environment: &[("QUORATE_ETCD_TESTS", "all")],
        at_once: 1,
        rounds: 5,
        test_max_s: 600,
        only_without_budget: true,
        member: Member::Release,
    },
    // etcd's suite `e2e`, whole. As in etcd's own CI, the members have failpoints.
    LongSuite {
        name: "etcd-e2e",
        packages: &["conformance"],
        only: &["e2e::"],
        seeds: Seeds::None,
        cases: 0,
        environment: &[("QUORATE_ETCD_TESTS", "all")],
        at_once: 1,
        rounds: 1,
        test_max_s: 2_400,
        only_without_budget: true,
        member: Member::Failpoints,
    },
    // etcd's suite `robustness`: load, a random failpoint, and a check of the whole history. Each
    // round has eight clusters.
    LongSuite {
        name: "etcd-robustness",
        packages: &["conformance"],
        only: &["exploratory"],
        seeds: Seeds::None,
        cases: 0,
        environment: &[],
        at_once: 1,
        rounds: 25,
        test_max_s: 3_600,
        only_without_budget: true,
        member: Member::Failpoints,
    },
    // The situations of this suite in which etcd once had bugs, and a run of every failpoint.
    LongSuite {
        name: "etcd-regressions",
        packages: &["conformance"],
        only: &["failpoints::", "regressions", "suite::a_case"],
        seeds: Seeds::None,
        cases: 0,
        environment: &[],
        at_once: 1,
        rounds: 1,
        test_max_s: 3_600,
        only_without_budget: true,
        member: Member::Failpoints,
    },
    // Two hours of an API server under churn, with a fault or a restore test every three minutes.
    LongSuite {
        name: "soak",
        packages: &["kubetest"],
        only: &["soak::hours_"],
        seeds: Seeds::None,
        cases: 0,
        environment: &[],
        at_once: 1,
        rounds: 1,
        test_max_s: 9_000,
        only_without_budget: true,
        member: Member::Release,
    },
];

/// The suite that needs [`crate::tools::NEXT_RELEASE`].
pub(super) const UPSTREAM: &str = "upstream";

/// The suite that needs the programs of the releases.
pub(super) const UPGRADE: &str = "upgrade";

/// The suite that needs [`crate::packaged::APPLICATIONS`].
pub(super) const APPLICATIONS: &str = "applications";

/// The suite that needs [`crate::packaged::AZURITE`].
pub(super) const CLOUDS: &str = "clouds";

/// The suite that needs [`crate::packaged::CLIENTS`].
pub(super) const CLIENTS: &str = "clients";

/// The suite that needs [`crate::tools::MIGRATION`].
pub(super) const MIGRATION: &str = "migration";
