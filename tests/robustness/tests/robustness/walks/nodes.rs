//! The nodes of a walk: each has a name, a data directory and addresses, and may run a member.

use std::path::Path;
use std::sync::Arc;

use testkit::proxy::Proxy;
use testkit::{Kind, Member, ports};

use super::links::Links;

/// Allows several learners, so that not every second change fails with too many of them.
pub(super) const LEARNERS_MAX: usize = 2;

pub(super) struct Node {
    pub member: Member,
    /// The member ID, once the cluster has assigned one.
    pub id: Option<u64>,
    /// Was a member and was removed.
    pub removed: bool,
    /// Has served clients since its last start.
    pub ready: bool,
    /// Bytes of the log that have been read.
    pub log_read: u64,
    number: usize,
    host: String,
    /// `--listen-peer-urls`, without the scheme.
    listen: String,
    /// The advertised peer URLs with their proxies, the newest last.
    proxies: Vec<(String, Proxy)>,
}

impl Node {
    pub(super) fn new(number: usize, host: &str, dir: &Path, links: &Arc<Links>) -> Node {
        let name = format!("m{number}");
        let client_url = format!("http://{host}:{}", ports::free_at(host));
        let member = Member::new(Kind::Quorate, &name, client_url, String::new(), dir);
        let mut node = Node {
            member,
            id: None,
            removed: false,
            ready: false,
            log_read: 0,
            number,
            host: host.to_owned(),
            listen: format!("{host}:{}", ports::free_at(host)),
            proxies: Vec::new(),
        };
        node.member.peer_url = node.add_proxy(links);
        node
    }

    /// Adds a peer URL.
    pub(super) fn add_proxy(&mut self, links: &Arc<Links>) -> String {
        let at = format!("{}:{}", self.host, ports::free_at(&self.host));
        let proxy = links.proxy(self.number, &at, &self.listen);
        let url = format!("http://{at}");
        self.proxies.push((url.clone(), proxy));
        url
    }

    pub(super) fn is_reached_at(&self, url: &str) -> bool {
        self.proxies.iter().any(|(other, _)| other == url)
    }

    /// Starts the member. `initial` is the flag `--initial-cluster`, `state` is `new` or `existing`.
    pub(super) fn spawn(&mut self, initial: &str, state: &str, flags: &[String], links: &Links) {
        let member = &mut self.member;
        member.configure([
            initial.to_owned(),
            format!("--initial-cluster-state={state}"),
            "--initial-cluster-token=walk".to_owned(),
            format!("--max-learners={LEARNERS_MAX}"),
            // Small, so that a member that missed some steps needs a snapshot.
            "--snapshot-count=300".to_owned(),
            "--snapshot-catchup-entries=100".to_owned(),
        ]);
        member.set_flag("listen-peer-urls", &format!("http://{}", self.listen));
        member.flags.extend_from_slice(flags);
        member.spawn();
        self.ready = false;
        links.set_process(member.pid().expect("the process was started"), self.number);
    }

    /// Updates `ready`.
    pub(super) fn update_ready(&mut self) {
        if self.member.is_running() && !self.ready {
            self.ready = self.member.is_ready();
        }
    }

    /// The complete log lines since the last call.
    pub(super) fn new_lines(&mut self) -> Vec<String> {
        let Ok(bytes) = std::fs::read(self.member.log_path()) else {
            return Vec::new();
        };
        let new = &bytes[self.log_read as usize..];
        let Some(end) = new.iter().rposition(|&byte| byte == b'\n') else {
            return Vec::new();
        };
        self.log_read += end as u64 + 1;
        let text = String::from_utf8_lossy(&new[..end]);
        text.lines().map(str::to_owned).collect()
    }
}
