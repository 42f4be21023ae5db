//! `/debug/vars` and `/debug/pprof/` (Go's `expvar` and `net/http/pprof`), as far as they apply
//! without a Go runtime.

use std::time::Duration;

use bytes::Bytes;
use http::{HeaderValue, Method, Response, StatusCode, header};
use telemetry::profile::{
    self, PROFILE_DURATION_MAX, PROFILE_MEMORY_BYTES_MIN, PROFILE_PEAK_BYTES,
};

use super::response::{NO_SNIFF, error, method_not_allowed, plain};
use crate::call::context::Context;

/// The duration of a profile without a valid `seconds`, as in Go.
const PROFILE_DURATION_DEFAULT: Duration = Duration::from_secs(30);

const INDEX: &str = "\
/debug/pprof/

profile: a CPU profile for `go tool pprof`; ?seconds=N sets its duration, by default 30
";

/// `/debug/vars`. Every client can read it, so `cmdline` has no arguments: they can contain a password.
pub(super) fn vars(context: &Context, method: &Method) -> Response<Bytes> {
    if method != Method::GET {
        return method_not_allowed();
    }
    let member = &context.member;
    let progress = &context.member.progress;
    let settings = &context.config.shown_settings;
    let program = std::env::args_os().next().unwrap_or_default();
    let vars = serde_json::json!({
        "cmdline": [program.to_string_lossy()],
        "file_descriptor_limit": context.shared.connections.open_files(),
        "quorate.settings": {
            "given": settings.given,
            "keys_ignored_by_etcd": settings.keys_ignored_by_etcd,
        },
        "raft.status": {
            "id": format!("{:x}", member.id.0),
            "term": progress.term(),
            "commit": progress.committed(),
            "lead": format!("{:x}", progress.leader()),
            "applied": progress.applied(),
        },
    });
    let mut response = plain(StatusCode::OK, format!("{vars:#}\n"));
    let json = HeaderValue::from_static("application/json; charset=utf-8");
    response.headers_mut().insert(header::CONTENT_TYPE, json);
    response
}

/// `/debug/pprof/NAME`
pub(super) async fn pprof(context: &Context, name: &str, query: &str) -> Response<Bytes> {
    match name {
        "" => plain(StatusCode::OK, INDEX.to_owned()),
        "profile" => cpu_profile(context, query).await,
        _ => pprof_error(
            StatusCode::NOT_FOUND,
            "Unknown profile: Quorate has no Go runtime, and serves only the CPU profile at /debug/pprof/profile",
        ),
    }
}

async fn cpu_profile(context: &Context, query: &str) -> Response<Bytes> {
    let reject = |status, reason: String| {
        context.shared.http_metrics.profiles_rejected.inc();
        pprof_error(status, &format!("Could not enable CPU profiling: {reason}"))
    };
    let seconds = servemux::values(query, "seconds").next();
    let seconds = seconds.and_then(|text| text.parse().ok());
    let seconds = seconds.filter(|seconds| *seconds > 0);
    let duration = seconds.map_or(PROFILE_DURATION_DEFAULT, Duration::from_secs);
    if duration > PROFILE_DURATION_MAX {
        let given = duration.as_secs();
        let max = PROFILE_DURATION_MAX.as_secs();
        let reason = format!("seconds is {given}, expected at most {max}");
        return reject(StatusCode::BAD_REQUEST, reason);
    }
    let process_bytes = context.shared.memory.process_bytes();
    if process_bytes < PROFILE_MEMORY_BYTES_MIN {
        let given = process_bytes >> 20;
        let min = PROFILE_MEMORY_BYTES_MIN >> 20;
        let reason = format!(
            "this member may use {given} MiB of memory, and a profile is safe only from {min} MiB on; raise the limit"
        );
        return reject(StatusCode::SERVICE_UNAVAILABLE, reason);
    }
    let free_bytes = process_bytes.saturating_sub(profile::anonymous_bytes());
    if free_bytes < PROFILE_PEAK_BYTES {
        let free = free_bytes >> 20;
        let needed = PROFILE_PEAK_BYTES >> 20;
        let reason = format!(
            "this member has {free} MiB of its memory left, and a profile may need {needed} MiB; raise the limit, or use perf"
        );
        return reject(StatusCode::SERVICE_UNAVAILABLE, reason);
    }
    let mut stopping = context.member.lifecycle.stopping();
    let stop = async move { drop(stopping.wait_for(Option::is_some).await) };
    let data_dir = &context.member.config.storage.data_dir;
    tracing::info!(?duration, "a client has requested a CPU profile");
    match profile::cpu(duration, data_dir, stop).await {
        Ok(profile) => {
            let mut response = Response::new(Bytes::from(profile));
            let headers = response.headers_mut();
            let binary = HeaderValue::from_static("application/octet-stream");
            headers.insert(header::CONTENT_TYPE, binary);
            let file = HeaderValue::from_static("attachment; filename=\"profile\"");
            headers.insert(header::CONTENT_DISPOSITION, file);
            headers.insert(header::X_CONTENT_TYPE_OPTIONS, NO_SNIFF);
            response
        }
        Err(error) => reject(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
    }
}

/// `go tool pprof` shows the text of an error only with this header.
fn pprof_error(status: StatusCode, text: &str) -> Response<Bytes> {
    let mut response = error(status, text);
    let one = HeaderValue::from_static("1");
    response.headers_mut().insert("x-go-pprof", one);
    response
}
