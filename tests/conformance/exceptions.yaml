# The cases of foreign suites that do not pass with Quorate. Every other case must pass.
#
# entries          cases that run, and must end as described. A run fails if one of them passes.
#   tests            functions or subtests, each with all its subtests; as narrow as possible
#   outcome          fail or skip
#   output           a text that each of these cases prints, so that another failure is not hidden
#   also_with_etcd   etcd has the same outcome
# not_run          functions that cannot pass and do not fail reliably either, with the reason
# not_applicable   messages with which a suite skips a combination of its own parameters, as with etcd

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

integration: {}

integration-watch:
  not_applicable: [please run 'make gofail-enable']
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

integration-clientv3: {}
integration-concurrency: {}
integration-connectivity: {}
integration-lease: {}
integration-naming: {}
integration-recipes: {}
integration-grpcproxy: {}
cilium-kvstore: {}
cilium-store: {}
cilium-allocator: {}
vitess: {}
clients: {}
