//! The connections of the clients: to which member a call or a watch stream goes, and when it times
//! out or breaks.

use api::Error;
use api::etcdserverpb::request_op::Request as Op;
use platform::Rng;
use raftpb::MemberId;

use super::{Event, HEALING_US, World};
use crate::calls::{Reply, Request};
use crate::member::{Running, Waiter};
use crate::properties::{Checked, Operation};
use crate::settings::pick;
use crate::workloads::{Client, Context, Watcher};
use crate::{FAULTS_TO_US, MILLISECOND_US, SECOND_US};

/// The timeout of a client. It is shorter than etcd's request timeout, so that more requests
/// overlap with faults.
const CLIENT_TIMEOUT_US: u64 = 3 * SECOND_US;

/// Time until a client tries another member.
const RETRY_US: u64 = 20 * MILLISECOND_US;

/// Longest time between two reads of a watch stream, and the same for a client that stalls.
const READ_PAUSE_US: u64 = 100 * MILLISECOND_US;
const STALL_US: u64 = 5 * SECOND_US;

/// The same after the faults. With a small buffer, a client otherwise reads slower than events occur.
const FAST_READ_PAUSE_US: u64 = 10 * MILLISECOND_US;

/// A client with one call at a time.
pub(super) struct Caller {
    client: Client,
    /// Number of its calls so far.
    calls: u64,
    pending: Option<Operation>,
}

/// A client with a watch stream.
#[derive(Default)]
pub(super) struct Listener {
    watcher: Watcher,
    /// The member with the stream, and the number of its start.
    stream: Option<(MemberId, u64)>,
}

impl Caller {
    pub(super) fn new(client: Client) -> Caller {
        Caller { client, calls: 0, pending: None }
    }
}

impl World {
    /// A client makes its next call.
    pub(super) fn call(&mut self, client: usize) -> Checked {
        let Some(voter) = self.any_voter() else {
            self.after(RETRY_US, Event::Client(client));
            return Ok(());
        };
        let (callers, _, mut context) = self.clients();
        let caller = &mut callers[client];
        let Some(call) = caller.client.next(&mut context) else {
            return Ok(());
        };
        caller.calls += 1;
        caller.pending = Some(context.properties.call(call.clone(), context.now_us));
        let waiter = Waiter { client, operation: caller.calls };
        let id = caller.client.member().unwrap_or(voter);
        self.line(format_args!("client {client} sends n{id} {}", call.request));
        if self.machine(id).running.is_none() {
            return self.reply(waiter, &Err(Error::Stopped));
        }
        self.after(CLIENT_TIMEOUT_US, Event::ClientTimeout(waiter));
        self.with(id, |member, context| {
            member.call(call, waiter, context);
            Ok(())
        })
    }

    /// A call ends, unless it has ended before.
    pub(super) fn reply(&mut self, waiter: Waiter, reply: &Reply) -> Checked {
        let client = waiter.client;
        let caller = &mut self.callers[client];
        let is_current = caller.calls == waiter.operation;
        let Some(operation) = caller.pending.take_if(|_| is_current) else {
            return Ok(());
        };
        match reply {
            Ok(response) => self.line(format_args!("client {client} gets {response}")),
            Err(error) => self.line(format_args!("client {client} gets {error:?}")),
        }
        self.properties.check_reply(&operation, reply, self.now_us)?;
        match reply {
            Ok(_) => self.counters.completed += 1,
            Err(Error::Timeout) => self.counters.unknown += 1,
            Err(_) => self.counters.failed += 1,
        }
        // A small quota can fill up again after the faults, and NOSPACE is then the correct reply.
        let is_served = matches!(reply, Ok(_) | Err(Error::NoSpace));
        if is_served && self.now_us > FAULTS_TO_US + HEALING_US {
            let is_put = matches!(operation.call.request, Request::Kv(Op::RequestPut(_)));
            self.counters.completed_after_faults += 1;
            self.counters.puts_after_faults += u64::from(is_put);
        }
        let (callers, _, mut context) = self.clients();
        let pause_us = callers[client].client.on_reply(reply, &mut context)?;
        self.after(pause_us, Event::Client(client));
        Ok(())
    }

