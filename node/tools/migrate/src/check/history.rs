//! Finds out whether the history of the keys was compacted, which a member's settings may not show.

use std::time::Duration;

use api::etcdserverpb as pb;
use connect::{Target, within};

/// Reads one key at the first revision. An endpoint that does not answer counts as not compacted,
/// since it has its own finding.
pub(super) async fn is_compacted(url: Option<&str>, target: &Target, timeout: Duration) -> bool {
    let Some(url) = url else {
        return false;
    };
    let request = pb::RangeRequest {
        key: b"\0".to_vec().into(),
        revision: 1,
        serializable: true,
        count_only: true,
        ..pb::RangeRequest::default()
    };
    let read = async {
        let link = target.open(&target.security.endpoint(url)).await?;
        link.without_login()?.unary::<pb::RangeResponse>("/etcdserverpb.KV/Range", &request).await
    };
    let read = within(timeout, read).await;
    read.is_err_and(|error| error.to_string().contains("has been compacted"))
}
