//! The network between members: a proxy in front of each peer port, which can cut a member off.

use std::sync::{Arc, Mutex};

use testkit::proxy::{Chunk, Direction, Proxy, Route, Verdict};
use testkit::{Member, ports};

/// A member that is cut off.
struct Cut {
    peer_url: String,
    /// The header with which it identifies itself to its peers, in lower case.
    header: String,
}

/// The member that is cut off now.
type CurrentCut = Arc<Mutex<Option<Cut>>>;

pub(crate) struct Network {
    cut: CurrentCut,
    proxies: Vec<Proxy>,
}

impl Network {
    pub(crate) fn new() -> Network {
        Network { cut: Arc::default(), proxies: Vec::new() }
    }

    /// Moves the peer port of a member that has not started, and listens at its peer URL.
    pub(crate) fn attach(&mut self, member: &mut Member) {
        let behind = format!("127.0.0.1:{}", ports::free());
        member.set_flag("listen-peer-urls", &format!("http://{behind}"));
        let peer_url = member.peer_url.clone();
        let cut = Arc::clone(&self.cut);
        let route = move |_| Some(route(&behind, peer_url.clone(), Arc::clone(&cut)));
        self.proxies.push(Proxy::start(member.peer_url.trim_start_matches("http://"), route));
    }

    /// Ends all raft traffic from and to a member. Its other requests still arrive, so it can join.
    pub(crate) fn cut_off(&self, member: &Member, id: u64) {
        *self.cut.lock().expect("not poisoned") = Some(Cut {
            peer_url: member.peer_url.clone(),
            header: format!("x-server-from: {id:x}\r\n"),
        });
    }

    pub(crate) fn heal(&self) {
        *self.cut.lock().expect("not poisoned") = None;
    }
}

/// The route of one connection to the member with `peer_url`.
fn route(behind: &str, peer_url: String, cut: CurrentCut) -> Route {
    let mut head = String::new();
    Route::filtered(behind, move |chunk: &mut Chunk<'_>| {
        let is_request = chunk.direction == Direction::ToServer && !chunk.bytes.is_empty();
        // A connection can be used for several requests.
        if is_request && !head.contains("x-server-from") {
            head = String::from_utf8_lossy(chunk.bytes).to_lowercase();
        }
        let applies = |cut: &Cut| cut.peer_url == peer_url || head.contains(&cut.header);
        let is_cut = cut.lock().expect("not poisoned").as_ref().is_some_and(applies);
        if is_cut { Verdict::Close } else { Verdict::Forward }
    })
}
