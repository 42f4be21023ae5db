//! Reads values from the text of a member's metrics.

use std::collections::BTreeMap;

use health::Finding;
use readable::printable;

/// etcd's gauge that is 1 while the streams to a peer are connected, and the label with the peer.
pub(crate) const ACTIVE_PEERS: [&str; 2] = ["etcd_network_active_peers", "Remote"];
pub(crate) const RECEIVED_BYTES: [&str; 2] = ["etcd_network_peer_received_bytes_total", "From"];

/// What the metrics of a member show to everybody.
#[derive(Clone, Debug)]
pub(crate) struct Glimpse {
    pub(crate) member: u64,
    pub(crate) has_leader: bool,
    pub(crate) is_leader: bool,
    pub(crate) applied: i64,
    pub(crate) database_bytes: i64,
    pub(crate) quota_bytes: i64,
    /// The causes in its verdict, without their texts.
    pub(crate) causes: Vec<Finding>,
}

impl Glimpse {
    /// `None` if the text is not the metrics of a member.
    pub(crate) fn of(metrics: &str) -> Option<Glimpse> {
        let (_, rest) = metrics.split_once("\netcd_server_id{server_id=\"")?;
        Some(Glimpse {
            member: u64::from_str_radix(rest.split_once('"')?.0, 16).ok()?,
            has_leader: gauge(metrics, "etcd_server_has_leader") > 0,
            is_leader: gauge(metrics, "etcd_server_is_leader") > 0,
            applied: gauge(metrics, "etcd_server_proposals_applied_total"),
            database_bytes: gauge(metrics, "etcd_mvcc_db_total_size_in_bytes"),
            quota_bytes: gauge(metrics, "etcd_server_quota_backend_bytes"),
            causes: health_findings(metrics)
                .filter(|(_, value)| *value > 0.0)
                .map(|(cause, _)| Finding::named(&printable(cause)))
                .collect(),
        })
    }
}

/// Causes before their effects, and unknown ones last; the page has them in alphabetical order.
fn health_findings(metrics: &str) -> impl Iterator<Item = (&str, f64)> {
    let mut findings: Vec<_> = series(metrics, "quorate_health_finding", "cause").collect();
    findings.sort_by_cached_key(|(name, _)| {
        health::Cause::ALL.iter().position(|cause| cause.name() == *name).unwrap_or(usize::MAX)
    });
    findings.into_iter()
}

/// The value of a metric without labels; zero if it is missing.
pub(crate) fn gauge(metrics: &str, name: &str) -> i64 {
    let mut lines = metrics.lines();
    let value = lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    value.and_then(|value| value.parse::<f64>().ok()).unwrap_or(0.0) as i64
}

/// The values of a metric, each with its value of one label.
pub(crate) fn series<'a>(
    metrics: &'a str,
    name: &'a str,
    label: &str,
) -> impl Iterator<Item = (&'a str, f64)> {
    let start = format!("{label}=\"");
    metrics.lines().filter_map(move |line| {
        let rest = line.strip_prefix(name)?.strip_prefix('{')?;
        let (text, _) = rest.split_once(&start)?.1.split_once('"')?;
        Some((text, rest.rsplit(' ').next()?.parse().ok()?))
    })
}

/// The values of a metric by the peer that a label names.
pub(crate) fn by_peer(metrics: &str, [name, label]: [&str; 2]) -> BTreeMap<u64, u64> {
    let of_peer =
        |(id, value): (&str, f64)| Some((u64::from_str_radix(id, 16).ok()?, value as u64));
    series(metrics, name, label).filter_map(of_peer).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cause_comes_before_its_effect_in_any_order_of_the_page() {
        let line = |name| format!("quorate_health_finding{{cause=\"{name}\"}} 1\n");
        let page = ["AddedLater", "CutOff", "DiskHangs"].map(line).concat();
        let names: Vec<&str> = health_findings(&page).map(|(name, _)| name).collect();
        assert_eq!(names, ["DiskHangs", "CutOff", "AddedLater"]);
    }
}
