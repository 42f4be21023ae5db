//! The calls of a client's process, which has one connection to each member.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use api::Error;
use api::etcdserverpb::request_op::Request as Op;
use prost::Message;
use simkernel::MachineId;

use super::connection::Connection;
use super::methods;
use crate::calls::{Call, Login, ROOT, Reply, Request, Response};
use crate::promptness::{self, Stopwatch};
use crate::properties::Observation;
use crate::world::World;
use crate::{Breakage, SECOND_US, patience};

/// The timeout of a call. Most are shorter than that of a member, so that clients give up calls that
/// are still running.
const TIMEOUTS_US: [u64; 4] = [SECOND_US, 3 * SECOND_US, 3 * SECOND_US, 10 * SECOND_US];

const WINDOW_BYTES: u32 = 64 << 10;

/// Clones share the connections.
#[derive(Clone)]
pub(crate) struct Channel {
    pub world: Rc<World>,
    /// Whether it is etcd's Go client, which repeats a rejected call.
    pub is_go: bool,
    connections: Rc<RefCell<BTreeMap<MachineId, Rc<Connection>>>>,
}

/// Where a call goes, and with which token.
#[derive(Clone, Copy)]
pub(crate) struct Target<'a> {
    pub channel: &'a Channel,
    pub machine: MachineId,
    pub token: Option<&'a str>,
}

impl Channel {
    pub(crate) fn new(world: &Rc<World>) -> Channel {
        Channel::of_kind(world, world.one_in(2))
    }

    pub(crate) fn of_kind(world: &Rc<World>, is_go: bool) -> Channel {
        Channel { world: world.clone(), is_go, connections: Rc::default() }
    }

    /// Makes a call, whose reply the properties check.
    pub(crate) async fn call(&self, machine: MachineId, call: Call) -> Reply {
        let world = &self.world;
        let number = world.properties.borrow_mut().new_number();
        world.line(format_args!("call {number} to n{machine}: {}", call.request));
        world.observe(Observation::Call(number, call.clone()));
        let Call { request, login } = self.tampered(call);
        let token = login.as_ref().map(|login| login.token.as_str());
        let stopwatch = Stopwatch::start(world, machine);
        let began_us = world.now_us();
        let mut reply = methods::send(Target { channel: self, machine, token }, &request).await;
        if matches!(reply, Err(Error::Withdrawn | Error::NotExecuted)) {
            patience::check(world, machine, self.is_go, &request, world.now_us() - began_us);
        }
        // A member with a damaged log may fail in any way.
        if reply.is_err() && world.cluster.borrow().nodes[&machine].is_lost {
            reply = Err(Error::Stopped);
        }
        let was_damaged = world.cluster.borrow().nodes[&machine].damage.has_occurred;
        if reply == Err(Error::Damaged) && !was_damaged {
            world.violate("repairs", format!("n{machine} returns damage that no fault has caused"));
        }
        match &reply {
            Ok(response) => world.line(format_args!("call {number} gets {response}")),
            Err(error) => world.line(format_args!("call {number} gets {error:?}")),
        }
        match (stopwatch, &request, &reply) {
            (Some(stopwatch), Request::Kv(_), Ok(_)) => stopwatch.check(world, machine, &request),
            (Some(stopwatch), _, Err(Error::Withdrawn | Error::NotExecuted)) => {
                stopwatch.check_rejection(world, machine);
            }
            _ => {}
        }
        self.count(machine, &request, &reply);
        world.observe(Observation::Reply(number, reply.clone()));
        reply
    }

    /// Makes a checked call as root, who logs in if that is needed.
    pub(crate) async fn call_as_root(&self, machine: MachineId, request: Request) -> Reply {
        let call = async |login| self.call(machine, Call { request: request.clone(), login }).await;
        self.as_root(machine, call).await
    }

    /// The same for a call of which the model knows nothing.
    pub(crate) async fn administer<T: Message + Default>(
        &self,
        machine: MachineId,
        method: &str,
        request: &impl Message,
    ) -> Result<T, Error> {
        let call = async |login: Option<Login>| {
            let token = login.as_ref().map(|login| login.token.as_str());
            Target { channel: self, machine, token }.unary(method, request).await
        };
        self.as_root(machine, call).await
    }

