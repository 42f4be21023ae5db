//! The limit of unfinished handshakes.
//!
//! A client that opens connections and does not finish their handshakes must neither use unbounded
//! memory nor keep other clients out. When the limit is reached, the address with the most unfinished
//! handshakes loses its oldest one: so a flood from one address displaces only itself, and clients
//! behind the same address finish long before theirs is the oldest.

use std::collections::{BTreeMap, HashMap};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::endpoint::Endpoint;

/// Unfinished handshakes of one port. Each needs up to about 40 KiB and a file descriptor. A client
/// that needs 100 ms is displaced only if its own address opens more than 10,000 connections per second.
pub const HANDSHAKES_MAX: usize = 1024;

static SOCKETS_MAX: AtomicUsize = AtomicUsize::new(HANDSHAKES_MAX);

/// Lowers [`sockets_max`] to an eighth of the limit of open files of this process.
pub fn set_open_files(limit: u64) {
    let share = usize::try_from(limit / 8).unwrap_or(usize::MAX);
    SOCKETS_MAX.store(share.min(HANDSHAKES_MAX), Ordering::Relaxed);
}

/// The limit for the unfinished handshakes of a port, and for the connections of peers.
pub fn sockets_max() -> usize {
    SOCKETS_MAX.load(Ordering::Relaxed)
}

/// Why a handshake was aborted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Aborted {
    /// It took too long.
    Timeout,
    /// There were more than [`sockets_max`].
    Limit,
}

/// Aborted handshakes of this process, by [`Endpoint`] and [`Aborted`].
static ABORTED: [[AtomicU64; 2]; 2] = [const { [const { AtomicU64::new(0) }; 2] }; 2];

pub(crate) fn count_aborted(endpoint: Endpoint, reason: Aborted) {
    ABORTED[endpoint as usize][reason as usize].fetch_add(1, Ordering::Relaxed);
}

/// The number of handshakes that this process has aborted on its client ports or its peer ports.
pub fn aborted_handshakes(endpoint: Endpoint, reason: Aborted) -> u64 {
    ABORTED[endpoint as usize][reason as usize].load(Ordering::Relaxed)
}

#[derive(Debug, Default)]
pub(crate) struct Handshakes {
    open: Mutex<Open>,
}

#[derive(Debug, Default)]
struct Open {
    next: u64,
    count: usize,
    /// The handshakes of each address, the oldest first.
    by_source: HashMap<Source, BTreeMap<u64, Arc<Notify>>>,
}

/// An address, or the network of an IPv6 address, all of which belongs to one host. `None` for unix
/// sockets.
type Source = Option<IpAddr>;

fn source(remote: Option<IpAddr>) -> Source {
    const HOST_BITS: u32 = 64;
    remote.map(|address| match address.to_canonical() {
        IpAddr::V6(address) => {
            let network = address.to_bits() >> HOST_BITS << HOST_BITS;
            Ipv6Addr::from_bits(network).into()
        }
        address => address,
    })
}

/// An unfinished handshake. It is counted until it is dropped.
pub(crate) struct Unfinished<'a> {
    handshakes: &'a Handshakes,
    source: Source,
    number: u64,
    displaced: Arc<Notify>,
}

impl Open {
    fn remove(&mut self, source: Source, number: u64) -> Option<Arc<Notify>> {
        let handshakes = self.by_source.get_mut(&source)?;
        let removed = handshakes.remove(&number)?;
        if handshakes.is_empty() {
            self.by_source.remove(&source);
        }
        self.count -= 1;
        Some(removed)
    }

    /// The oldest handshake of the address that has the most.
    fn most_expendable(&self) -> Option<(Source, u64)> {
        let most = self.by_source.iter().max_by_key(|(_, all)| all.len());
        let (source, handshakes) = most?;
        Some((*source, *handshakes.first_key_value()?.0))
    }
}

impl Handshakes {
    /// Counts a new handshake, and aborts another one if there are too many.
    pub(crate) fn begin(&self, remote: Option<IpAddr>) -> Unfinished<'_> {
        let displaced = Arc::new(Notify::new());
        let source = source(remote);
        let mut open = self.open.lock();
        let number = open.next;
        open.next += 1;
        open.count += 1;
        let handshakes = open.by_source.entry(source).or_default();
        handshakes.insert(number, displaced.clone());
        if open.count > sockets_max()
            && let Some((source, number)) = open.most_expendable()
            && let Some(aborted) = open.remove(source, number)
        {
            aborted.notify_one();
        }
        Unfinished { handshakes: self, source, number, displaced }
    }
}

impl Unfinished<'_> {
    /// Returns when this handshake has to be aborted.
    pub(crate) async fn displaced(&self) {
        self.displaced.notified().await;
    }
}

impl Drop for Unfinished<'_> {
    fn drop(&mut self) {
        let mut open = self.handshakes.open.lock();
        open.remove(self.source, self.number);
    }
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Waker};

    use super::*;

    #[test]
    fn a_flood_displaces_only_handshakes_of_its_own_address() {
        let handshakes = Handshakes::default();
        let from = |text: &str| handshakes.begin(text.parse().ok());
        let is_displaced = |handshake: &Unfinished<'_>| {
            let mut displaced = std::pin::pin!(handshake.displaced());
            let mut context = Context::from_waker(Waker::noop());
            displaced.as_mut().poll(&mut context).is_ready()
        };
        let others = ["10.0.0.1", "::ffff:10.0.0.1", "fd00::1", "a unix socket"].map(from);
        // The addresses of one network.
        let flood: Vec<_> = (0..2 * HANDSHAKES_MAX)
            .map(|number| from(&format!("fd00:0:0:1::{number:x}")))
            .collect();
        assert!(!others.iter().any(is_displaced));
        let left = HANDSHAKES_MAX - others.len();
        let (displaced, kept) = flood.split_at(flood.len() - left);
        assert!(displaced.iter().all(is_displaced));
        assert!(!kept.iter().any(is_displaced));
        drop((others, flood));
        let open = handshakes.open.lock();
        assert_eq!((open.count, open.by_source.len()), (0, 0));
    }
}
