//! etcd's suite `common`: tests of the API, most of them on seven kinds of clusters.

use crate::sandbox::Layout;
use crate::suite::{self, Suite};

const COMMON: Suite = Suite {
    name: "common",
    program: "etcd-common-test",
    layout: Layout::of_etcd,
    at_once_per_core: 3,
    long: &[
        "TestMemberAdd/Learner/StrictReconfigCheck/NoWaitForQuorum/NoTLS",
        "TestMemberRemove/DisableStrictReconfigCheck/NoWaitForQuorum/MinorityLastVersion",
        "TestVerifyHashKVAfterCompact/Keys=[key0]/CompactedOnTombstone=true/MinorityLastVersion",
        "TestVerifyHashKVAfterCompactOnLastTombstone/Keys=[key0_key1]/QuorumLastVersion",
        "TestVerifyHashKVAfterTwoCompactsOnTombstone/MinorityLastVersion",
        "TestVerifyHashKVAfterCompactAndDefrag/NoTLS",
        "TestKVGet/NoTLS",
        "TestKVDelete/NoTLS",
        "TestKVGetStream/NoTLS",
        "TestWatch/NoTLS",
        "TestLeaseGrantTimeToLiveExpired/NoTLS",
        "TestLeaseGrantKeepAliveOnce/NoTLS",
        "TestLeaseGrantAndList/NoTLS/many_leases",
        "TestLeaseGrantRevoke/NoTLS",
        "TestLeaseGrantTimeToLive/NoTLS",
        "TestAuthPrefixPerm",
        "TestAuthJWTExpire",
        "TestAuthLease*",
        "TestDefragmentWith*",
        "TestHashKVWith*",
        "TestUserAdd_Simple/NoTLS",
        "TestUserAdd_DuplicateUserNotAllowed/NoTLS",
        "TestUserChangePassword/NoTLS",
        "TestUserDelete/NoTLS",
        "TestUserList/NoTLS",
        "TestRoleAdd_Simple/NoTLS",
        "TestTxnFail/NoTLS",
        "TestTxnSucc/NoTLS",
        "TestKVPut/NoTLS",
        "TestMemberList/QuorumLastVersion",
        "TestStatus/MinorityLastVersion",
        "TestWaitLeader/QuorumLastVersion",
        "TestWaitLeader_MemberStop/PeerTLS",
    ],
    alone: &[],
};

#[test]
fn functions_of_common() {
    suite::run(&[COMMON]);
}
