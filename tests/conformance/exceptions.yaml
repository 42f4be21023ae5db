# The cases of foreign suites that do not pass with Quorate. Every other case must pass.
#
# entries          cases that run, and must end as described. A run fails if one of them passes.
#   tests            functions or subtests, each with all its subtests; as narrow as possible
#   outcome          fail or skip
#   output           a text that each of these cases prints, so that another failure is not hidden
#   also_with_etcd   etcd has the same outcome
# not_run          functions that cannot pass and do not fail reliably either, with the reason
# not_applicable   messages with which a suite skips a combination of its own parameters, as with etcd
# inconclusive     messages with which a case skips itself after it has lost a race of its own; it then runs again

e2e:
  entries:
    - tests: [TestNoMetricsMissing]
      outcome: fail
      output: >-
        Some metrics are missing: [go_gc_duration_seconds go_gc_gogc_percent go_gc_gomemlimit_bytes go_goroutines
        go_info go_memstats_alloc_bytes go_memstats_alloc_bytes_total go_memstats_buck_hash_sys_bytes
        go_memstats_frees_total go_memstats_gc_sys_bytes go_memstats_heap_alloc_bytes go_memstats_heap_idle_bytes
        go_memstats_heap_inuse_bytes go_memstats_heap_objects go_memstats_heap_released_bytes
        go_memstats_heap_sys_bytes go_memstats_last_gc_time_seconds go_memstats_mallocs_total
        go_memstats_mcache_inuse_bytes go_memstats_mcache_sys_bytes go_memstats_mspan_inuse_bytes
        go_memstats_mspan_sys_bytes go_memstats_next_gc_bytes go_memstats_other_sys_bytes
        go_memstats_stack_inuse_bytes go_memstats_stack_sys_bytes go_memstats_sys_bytes go_sched_gomaxprocs_threads
        go_threads]
      reason: These metrics describe Go's runtime and its garbage collector. All others of the test are present.

    - tests:
        - TestFailoverOnDefrag/defrag_blocks_one-third_of_requests_with_stopGRPCServiceOnDefrag_set_to_false
        - TestFailoverOnDefrag/defrag_blocks_one-third_of_requests_with_stopGRPCServiceOnDefrag_set_to_true_and_client_health_check_disabled
        - TestFailoverOnDefrag/defrag_blocks_one-third_of_requests_with_StopGRPCServiceOnDefrag_feature_gate_set_to_false
        - TestFailoverOnDefrag/defrag_blocks_one-third_of_requests_with_StopGRPCServiceOnDefrag_feature_gate_set_to_true_and_client_health_check_disabled
      outcome: fail
      output: is not greater than or equal to "0.25"
      reason: >-
        They require that a quarter of the reads fail while one member is defragmented. Quorate serves reads during a
        defragmentation. The cases that require that reads succeed pass.

    - tests: [TestReproduce19406]
      outcome: fail
      output: expect total compact sleep interval larger than
      reason: >-
        It requires one pause of a compaction for each of 21 records that remain, because etcd scans all records.
        Quorate finds the records to delete in its index, and there are none, so it needs fewer steps.

common:
  not_applicable:
    - RangeStream is not supported by this cluster
    - Skipping test for single-member cluster
    - options not supported by RangeStream

  not_run:
    TestAuthority: >-
      It tests the header `:authority` of etcd's client, which it reads from the debug log of Go's HTTP/2 library in
      the member. Without that log, its goroutine outlives the subtest, which can crash the suite.

  entries:
    - tests:
        - TestDowngradeWithNoAuth
        - TestDowngradeWithInvalidAuth
        - TestDowngradeWithRootAuth
        - TestDowngradeWithUserAuth
        - TestMoveLeaderWithNoAuth
        - TestMoveLeaderWithInvalidAuth
        - TestMoveLeaderWithRootAuth
        - TestMoveLeaderWithUserAuth
        - TestSnapshotWithNoAuth
        - TestSnapshotWithInvalidAuth
        - TestSnapshotWithRootAuth
        - TestSnapshotWithUserAuth
      outcome: skip
      output: "maintenance_auth_test.go:"
      also_with_etcd: true
      reason: The suite has not implemented them; each consists of a call of Skip.

kube-etcd3: {}

kube-cacher:
  entries:
    - tests:
        - TestLists/ListFromCacheSnapshot=true/List/test_List_with_limit_at_resource_version_0
        - TestLists/ListFromCacheSnapshot=true/List/test_List_with_limit_at_resource_version_0_match=NotOlderThan
        - TestLists/ListFromCacheSnapshot=false/List/test_List_with_limit_at_resource_version_0
        - TestLists/ListFromCacheSnapshot=false/List/test_List_with_limit_at_resource_version_0_match=NotOlderThan
      outcome: skip
      output: === PAUSE
      also_with_etcd: true
      reason: The suite skips them for the watch cache, without a message.

    - tests: [TestWatchListIsSynchronisedWhenNoEventsFromStoreReceived]
      outcome: fail
      output: the required storage feature RequestWatchProgress is disabled
      also_with_etcd: true
      reason: It uses a mock and no store, and passes only if an earlier function of the same process has set a global flag.

