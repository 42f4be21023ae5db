//! Whether an address has one of the DNS names of a certificate (etcd `isHostInDNS`).

use std::net::{IpAddr, ToSocketAddrs as _};

use tokio::sync::Semaphore;

/// Names that are resolved at a time. Each blocks a thread until the resolver of the C library gives
/// up, also after the handshake was aborted, and the runtime of the peers needs its few threads for
/// snapshots. Beyond this limit, handshakes wait until they are aborted.
const RESOLVED_MAX: usize = 2;

static RESOLVED: Semaphore = Semaphore::const_new(RESOLVED_MAX);

/// Compares the names of the address with the names, and the addresses of the names with the address.
pub(crate) async fn is_named(address: IpAddr, names: &[String]) -> bool {
    // Both at once, because one of them may have to wait for a name server that does not respond.
    let reverse = async {
        let found = dns::lookup_names(address).await;
        found.is_ok_and(|found| found.iter().any(|found| matches(found, names)))
    };
    let forward = async {
        for name in names.iter().filter(|name| !name.starts_with("*.")) {
            let name = name.clone();
            if resolve(&RESOLVED, move || addresses(&name)).await.contains(&address) {
                return true;
            }
        }
        false
    };
    tokio::select! {
        true = reverse => true,
        true = forward => true,
        else => false,
    }
}

/// Whether a name of an address is one of the names in a certificate, which may have wildcards.
fn matches(found: &str, names: &[String]) -> bool {
    names.iter().any(|name| match name.strip_prefix('*') {
        Some(domain) if domain.starts_with('.') => found.ends_with(domain),
        _ => name == found,
    })
}

fn addresses(name: &str) -> Vec<IpAddr> {
    let found = (name, 0).to_socket_addrs().into_iter().flatten();
    found.map(|address| address.ip().to_canonical()).collect()
}

/// Runs a lookup that blocks. Its permit is returned when the lookup has ended, not when this future
/// is dropped.
async fn resolve(
    limit: &'static Semaphore,
    lookup: impl FnOnce() -> Vec<IpAddr> + Send + 'static,
) -> Vec<IpAddr> {
    let Ok(permit) = limit.acquire().await else {
        return Vec::new();
    };
    let resolved = tokio::task::spawn_blocking(move || {
        let addresses = lookup();
        drop(permit);
        addresses
    });
    resolved.await.unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn every_name_of_an_address_is_compared() {
        let names = ["*.a.test", "b.test"].map(str::to_owned);
        for (found, expected) in [
            ("x.a.test", true),
            ("b.test", true),
            ("a.test", false),
            ("x.b.test", false),
            ("xa.test", false),
        ] {
            assert_eq!(matches(found, &names), expected, "{found}");
        }
    }

    /// As in an outage of the DNS: the handshakes are aborted, and their lookups continue.
    #[tokio::test]
    async fn lookups_of_aborted_handshakes_are_limited() {
        static LIMIT: Semaphore = Semaphore::const_new(RESOLVED_MAX);
        let (started, starts) = mpsc::channel();
        let mut ends = Vec::new();
        for _ in 0..RESOLVED_MAX {
            let (end, ended) = mpsc::channel::<()>();
            let started = started.clone();
            let mut handshake = Box::pin(resolve(&LIMIT, move || {
                started.send(()).expect("the test waits");
                let _ = ended.recv();
                Vec::new()
            }));
            tokio::select! {
                biased;
                _ = &mut handshake => panic!("the lookup has not ended"),
                () = std::future::ready(()) => {}
            }
            drop(handshake);
            ends.push(end);
        }
        for _ in 0..RESOLVED_MAX {
            starts.recv().expect("the lookups run");
        }
        assert_eq!(LIMIT.available_permits(), 0);
        let address = IpAddr::from([127, 0, 0, 1]);
        let mut next = Box::pin(resolve(&LIMIT, move || vec![address]));
        tokio::select! {
            biased;
            _ = &mut next => panic!("more lookups than the limit"),
            () = std::future::ready(()) => {}
        }
        ends.pop();
        assert_eq!(next.await, [address]);
    }
}
