//! The meaning of a peer's HTTP status for raft's streams and POSTs.
//!
//! A proxy, a service mesh or another program may respond at a peer's URL with any status. So a status
//! counts only together with this cluster's ID, which etcd and Quorate send in every response on these
//! paths. One that stops this member also needs its text.

use http::{HeaderMap, StatusCode};

use crate::config::{ClusterId, Config};
use crate::error::Error;
use crate::version::{CLUSTER_ID_MISMATCH, INCOMPATIBLE_VERSION, header};

/// In etcd's 410 to the stream of a removed member, and in its 403 to a message of one.
pub(crate) const REMOVED_MEMBER: &str = "removed member";

/// The text of Quorate's 409 to the newer of two processes that run as one member.
pub(crate) const OLDER_PROCESS: &str = "an older process is still connected";

/// Whether a response comes from a member of this cluster.
pub(crate) fn is_from_cluster(headers: &HeaderMap, cluster: ClusterId) -> bool {
    cluster_id_in(headers).and_then(ClusterId::from_hex) == Some(cluster)
}

/// Checks the response to a message or a snapshot. Only a member's 204 is a success.
pub(crate) fn check_post(
    config: &Config,
    url: String,
    status: StatusCode,
    headers: &HeaderMap,
    body: &[u8],
) -> Result<(), Error> {
    if status == StatusCode::NO_CONTENT && is_from_cluster(headers, config.cluster_id) {
        return Ok(());
    }
    let text = String::from_utf8_lossy(body);
    let text = text.trim_end_matches('\n').to_owned();
    Err(refusal(config, url, status, headers, text))
}

/// Converts a response that is not a member's success to an error.
pub(crate) fn refusal(
    config: &Config,
    url: String,
    status: StatusCode,
    headers: &HeaderMap,
    text: String,
) -> Error {
    let is_member = is_from_cluster(headers, config.cluster_id);
    match status {
        StatusCode::PRECONDITION_FAILED if text == INCOMPATIBLE_VERSION => {
            let ours = config.server_version.to_string();
            Error::IncompatibleVersion { url, ours }
        }
        StatusCode::PRECONDITION_FAILED if text == CLUSTER_ID_MISMATCH => {
            Error::ClusterIdMismatch {
                url,
                theirs: cluster_id_in(headers).unwrap_or("unknown").to_owned(),
                ours: config.cluster_id.to_string(),
            }
        }
        // etcd also responds with 403 to a message for another member, after a mistyped URL.
        StatusCode::GONE | StatusCode::FORBIDDEN if is_member && text.contains(REMOVED_MEMBER) => {
            Error::Removed { url, reason: text }
        }
        StatusCode::CONFLICT if is_member && text.contains(OLDER_PROCESS) => {
            Error::Duplicate { url, reason: text }
        }
        StatusCode::NOT_FOUND if is_member => Error::Unknown { url },
        _ if is_member => Error::Status { url, status: status.as_u16(), body: text },
        _ => Error::Foreign { url, status: status.as_u16(), body: text },
    }
}

fn cluster_id_in(headers: &HeaderMap) -> Option<&str> {
    headers.get(header::CLUSTER_ID)?.to_str().ok()
}

#[cfg(test)]
mod tests {
    use raftpb::MemberId;

    use super::*;

    fn check(status: u16, cluster: Option<&'static str>, text: &str) -> Result<(), Error> {
        let config = Config::new(MemberId(1), ClusterId(0xc1), Vec::new());
        let mut headers = HeaderMap::new();
        if let Some(cluster) = cluster {
            headers.insert(header::CLUSTER_ID, http::HeaderValue::from_static(cluster));
        }
        let status = StatusCode::from_u16(status).expect("a status");
        check_post(&config, "url".to_owned(), status, &headers, text.as_bytes())
    }

    #[test]
    fn no_status_counts_without_the_id_of_this_cluster() {
        for status in 200..600 {
            for cluster in [None, Some("c2"), Some("")] {
                for text in ["", REMOVED_MEMBER, OLDER_PROCESS] {
                    let checked = check(status, cluster, text);
                    assert!(matches!(checked, Err(Error::Foreign { .. })), "{checked:?}");
                }
            }
        }
    }

    #[test]
    fn a_member_stops_this_one_only_with_the_text_for_it() {
        let of_member = |status, text| check(status, Some("c1"), text);
        assert!(of_member(204, "").is_ok());
        for (status, text) in [
            (410, "removed member\n"),
            (403, r#"{"message":"cannot process message from removed member"}"#),
        ] {
            assert!(matches!(of_member(status, text), Err(Error::Removed { .. })));
        }
        let duplicate = of_member(409, OLDER_PROCESS);
        assert!(matches!(duplicate, Err(Error::Duplicate { .. })));
        for (status, text) in [
            (403, "cannot process message to mismatch member"),
            (403, "Forbidden"),
            (409, "Conflict"),
            (410, "Gone"),
        ] {
            assert!(matches!(of_member(status, text), Err(Error::Status { .. })));
        }
    }
}
