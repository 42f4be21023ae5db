//! The values of the member's limits, for the placeholders of `xtask/src/reference/limits.md.in`.

use crate::{config, file, log, run};

/// A line with the path and the value of each constant, by the crate that exports it.
macro_rules! constants {
    ($($krate:ident: $($name:ident)*;)*) => {
        [$($(line(concat!(stringify!($krate), "::", stringify!($name)), &$krate::$name),)*)*]
    };
}

/// Lines such as `tls::HANDSHAKE_TIMEOUT 10s`.
pub(super) fn text() -> String {
    let constants = constants! {
        apply: BYTES_DEFAULT KEY_BYTES_MAX RANGES_BYTES_MAX TXN_DEPTH_MAX TXN_OPS_TOTAL_MAX
            TXN_RANGES_MAX TXN_VISITED_KEYS_MAX;
        audit: DISK_WAIT_MAX KEY_BYTES_MAX OPERATIONS_BYTES_MAX QUEUE_BYTES_MAX;
        auth: PASSWORD_BYTES_MAX RECORD_BYTES_MAX;
        client: PAGE_BYTES_MAX;
        http2: BLOCK_TO_LIST_RATIO_MAX OUTPUT_DATA_BYTES_MAX STRIKES_MAX;
        lease: TTL_SECONDS_MAX;
        migrate: CELL_CHARACTERS_MAX LINE_CHARACTERS_MAX LISTED_URLS_MAX MEMBERS_MAX URLS_MAX;
        mvcc: OVERHEAD_BYTES RESPONSES_MAX RESPONSES_PER_WATCHER WITH_PRIORS_BYTES_MAX;
        quorum: DATABASE_STALL_MIN LOG_STALL_MIN;
        rafthttp: ENTRIES_MAX HEADERS_MAX METADATA_BYTES_MAX REQUEST_BYTES_MAX;
        raftnode: PROPOSAL_BYTES_MAX UNAPPLIED_BYTES_MAX UNCOMMITTED_BYTES_MAX;
        rpc: ARRIVAL_MIN CALL_BYTES CANCELLED_CHANGES_MAX CHANGE_BYTES CLIENTS_SHARE
            CONNECTIONS_SHARE CONNECTION_BYTES CONNECTION_WINDOW_BYTES ENQUEUE_TIMEOUTS EVENTS_SHARE
            GRPC_MESSAGE_BYTES_MAX GRPC_OVERHEAD_BYTES GUARANTEED_BYTES GZIP_MEMBERS_MAX
            HEADERS_BYTES_MAX HEADER_LIST_BYTES_MAX HEAVY_SHARE HTTP1_BUFFER_BYTES_MAX HTTP1_BYTES
            HTTP1_HEADERS_MAX HTTP1_HEADERS_TIME_MAX HTTP_CALL_BYTES JSON_DEPTH_MAX
            JSON_VALUES_PER_OPERATION LOCKS_SHARE LOCK_CALL_BYTES LOCK_WRITES_MAX
            METRICS_CONNECTIONS_MAX PEER_URLS_MAX RECEIPT_MIN REQUEST_ARRIVAL_MAX RESERVED_FILES
            RESPONSE_SHARE SMALL_BYTES_MAX STREAMING_BYTES STREAMS_DEFAULT STREAM_WINDOW_BYTES
            TLS_BYTES TURNS_MAX TURN_READ_BYTES_MAX UNSENT_BYTES_MAX WATCHERS_SHARE;
        server: BYTES_RECOMMENDED_MAX DATABASE_QUOTAS_MAX FREE_BYTES_MIN PASSWORDS_WAITING_MAX
            WAITERS_MAX;
        telemetry: EXPORT_TIMEOUT PROFILE_DURATION_MAX PROFILE_MEMORY_BYTES_MIN PROFILE_PEAK_BYTES
            QUEUED_SPANS_MAX SPANS_FLUSH_TIMEOUT SPAN_TEXT_BYTES_MAX;
        tls: FILES_CHECK_TIMEOUT HANDSHAKES_MAX HANDSHAKE_TIMEOUT;
        x509: COMPARISONS_MAX ISSUERS_MAX;
    };
    let peers = rafthttp::Limits::default();
    let others = [
        line("mvcc::BATCH_BYTES_MAX", &mvcc::BATCH_BYTES_MAX.get()),
        line("mvcc::BATCH_REVISIONS_MAX", &mvcc::BATCH_REVISIONS_MAX.get()),
        line("mvcc::QUEUE_BYTES_MAX", &mvcc::QUEUE_BYTES_MAX.get()),
        line("server::UNAPPLIED_MAX", &server::UNAPPLIED_MAX.get()),
        line("rafthttp::message_bytes_max", &peers.message_bytes_max),
        line("rafthttp::posts_bytes_max", &peers.posts_bytes_max),
        line("rafthttp::remotes_max", &peers.remotes_max),
        line("rafthttp::snapshot_message_bytes_max", &peers.snapshot_message_bytes_max),
        line("rafthttp::snapshots_received_max", &peers.snapshots_received_max),
        line("node::DRAIN", &run::DRAIN),
        line("node::ELECTION_MS_MAX", &config::member::ELECTION_MS_MAX),
        line("node::FILE_BYTES_MAX", &file::FILE_BYTES_MAX),
        line("node::LOG_EXIT_WAIT", &log::LOG_EXIT_WAIT),
        line("node::LOG_LAST_LINES_BYTES", &log::queue::LOG_LAST_LINES_BYTES),
        line("node::LOG_QUEUE_BYTES_MAX", &log::queue::LOG_QUEUE_BYTES_MAX),
        line("node::LOG_VALUE_BYTES_MAX", &log::format::LOG_VALUE_BYTES_MAX),
    ];
    constants.concat() + &others.concat()
}

fn line(name: &str, value: &dyn std::fmt::Debug) -> String {
    format!("{name} {value:?}\n")
}
