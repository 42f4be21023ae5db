//! The order of the requests.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result};
use migration::{Access, Disk, Listed, Observed};

use super::clients::Clients;
use super::new_member::{self, Prepared};
use super::{access, client_ports, history, peers};
use crate::Review;

/// Client URLs, and as many peer URLs, that are taken from member lists, which are data from the
/// network. A member beyond them is reported as unreachable.
pub const LISTED_URLS_MAX: usize = 100;

/// What to observe.
pub(super) struct Target {
    pub(super) cluster: connect::Target,
    pub(super) new_member: Prepared,
    pub(super) new_client_port: client_ports::Prepared,
    pub(super) data_dir: Option<PathBuf>,
    pub(super) timeout: Duration,
    pub(super) review: Review,
}

/// # Errors
/// The free space of the directory cannot be read.
pub(super) async fn all(target: Target) -> Result<Observed> {
    let timeout = target.timeout;
    let mut observed = Observed {
        now_s: new_member::now_s(),
        new_member: target.new_member.observed,
        new_client_port: target.new_client_port.observed.clone(),
        ..Observed::default()
    };
    if let Some(path) = target.data_dir {
        observed.disk = Some(disk(path, timeout).await?);
    }

    let mut known = BTreeSet::new();
    let given = target.cluster.endpoints.iter().map(|endpoint| {
        if endpoint.contains("://") { endpoint.clone() } else { format!("http://{endpoint}") }
    });
    let given: Vec<String> = given.filter(|url| known.insert(url.clone())).collect();
    (observed.access, observed.rejection) = access::find(&target.cluster, timeout).await;
    if matches!(observed.access, Access::Required | Access::Rejected) {
        return Ok(observed);
    }

    let clients = Clients { cluster: target.cluster, timeout, review: target.review };
    observed.endpoints = each(given, |url| clients.clone().query(url, true)).await;

    let answers = observed.endpoints.iter();
    let answers = answers.filter_map(|endpoint| endpoint.answer.as_ref().ok());
    let listed: Vec<&Listed> = answers.flat_map(|status| &status.members).collect();
    let client_urls = unknown(listed.iter().flat_map(|member| &member.client_urls), known);
    let peer_urls = unknown(listed.iter().flat_map(|member| &member.peer_urls), BTreeSet::new());
    let dialer = target.new_member.dialer;
    // Once more, so that the indexes of all members are of one moment.
    let answered = observed.endpoints.iter().filter(|endpoint| endpoint.answer.is_ok());
    let answered: Vec<String> = answered.map(|endpoint| endpoint.url.clone()).collect();
    let first = answered.first().cloned();
    let given = observed.endpoints.iter().map(|endpoint| &endpoint.url);
    let all_urls = given.chain(&client_urls).cloned().collect();
    let (ports, is_compacted, again, endpoints, peers) = tokio::join!(
        each(all_urls, |url| client_ports::probe(url, target.new_client_port.clone(), timeout)),
        history::is_compacted(first.as_deref(), &clients.cluster, timeout),
        each(answered, |url| clients.clone().query(url, true)),
        each(client_urls, |url| clients.clone().query(url, false)),
        each(peer_urls, |url| peers::probe(url, dialer.clone(), timeout))
    );
    let answered = observed.endpoints.iter_mut();
    for (old, new) in answered.filter(|endpoint| endpoint.answer.is_ok()).zip(again) {
        *old = new;
    }
    observed.endpoints.extend(endpoints);
    observed.peers = peers;
    observed.client_ports = ports;
    // An answer is proof too, if the probe has run out of time.
    for (port, endpoint) in observed.client_ports.iter_mut().zip(&observed.endpoints) {
        port.accepts_plaintext |= endpoint.answer.is_ok() && endpoint.url.starts_with("http://");
    }
    observed.is_compacted = is_compacted;
    Ok(observed)
}

/// The URLs that are not known yet, each once.
fn unknown<'a>(urls: impl Iterator<Item = &'a String>, mut known: BTreeSet<String>) -> Vec<String> {
    let new = urls.filter(|url| known.insert((*url).clone()));
    new.take(LISTED_URLS_MAX).cloned().collect()
}

/// Queries all URLs concurrently, and returns the results in their order.
async fn each<F>(urls: Vec<String>, query: impl Fn(String) -> F) -> Vec<F::Output>
where
    F: Future<Output: Send> + Send + 'static,
{
    let tasks: Vec<_> = urls.into_iter().map(query).map(tokio::spawn).collect();
    let mut results = Vec::new();
    for task in tasks {
        results.push(task.await.expect("a query neither panics nor is aborted"));
    }
    results
}

/// On another thread, because a network file system can hang.
async fn disk(path: PathBuf, timeout: Duration) -> Result<Disk> {
    let shown = path.display().to_string();
    let failed =
        || format!("--data-dir: cannot read the free space of {shown}; name an existing directory");
    let read = tokio::task::spawn_blocking(move || platform::free_bytes(&path));
    let read = tokio::time::timeout(timeout, read).await;
    let free_bytes = read.with_context(failed)??.with_context(failed)?;
    Ok(Disk { path: shown, free_bytes })
}
