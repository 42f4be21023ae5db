//! etcd's suite `e2e`: tests of the programs, their flags and their HTTP routes.

use crate::sandbox::Layout;
use crate::suite::{self, Suite};

const E2E: Suite = Suite {
    name: "e2e",
    program: "etcd-e2e-test",
    layout: Layout::of_etcd,
    at_once_per_core: 3,
    long: &[
        "TestLeaseRevoke*",
        "TestRuntimeReconfig*",
        "TestIssue20271",
        "TestForceNewCluster*",
        "TestCtlV3MemberAddAsLearnerWithOneMemberDown",
        "TestClusterUpgradeAfterPromotingMembers",
        "TestMixVersions*",
        "TestDowngradeUpgrade*",
        "TestDowngradeCancellationAfter*",
        "TestReleaseUpgradeWithRestart",
        "TestAuthCluster",
        "TestBreakConsistentIndexNewerThanSnapshot",
        "TestGrpcProxyAutoSync",
        "TestEtctlutlMigrate",
        "TestCtlV3MemberPromote*",
        "TestInPlaceRecovery",
        "TestReproduce*",
        "TestNoErrorLogsDuringNormalOperations",
        "TestDowngradeCancellationRight*",
        "TestStartWatcherFromCompactedRevision",
        "TestIssue6361",
        "TestCtlV3ConsistentMemberList",
        "TestDowngradeCancellationWithoutEnablingClusterOf3",
        "TestCtlV3MoveLeaderScenarios",
        "TestCtlV3AuthAndWatch*",
        "TestCtlV3AuthCertCNAndUsername*",
        "TestCtlV3AuthEndpointHealth",
        "TestTLSClusterOf5UsingV3Discovery_3endpoints",
        "TestCtlV3WatchInteractive*",
        // These are quick, but need failpoints.
        "TestDefragNoSpace",
        "TestResumeCompactionOnTombstone",
    ],
    alone: &[
        "TestCtlV3AuthCertCNWithWithConcurrentOperation",
        "TestCtlV3AuthFromKeyPerm",
        // These expect that etcdctl has started and sent its requests within 100 ms.
        "TestCtlV3Elect",
        "TestCtlV3Lock",
        "TestCurlV3_MaxStreams*",
        "TestEtcdHealthyWithTinySnapshotCatchupEntries",
        "TestFailoverOnDefrag",
        "TestGracefulShutdown",
        "TestHTTP*",
        "TestRecoverSnapshotBackend",
        "TestSnapDB*",
        "TestWatchDelay*",
    ],
};

#[test]
fn functions_of_e2e() {
    suite::run(&[E2E]);
}
