//! Resolves the names of peers with the C library, on threads of their own.
//!
//! A lookup cannot be aborted, and in an outage of the DNS it takes many times the dial timeout. On
//! the runtime's pool, the lookups of abandoned dials would occupy all threads, and snapshots and
//! watchers that catch up would wait behind them. Dials of one name therefore share one lookup.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::watch;

/// Names that are resolved at a time; far more than a cluster has. A dial of a further one fails,
/// and is repeated.
const PEER_LOOKUPS_MAX: usize = 64;

type Found = Result<Vec<SocketAddr>, Arc<io::Error>>;

type Lookup = watch::Receiver<Option<Found>>;

/// The running lookups, by name and port.
static RUNNING: Mutex<BTreeMap<(String, u16), Lookup>> = Mutex::new(BTreeMap::new());

/// Returns the addresses of a host, which is a name or an IP address.
pub(crate) async fn resolve(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    if let Ok(address) = host.parse::<IpAddr>() {
        return Ok(vec![SocketAddr::new(address, port)]);
    }
    let name = (host.to_owned(), port);
    let lookup = move || Ok(name.to_socket_addrs()?.collect());
    result_of(join_or_start(host, port, lookup)?).await
}

fn join_or_start(
    host: &str,
    port: u16,
    lookup: impl FnOnce() -> io::Result<Vec<SocketAddr>> + Send + 'static,
) -> io::Result<watch::Receiver<Option<Found>>> {
    let name = (host.to_owned(), port);
    let mut running = RUNNING.lock();
    if let Some(result) = running.get(&name) {
        return Ok(result.clone());
    }
    if running.len() >= PEER_LOOKUPS_MAX {
        return Err(io::Error::other(format!(
            "the lookups of {PEER_LOOKUPS_MAX} other names have not ended: check the name servers of this host"
        )));
    }
    let (sender, result) = watch::channel(None);
    let ended = name.clone();
    let thread = std::thread::Builder::new().name("resolver".to_owned());
    thread.spawn(move || {
        let found = lookup().map_err(Arc::new);
        RUNNING.lock().remove(&ended);
        sender.send_replace(Some(found));
    })?;
    running.insert(name, result.clone());
    Ok(result)
}

async fn result_of(mut result: watch::Receiver<Option<Found>>) -> io::Result<Vec<SocketAddr>> {
    let found = result.wait_for(Option::is_some).await;
    match found.ok().and_then(|found| found.clone()) {
        Some(Ok(addresses)) => Ok(addresses),
        Some(Err(error)) => Err(io::Error::new(error.kind(), error.to_string())),
        None => Err(io::Error::other("the lookup has ended without a result")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn abandoned_dials_share_one_lookup_and_delay_no_other_name() {
        let address = SocketAddr::from(([127, 0, 0, 1], 1));
        let (respond, response) = std::sync::mpsc::channel();
        let hanging = move || response.recv().map_err(io::Error::other);
        drop(join_or_start("hangs.test", 1, hanging).unwrap());
        let second = || Err(io::Error::other("a second lookup"));
        let mut dials: Vec<_> =
            (0..1000).map(|_| join_or_start("hangs.test", 1, second).unwrap()).collect();

        let other = join_or_start("other.test", 1, move || Ok(vec![address])).unwrap();
        assert_eq!(result_of(other).await.unwrap(), [address]);

        respond.send(vec![address]).unwrap();
        assert_eq!(result_of(dials.pop().unwrap()).await.unwrap(), [address]);
        let later = join_or_start("hangs.test", 1, second).unwrap();
        let error = result_of(later).await.unwrap_err();
        assert_eq!(error.to_string(), "a second lookup");
    }
}