kube-etcd: {}

kube-apimachinery: {}

kube-transformation:
  not_applicable: [bit-flip decoder corruption with gate=false is not yet supported for Secrets]

kube-apiserver: {}

kube-migrator: {}

kube-correctness: {}

# The failpoints of etcd's suite `integration` work only in the process of the test.
integration:
  not_applicable: [please run 'make gofail-enable']
  entries:
    - tests: [TestLaunchDuplicateMemberShouldFail]
      outcome: fail
      output: does not contain "has already been bootstrapped"
      also_with_etcd: true
      reason: The start fails, as it must, but the test expects the error value of the embedded server.

    - tests: ["TestV3AdditionalGRPCOptions/requests_will_get_an_etcd_custom_gRPC_error_because_it's_larger_than_MaxRequestBytes"]
      outcome: fail
      output: received message larger than max
      also_with_etcd: true
      reason: It passes an option of gRPC to the embedded server, for which there is no flag.

    - tests:
        - TestV3LeaseCheckpoint/Checkpointing_enabled_10s,_lease_TTL_is_preserved_after_leader_change
        - TestV3LeaseCheckpoint/Checkpointing_enabled_10s,_lease_TTL_is_preserved_after_cluster_restart
        - TestV3LeaseCheckpoint/Checkpointing_enabled_10s,_lease_TTL_is_preserved_after_2_leader_changes
      outcome: fail
      output: to be lower than
      also_with_etcd: true
      reason: They shorten the interval of checkpoints, for which there is no flag.

integration-watch:
  not_applicable: [please run 'make gofail-enable']
  inconclusive: [drop not fast enough]
  not_run:
    TestV3WatchRestoreSnapshotUnsync: >-
      It expects the events of a snapshot and those of the entries after it in one response, for which etcd's watchers
      wait 100 ms. It also keeps a watch on a member that is cut off, which Quorate ends.
  entries:
    - tests:
        - TestWatchFragmentDisable
        - TestWatchFragmentDisableWithGRPCLimit
        - TestWatchFragmentEnable
        - TestWatchFragmentEnableWithGRPCLimit
      outcome: fail
      output: events with watch fragmentation
      reason: They expect 10 MiB of past events in one response. Quorate sends several, to bound its memory.

    - tests: [TestV3WatchProgressWaitsForSync]
      outcome: fail
      output: Incomplete watch response!
      reason: >-
        It expects the newest revision in the header of a response that has only the first 1000 events. Quorate sends
        that of the last event, so that a client can resume from each header.

integration-clientv3:
  not_applicable: [please run 'make gofail-enable', skipping txn read retry test]
  not_run:
    TestDetectKvOrderViolation: &without_quorum >-
      It reads from a member that has started without a quorum, and hangs. Only the embedded server answers then;
      the program etcd does not either.
    TestDetectTxnOrderViolation: *without_quorum
    TestUnresolvableOrderViolation: *without_quorum
    TestKVPutWithRequireLeader: >-
      It waits 300 ms for the loss of the leader, and the election timeout of the processes is 500 ms; it fails with
      etcd too.

integration-concurrency: {}

integration-connectivity:
  entries:
    - tests: [TestBalancerUnderServerStopInflightSerializableGetOnRestart]
      outcome: fail
      output: "unexpected error: context deadline exceeded"
      also_with_etcd: true
      reason: It reads from a member that has started without a quorum, which only the embedded server answers.

    - tests: [TestDropReadUnderNetworkPartition]
      outcome: fail
      output: "expected etcdserver: leader changed, got <nil>"
      reason: It expects a read to fail when the leader changes. Quorate asks the new leader, and answers.

integration-lease:
  not_applicable: [test it when we have a cluster client]

integration-naming: {}
integration-recipes: {}
integration-grpcproxy: {}

cilium-kvstore: {}
cilium-store: {}
cilium-allocator: {}

vitess:
  entries:
    - tests: [TestEtcd2TopoGetTabletsPartialResults]
      outcome: fail
      output: '"vtctldclient": executable file not found'
      also_with_etcd: true
      reason: It needs a program of Vitess that is not built.

clients:
  entries:
    - tests: [TestAetcd/test_maintenance/test_snapshot, TestPythonEtcd3/TestEtcd3/test_snapshot]
      outcome: fail
      output: JSONDecodeError
      also_with_etcd: true
      reason: They run `etcdctl snapshot status`, which etcdctl 3.7 does not have.

    - tests: [TestHkube/Tests_Discovery_crud/should_only_able_register_once]
      outcome: fail
      output: expected {} to be null
      also_with_etcd: true
      reason: It expects another return value of the library itself.