    /// A client reads its watch stream and writes to it, or opens another one.
    pub(super) fn listen(&mut self, client: usize) -> Checked {
        let has_faults = self.now_us < FAULTS_TO_US;
        let pause_us_max = if !has_faults {
            FAST_READ_PAUSE_US
        } else if self.rng.one_in(100) {
            STALL_US
        } else {
            READ_PAUSE_US
        };
        let pause_us = self.rng.below(pause_us_max);
        self.after(pause_us, Event::Listener(client));
        let Some((id, boot)) = self.listeners[client].stream else {
            return self.open_stream(client);
        };
        let breaks = if has_faults { self.rng.one_in(150) } else { self.is_removed(id) };
        if breaks || self.machine(id).boot != boot {
            return self.close_stream(client, id);
        }
        if self.paused_for(id).is_some() {
            return Ok(());
        }
        let mut responses = Vec::new();
        self.with(id, |member, context| {
            responses = member.read_stream(client, context);
            Ok(())
        })?;
        for response in responses {
            self.line(format_args!(
                "watcher {client} gets {} events for watch {} at {}",
                response.events.len(),
                response.watch_id,
                response.header.map_or(0, |header| header.revision)
            ));
            let (callers, listeners, mut context) = self.clients();
            if !listeners[client].watcher.on_response(response, &mut context)? {
                callers[0].client.on_refused_watch();
                return self.close_stream(client, id);
            }
        }
        if has_faults {
            let (_, listeners, mut context) = self.clients();
            listeners[client].watcher.disturb(&mut context);
        }
        self.write_stream(client, id)
    }

    /// Checks that every watcher has all events.
    pub(super) fn check_watchers(&mut self) -> Checked {
        let (_, listeners, context) = self.clients();
        listeners.iter().try_for_each(|listener| listener.watcher.check_complete(&context))
    }

    fn open_stream(&mut self, client: usize) -> Checked {
        let Some(id) = self.any_voter() else {
            return Ok(());
        };
        self.line(format_args!("watcher {client} connects to n{id}"));
        self.listeners[client].stream = Some((id, self.machine(id).boot));
        let token = self.callers[0].client.token();
        self.with(id, |member, context| {
            member.open_stream(client, token, context);
            Ok(())
        })?;
        let (_, listeners, mut context) = self.clients();
        listeners[client].watcher.connect(&mut context)?;
        self.write_stream(client, id)
    }

    fn write_stream(&mut self, client: usize, id: MemberId) -> Checked {
        for request in self.listeners[client].watcher.take_requests() {
            self.line(format_args!("watcher {client} sends {request:?}"));
            self.with(id, |member, context| {
                member.write_stream(client, request, context);
                Ok(())
            })?;
        }
        Ok(())
    }

    fn close_stream(&mut self, client: usize, id: MemberId) -> Checked {
        self.listeners[client].stream = None;
        self.with(id, |member, _| {
            member.close_stream(client);
            Ok(())
        })
    }

    /// A random member, if it runs and considers itself a voter.
    fn any_voter(&mut self) -> Option<MemberId> {
        let ids: Vec<MemberId> = self.machines.keys().copied().collect();
        let id = pick(&mut self.rng, &ids);
        let membership = self.machines[&id].running.as_ref()?.membership();
        membership.member(id).is_some_and(|member| !member.is_learner).then_some(id)
    }

    fn is_removed(&self, id: MemberId) -> bool {
        let running = self.machines.values().filter_map(|machine| machine.running.as_ref());
        running.map(Running::membership).any(|membership| membership.is_removed(id))
    }

    fn clients(&mut self) -> (&mut [Caller], &mut [Listener], Context<'_>) {
        let context = Context {
            now_us: self.now_us,
            settings: &self.settings,
            rng: &mut self.rng,
            properties: &mut self.properties,
            counters: &mut self.counters,
            revision: &mut self.revision_received,
        };
        (&mut self.callers, &mut self.listeners, context)
    }
}
