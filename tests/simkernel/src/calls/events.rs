//! The calls of epoll and timerfd. Only edge-triggered interests are simulated.

use libc::{EPOLLERR, EPOLLHUP};
use platform::Rng as _;

use super::{Call, Outcome, Stop, nanoseconds};
use crate::MILLISECOND;
use crate::descriptions::{Epoll, Interest, Object};
use crate::ids::DescriptionId;
use crate::kernel::{Event, Kernel};

/// The size of an `epoll_event`, which is packed.
const EVENT_BYTES: u64 = 12;

impl Kernel {
    pub(super) fn change_interest(&mut self, call: &Call) -> Outcome {
        let [epoll, operation, fd, event, ..] = call.arguments;
        let epoll = self.find(call.machine, epoll)?;
        let target = self.find(call.machine, fd)?;
        let fd = u64::from(fd as u32);
        let interest = (target, fd);
        self.descriptions[target].watchers.retain(|watcher| *watcher != (epoll, fd));
        self.epoll(epoll)?.interests.remove(&interest);
        if operation as i32 == libc::EPOLL_CTL_DEL {
            return Ok(0);
        }
        let wanted = call.memory.u32(event) as i32 | EPOLLERR | EPOLLHUP;
        if wanted & libc::EPOLLET == 0 {
            return Err(Stop::Unsupported);
        }
        self.epoll(epoll)?.interests.insert(interest, (wanted, call.memory.u64(event + 4)));
        self.descriptions[target].watchers.push((epoll, fd));
        self.report_change(epoll, interest, self.readiness(target));
        Ok(0)
    }

    pub(super) fn wait_for_events(&mut self, call: &Call) -> Outcome {
        let [epoll, address, count_max, timeout_ms, ..] = call.arguments;
        let id = self.find(call.machine, epoll)?;
        self.epoll(id)?.waiting.retain(|thread| *thread != call.thread);
        let mut count = 0;
        while count < u64::from(count_max as u32)
            && let Some(interest) = self.epoll(id)?.changed.pop_front()
        {
            let Some((wanted, data)) = self.epoll(id)?.interests.get(&interest).copied() else {
                continue;
            };
            // As in Linux, the events are those that hold now.
            let events = self.readiness(interest.0) & wanted;
            if events != 0 {
                call.memory.set_u32(address + count * EVENT_BYTES, events as u32);
                call.memory.set_u64(address + count * EVENT_BYTES + 4, data);
                count += 1;
            }
        }
        if !self.epoll(id)?.changed.is_empty() {
            self.wake_one(id);
        }
        if count > 0 || timeout_ms as i32 == 0 {
            return Ok(count);
        }
        let timeout_ns = u64::try_from(timeout_ms as i32).ok().map(|ms| ms * MILLISECOND);
        let waits = self.wait(call, timeout_ns);
        if waits.is_err() {
            self.epoll(id)?.waiting.push(call.thread);
        }
        waits.map(|()| 0)
    }

    /// Only timers that expire once, after a relative time.
    pub(super) fn set_timer(&mut self, call: &Call) -> Outcome {
        let [fd, flags, setting, ..] = call.arguments;
        let id = self.find(call.machine, fd)?;
        let Object::Timer { event, .. } = self.descriptions[id].object else {
            return Err(Stop::Fails(libc::EINVAL));
        };
        if flags as u32 != 0 || nanoseconds(call.memory, setting) != 0 {
            return Err(Stop::Unsupported);
        }
        if let Some(key) = event {
            self.events.remove(&key);
        }
        let ns = nanoseconds(call.memory, setting + 16);
        let at = self.now + self.machines[call.machine].clock.duration(ns);
        let event = (ns != 0).then(|| self.schedule(at, Event::Timer(id)));
        self.descriptions[id].object = Object::Timer { event, has_expired: false };
        Ok(0)
    }

    pub(crate) fn expire(&mut self, timer: DescriptionId) {
        self.descriptions[timer].object = Object::Timer { event: None, has_expired: true };
        self.notify(timer, libc::EPOLLIN);
    }

    /// Reports new events of a description to the epoll instances that wait for it.
    pub(crate) fn notify(&mut self, description: DescriptionId, events: i32) {
        for place in 0..self.descriptions[description].watchers.len() {
            let (epoll, fd) = self.descriptions[description].watchers[place];
            self.report_change(epoll, (description, fd), events);
        }
    }

    fn report_change(&mut self, id: DescriptionId, interest: Interest, events: i32) {
        // It may have been closed.
        let Ok(epoll) = self.epoll(id) else { return };
        if epoll.interests.get(&interest).is_none_or(|(wanted, _)| wanted & events == 0) {
            return;
        }
        if !epoll.changed.contains(&interest) {
            epoll.changed.push_back(interest);
        }
        self.wake_one(id);
    }

    fn wake_one(&mut self, id: DescriptionId) {
        let Object::Epoll(epoll) = &mut self.descriptions[id].object else { return };
        if !epoll.waiting.is_empty() {
            let place = self.rng.below(epoll.waiting.len() as u64) as usize;
            let thread = epoll.waiting.swap_remove(place);
            self.wake(thread);
        }
    }

    fn epoll(&mut self, id: DescriptionId) -> Result<&mut Epoll, Stop> {
        match &mut self.descriptions[id].object {
            Object::Epoll(epoll) => Ok(epoll),
            _ => Err(Stop::Fails(libc::EINVAL)),
        }
    }
}
