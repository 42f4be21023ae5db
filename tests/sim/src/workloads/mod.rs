//! The workloads: what clients send, depending on the replies that they have received.
//!
//! A workload has one call at a time, and its [`Client`] logs in for it. A [`Watcher`] has one watch
//! stream. None of them depends on how a member is implemented, or on where a call is sent.

mod compactions;
mod keys;
mod leases;
mod locks;
mod requests;
mod space;
mod users;
mod watches;

use std::cell::Cell;

use api::Error;
use platform::{Rng, SeededRng};
use raftpb::MemberId;

pub(crate) use self::requests::{delete, put, range, read_between_puts};
pub(crate) use self::watches::Watcher;
use crate::CLIENTS_TO_US;
use crate::calls::{Call, Login, ROOT, Reply, Request, Response};
use crate::properties::{Observation, Properties};
use crate::report::Counters;
use crate::settings::Settings;
use crate::violation::Checked;

/// The user of the clients that do not administer the cluster, and its role.
const APPLICATION: &str = "application";

/// The parts of the simulation that a workload uses.
pub(crate) struct Context<'a> {
    pub now_us: u64,
    pub settings: &'a Settings,
    pub rng: &'a mut SeededRng,
    pub properties: &'a mut Properties,
    pub counters: &'a mut Counters,
    /// The highest revision that a client has received.
    pub revision: &'a Cell<i64>,
}

/// The behaviour of one client.
trait Workload {
    /// The next request; `None` if the workload has ended.
    fn next(&mut self, context: &mut Context<'_>) -> Option<Request>;

    /// Takes the reply to that request, and returns the pause before the next one.
    fn on_reply(&mut self, reply: &Reply, context: &mut Context<'_>) -> Checked<u64>;

    /// The member that must receive the last request, if not any voter may.
    fn member(&self) -> Option<MemberId> {
        None
    }
}

/// A workload with its user. Like etcd's client, it logs in whenever its token is rejected.
pub(crate) struct Client {
    workload: Box<dyn Workload>,
    user: &'static str,
    login: Option<Login>,
    must_log_in: bool,
}

/// A client for a burst of calls, which has root's login already.
pub(crate) fn burst_client(login: Option<Login>, only_puts: bool) -> Client {
    Client { login, ..Client::new(ROOT, keys::Keys::for_burst(only_puts)) }
}

/// A client that writes this many large values and deletes them, which has root's login already.
pub(crate) fn filling_client(login: Option<Login>, values: usize) -> Client {
    Client { login, ..Client::new(ROOT, space::Space::filling(values)) }
}

/// The clients of a run.
pub(crate) fn clients(settings: &Settings) -> Vec<Client> {
    let mut clients = vec![
        Client::new(ROOT, space::Space::default()),
        Client::new(ROOT, compactions::Compactions::default()),
    ];
    if settings.has_users {
        clients.push(Client::new(ROOT, users::Users::new()));
    }
    for _ in 0..4 {
        clients.push(Client::new(APPLICATION, keys::Keys::default()));
    }
    for _ in 0..2 {
        clients.push(Client::new(APPLICATION, leases::Leases::default()));
        clients.push(Client::new(APPLICATION, locks::Contender::default()));
    }
    clients
}

impl Client {
    /// The next call; `None` if the client has ended.
    pub(crate) fn next(&mut self, context: &mut Context<'_>) -> Option<Call> {
        if context.now_us > CLIENTS_TO_US {
            return None;
        }
        if self.must_log_in {
            return Some(Call { request: Request::Authenticate(self.user.into()), login: None });
        }
        Some(Call { request: self.workload.next(context)?, login: self.login.clone() })
    }

    /// The member that must receive that call, if not any voter may.
    pub(crate) fn member(&self) -> Option<MemberId> {
        self.workload.member().filter(|_| !self.must_log_in)
    }

    /// Takes the reply to that call, and returns the pause before the next one.
    pub(crate) fn on_reply(&mut self, reply: &Reply, context: &mut Context<'_>) -> Checked<u64> {
        if self.must_log_in {
            self.login = match reply {
                Ok(Response::Token(token)) => {
                    Some(Login { user: self.user.into(), token: token.clone() })
                }
                Err(Error::AuthNotEnabled) => None,
                _ => return Ok(context.think_us()),
            };
            self.must_log_in = false;
            return Ok(0);
        }
        match reply {
            Err(Error::InvalidAuthToken) => {
                context.counters.reach("token rejected");
                self.must_log_in = true;
            }
            Err(Error::UserEmpty) => self.must_log_in = true,
            Err(Error::PermissionDenied) => context.counters.reach("permission denied"),
            Err(Error::AuthOldRevision) => context.counters.reach("old auth revision"),
            Err(Error::NoSpace) => context.counters.reach("no space"),
            _ => {}
        }
        self.workload.on_reply(reply, context)
    }

    fn new(user: &'static str, workload: impl Workload + 'static) -> Client {
        Client { workload: Box::new(workload), user, login: None, must_log_in: false }
    }
}

impl Context<'_> {
    fn observe(&mut self, observation: Observation) {
        self.properties.observe(self.now_us, observation);
    }

    fn think_us(&mut self) -> u64 {
        self.rng.below(self.settings.think_us)
    }

    /// A revision up to `distance` before the highest that a client has received.
    fn recent_revision(&mut self, distance: u64) -> i64 {
        (self.revision.get() - self.rng.below(distance + 1) as i64).max(1)
    }
}
