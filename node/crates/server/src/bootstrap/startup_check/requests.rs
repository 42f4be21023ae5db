//! Requests the members of the cluster from the peer URLs that this member knows.

use std::collections::BTreeMap;
use std::time::Duration;

use membership::{Member as MemberInfo, json};
use rafthttp::{ClusterId, Limits, PeerClient};
use tokio::task::JoinSet;

use crate::config::Config;

/// How long a start waits for members that need not run yet: the peers of a new cluster, and all
/// members at a restart.
pub(super) const TIME_LIMIT: Duration = Duration::from_secs(1);

/// How long a joining member waits for further responses after the first one.
pub(super) const OTHERS_WITHIN: Duration = Duration::from_secs(1);

/// The response of one peer URL about its cluster.
pub(super) struct ClusterReport {
    /// The name of the member in `--initial-cluster`.
    pub(super) name: String,
    pub(super) url: String,
    pub(super) result: Result<(ClusterId, Vec<MemberInfo>), String>,
}

pub(super) fn peer_client(config: &Config) -> PeerClient {
    let timeouts = config.transport.timeouts(&config.raft);
    PeerClient::new(&timeouts, &Limits::default(), &config.transport.peer_tls)
}

/// Pairs of name and URL.
pub(super) fn urls_of(
    by_name: &BTreeMap<String, Vec<String>>,
    which: impl Fn(&str) -> bool,
) -> Vec<(String, String)> {
    let chosen = by_name.iter().filter(|(name, _)| which(name));
    chosen.flat_map(|(name, urls)| urls.iter().map(|url| (name.clone(), url.clone()))).collect()
}

/// Requests `/members` from all URLs at the same time. Returns the reports in the order of the
/// URLs. After the first successful response the others have [`OTHERS_WITHIN`]; no request takes
/// longer than `time_limit`.
pub(super) async fn request_members(
    peer_client: &PeerClient,
    urls: &[(String, String)],
    time_limit: Duration,
) -> Vec<ClusterReport> {
    let mut requests = JoinSet::new();
    for (at, (_, url)) in urls.iter().enumerate() {
        let peer_client = peer_client.within(time_limit);
        let url = url.clone();
        requests.spawn(async move {
            let result = match peer_client.members(&url).await {
                Err(error) => Err(error.to_string()),
                Ok((body, cluster)) => match json::decode_member_list(&body) {
                    Err(error) => Err(format!(
                        "{url} returned an invalid list of members: {error}; check that it is a peer URL"
                    )),
                    Ok(members) if members.is_empty() => {
                        Err(format!("{url} has no members yet: it is starting"))
                    }
                    Ok(members) => Ok((cluster, members)),
                },
            };
            (at, result)
        });
    }
    let mut results = BTreeMap::new();
    let mut deadline = tokio::time::Instant::now() + time_limit + OTHERS_WITHIN;
    while let Ok(Some(response)) = tokio::time::timeout_at(deadline, requests.join_next()).await {
        let Ok((at, result)) = response else { continue };
        if result.is_ok() {
            deadline = deadline.min(tokio::time::Instant::now() + OTHERS_WITHIN);
        }
        results.insert(at, result);
    }
    let late = || Err("no response in time".to_owned());
    let reports = urls.iter().enumerate().map(|(at, (name, url))| ClusterReport {
        name: name.clone(),
        url: url.clone(),
        result: results.remove(&at).unwrap_or_else(late),
    });
    reports.collect()
}