    /// Gets a new token for root, if authentication is enabled.
    pub(crate) async fn log_in(&self, machine: MachineId) -> Result<(), Error> {
        let call = Call { request: Request::Authenticate(ROOT.into()), login: None };
        self.world.root.replace(match self.call(machine, call).await {
            Ok(Response::Token(token)) => Some(Login { user: ROOT.into(), token }),
            Ok(_) | Err(Error::AuthNotEnabled) => None,
            Err(error) => return Err(error),
        });
        Ok(())
    }

    async fn as_root<T>(
        &self,
        machine: MachineId,
        call: impl AsyncFn(Option<Login>) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let login = || self.world.root.borrow().clone();
        match call(login()).await {
            Err(Error::InvalidAuthToken | Error::UserEmpty | Error::AuthOldRevision) => {
                self.log_in(machine).await?;
                call(login()).await
            }
            result => result,
        }
    }

    fn count(&self, machine: MachineId, request: &Request, reply: &Reply) {
        let world = &self.world;
        let mut cluster = world.cluster.borrow_mut();
        if let Ok(Response::Kv(revision, _)) = reply {
            world.revision.set(world.revision.get().max(*revision));
        }
        world.counters.borrow_mut().completed += u64::from(reply.is_ok());
        let node = cluster.node(machine);
        let [read_us, written_us] = &mut node.served_us;
        match (request, reply) {
            (Request::Kv(Op::RequestRange(range)), Ok(_)) if !range.serializable => {
                *read_us = world.now_us();
            }
            (Request::Kv(Op::RequestPut(_) | Op::RequestDeleteRange(_)), Ok(_)) => {
                *written_us = world.now_us();
            }
            _ => {}
        }
    }

    fn tampered(&self, mut call: Call) -> Call {
        match (self.world.options.breakage, &mut call.request) {
            (Breakage::StaleRead, Request::Kv(Op::RequestRange(range))) => {
                range.serializable = true
            }
            (Breakage::ReadWithoutPermission, Request::Kv(Op::RequestRange(_))) => {
                call.login = self.world.root.borrow().clone().or(call.login);
            }
            _ => {}
        }
        call
    }

    async fn connection(&self, machine: MachineId) -> Result<Rc<Connection>, Error> {
        // A connection from before the calm may still wait to send a lost packet again.
        let calm_us = promptness::calm_since_us(&self.world).unwrap_or(0);
        self.connections.borrow_mut().retain(|_, connection| connection.opened_us >= calm_us);
        if let Some(connection) = self.connections.borrow().get(&machine) {
            return Ok(connection.clone());
        }
        let (connection, _) =
            Connection::open(&self.world, machine, WINDOW_BYTES, self.is_go).await?;
        // Another call may have been faster.
        Ok(self.connections.borrow_mut().entry(machine).or_insert(Rc::new(connection)).clone())
    }
}

impl Target<'_> {
    /// Sends one message, and returns the only response. It gives up a connection that seems broken.
    pub(crate) async fn unary<T: Message + Default>(
        self,
        method: &str,
        request: &impl Message,
    ) -> Result<T, Error> {
        let world = &self.channel.world;
        let timeout_us = world.pick(&TIMEOUTS_US);
        let sent_timeout_us = world.one_in(2).then_some(timeout_us);
        let call = async {
            let connection = self.channel.connection(self.machine).await?;
            let (mut requests, mut responses) =
                connection.call(method, self.token, sent_timeout_us).await?;
            requests.send(request, true);
            let response = responses.next().await?;
            match (response, responses.next::<T>().await?) {
                (Some(response), None) => Ok(response),
                _ => Err(Error::Other("the call has not exactly one response".into())),
            }
        };
        let result = world.within(timeout_us, call).await.unwrap_or(Err(Error::Timeout));
        if matches!(result, Err(Error::Stopped | Error::Timeout)) {
            self.channel.connections.borrow_mut().remove(&self.machine);
        }
        result
    }
}
