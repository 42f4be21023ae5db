//! The table of peers and remotes.
//!
//! Its lock is taken before the locks of a [`Peer`].

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::{RwLock, RwLockReadGuard};
use raftpb::MemberId;

use crate::config::Config;
use crate::error::Error;
use crate::peer::Peer;
use crate::traits::Raft;
use crate::url::{self, PeerUrl};

/// The members to which this one can send messages.
pub(crate) struct Peers {
    config: Arc<Config>,
    raft: Arc<dyn Raft>,
    /// They are few, so a linear search is the fastest.
    list: RwLock<Vec<Arc<Peer>>>,
    stopped: AtomicBool,
}

impl Peers {
    pub(crate) fn new(config: Arc<Config>, raft: Arc<dyn Raft>) -> Peers {
        Peers { config, raft, list: RwLock::default(), stopped: AtomicBool::new(false) }
    }

    /// All peers and remotes. None is added or removed until the guard is dropped.
    pub(crate) fn read(&self) -> RwLockReadGuard<'_, Vec<Arc<Peer>>> {
        self.list.read()
    }

    pub(crate) fn find(&self, id: MemberId) -> Option<Arc<Peer>> {
        let peers = self.list.read();
        peers.iter().find(|peer| peer.id == id).cloned()
    }

    /// The other members that have such a peer URL.
    pub(crate) fn members_with_url(&self, matches: impl Fn(&PeerUrl) -> bool) -> Vec<MemberId> {
        let peers = self.list.read();
        let found = peers.iter().filter(|peer| !peer.remote && peer.has_url(&matches));
        found.map(|peer| peer.id).collect()
    }

    /// Adds a member that is not in the membership yet, or replaces its URLs.
    pub(crate) fn add_remote(&self, id: MemberId, urls: &[String]) -> Result<(), Error> {
        if id == self.config.member_id || id.0 == 0 || self.raft.is_removed(id) {
            return Ok(());
        }
        let known = self.find(id);
        if known.as_ref().is_some_and(|peer| !peer.remote) {
            return Ok(());
        }
        let parsed = url::parse_all(urls)?;
        // These URLs come from a header. A caller on the network must not choose a local socket.
        let is_unix = |url: &String| PeerUrl::parse(url).is_ok_and(|url| url.is_unix());
        if parsed.iter().any(PeerUrl::is_unix) && !self.config.peer_urls.iter().any(is_unix) {
            return Ok(());
        }
        if let Some(remote) = known {
            // etcd keeps the first URLs, and cannot reach a remote that has moved.
            if remote.move_to(parsed) {
                tracing::info!(remote_peer_id = %id, remote_peer_urls = ?urls, "updated remote");
            }
            return Ok(());
        }
        let mut peers = self.list.write();
        let known = peers.iter().any(|peer| peer.id == id);
        if known || self.stopped.load(Ordering::Acquire) {
            return Ok(());
        }
        let remotes = peers.iter().filter(|peer| peer.remote).count();
        if remotes >= self.config.limits.remotes_max
            && let Some(oldest) = peers.iter().position(|peer| peer.remote)
        {
            // It has not become a member for a long time.
            peers.remove(oldest).stop();
        }
        peers.push(Arc::new(Peer::new(&self.config, self.raft.clone(), id, parsed, true)));
        tracing::info!(remote_peer_id = %id, remote_peer_urls = ?urls, "added remote");
        Ok(())
    }

    /// Adds a peer, which replaces a remote with its ID. Returns `None` if the peer exists, is this
    /// member, or the transport has stopped.
    pub(crate) fn add_peer(
        &self,
        id: MemberId,
        urls: &[String],
    ) -> Result<Option<Arc<Peer>>, Error> {
        if id == self.config.member_id {
            return Ok(None);
        }
        let parsed = url::parse_all(urls)?;
        let mut peers = self.list.write();
        if self.stopped.load(Ordering::Acquire)
            || peers.iter().any(|peer| peer.id == id && !peer.remote)
        {
            return Ok(None);
        }
        let peer = Arc::new(Peer::new(&self.config, self.raft.clone(), id, parsed, false));
        peers.retain(|known| {
            let stays = known.id != id;
            if !stays {
                known.stop();
            }
            stays
        });
        peers.push(peer.clone());
        Ok(Some(peer))
    }

    /// Stops and removes a peer. A remote with this ID stays.
    pub(crate) fn remove_peer(&self, id: MemberId) {
        self.list.write().retain(|peer| {
            if peer.id == id && !peer.remote {
                peer.stop();
                return false;
            }
            true
        });
    }

    /// Stops and removes all peers and remotes. None can be added afterwards.
    pub(crate) fn stop(&self) {
        self.stopped.store(true, Ordering::Release);
        for peer in self.list.write().drain(..) {
            peer.stop();
        }
    }
}
