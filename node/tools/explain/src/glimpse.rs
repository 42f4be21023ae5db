//! Reads values from the text of a member's metrics.

/// What the metrics of a member show to everybody.
#[derive(Clone, Debug)]
pub(crate) struct Glimpse {
    pub(crate) member: u64,
    pub(crate) has_leader: bool,
    pub(crate) is_leader: bool,
    pub(crate) applied: i64,
    pub(crate) database_bytes: i64,
    pub(crate) quota_bytes: i64,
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
        })
    }
}

/// The value of a metric without labels; zero if it is missing.
pub(crate) fn gauge(metrics: &str, name: &str) -> i64 {
    let mut lines = metrics.lines();
    let value = lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    value.and_then(|value| value.parse::<f64>().ok()).unwrap_or(0.0) as i64
}
