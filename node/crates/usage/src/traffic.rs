//! The calls of the last minutes, in slots of ten seconds.
//!
//! A call costs one lookup, of its flow: client, method and prefix together. The lists by client,
//! method and prefix are sums of flows. Keys are sampled, since most of them occur once.

use core::net::IpAddr;
use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use crate::report::{Load, Rate};
use crate::tally::{Sum, Tally, cut};
use crate::{OTHER, prefix};

/// Older calls are dropped.
pub const WINDOW_SECONDS_MAX: u32 = 300;
const SLOT_SECONDS: u64 = 10;

/// Flows of a slot; the less frequent ones count as [`OTHER`].
const FLOWS_KEPT: usize = 256;
const KEYS_KEPT: usize = 64;

/// In each slot, the keys of this many calls are all counted; then one in [`KEY_SAMPLE`].
const KEYS_EXACT: u64 = 1000;
const KEY_SAMPLE: u64 = 32;

/// The same for flows. Calls at such a rate are batched, and so cheap that a lookup for each would show.
const FLOWS_EXACT: u64 = 10_000;
const FLOW_SAMPLE: u64 = 8;

/// Beyond this many, one call in [`KEY_SAMPLE`] is enough for the flows too.
const FLOWS_DENSE: u64 = 50_000;

/// The sender of a call.
#[derive(Clone, Copy, Debug)]
pub enum Client<'a> {
    /// A user, or the common name of a certificate.
    Name(&'a str),
    Address(IpAddr),
}

/// A completed call.
#[derive(Clone, Copy, Debug)]
pub struct Call<'a> {
    pub client: Client<'a>,
    pub method: &'static str,
    pub key: Option<&'a [u8]>,
    pub bytes: usize,
    pub took: Duration,
}

/// The calls of one thread. Times are durations since the counting began.
#[derive(Debug, Default)]
pub struct Traffic {
    slots: VecDeque<Slot>,
    /// The buffer for the name of a flow.
    name: Vec<u8>,
}

/// Chooses the calls of one thread that are counted, so that the others cost almost nothing.
///
/// The fields are atomic so that the tasks of that thread can share it without a lock. They are only
/// loaded and stored, which costs no more than plain fields; a second thread would lose counts.
#[derive(Debug, Default)]
pub struct Sampler {
    slot: AtomicU64,
    calls: AtomicU64,
    random: AtomicU64,
}

/// A chosen call: for how many calls it stands.
#[derive(Clone, Copy, Debug)]
pub struct Sample {
    of_flow: u64,
    of_key: Option<u64>,
}

impl Sampler {
    /// Decides about a call that begins at `now`.
    #[inline]
    pub fn choose(&self, now: Duration) -> Option<Sample> {
        let slot = now.as_secs() / SLOT_SECONDS;
        if slot > self.slot.load(Relaxed) {
            self.slot.store(slot, Relaxed);
            self.calls.store(0, Relaxed);
        }
        let calls = self.calls.load(Relaxed) + 1;
        self.calls.store(calls, Relaxed);
        // Knuth's generator: a fixed interval would miss calls of a client that cycles through keys.
        let previous = self.random.load(Relaxed);
        let random = previous.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        self.random.store(random, Relaxed);
        let one_in = |sample: u64| (random >> 33).is_multiple_of(sample).then_some(sample);
        // A call whose key counts is among those whose flow counts.
        const { assert!(KEYS_EXACT <= FLOWS_EXACT && KEY_SAMPLE.is_multiple_of(FLOW_SAMPLE)) };
        Some(Sample {
            of_flow: match calls {
                ..=FLOWS_EXACT => 1,
                calls if calls <= FLOWS_DENSE => one_in(FLOW_SAMPLE)?,
                _ => one_in(KEY_SAMPLE)?,
            },
            of_key: match calls {
                ..=KEYS_EXACT => Some(1),
                _ => one_in(KEY_SAMPLE),
            },
        })
    }
}

#[derive(Debug)]
struct Slot {
    number: u64,
    flows: Tally,
    keys: Tally,
}

impl Traffic {
    /// Counts a call that the thread's [`Sampler`] has chosen, and that has ended at `now`.
    pub fn add(&mut self, now: Duration, sample: Sample, call: &Call<'_>) {
        self.advance(now.as_secs() / SLOT_SECONDS);
        let Some(slot) = self.slots.back_mut() else {
            return;
        };
        let sum = |weight: u64| Sum {
            count: weight,
            bytes: weight * call.bytes as u64,
            micros: weight * call.took.as_micros() as u64,
        };
        encode_flow(call, &mut self.name);
        slot.flows.add(&self.name, sum(sample.of_flow));
        if let Some((key, weight)) = call.key.zip(sample.of_key) {
            slot.keys.add(cut(key), sum(weight));
        }
    }

    /// The rates from the start of the slot in which the window begins.
    pub fn load(&self, now: Duration, window_seconds: u32) -> Load {
        let window = u64::from(window_seconds.min(WINDOW_SECONDS_MAX));
        let first = now.as_secs().saturating_sub(window) / SLOT_SECONDS;
        let seconds = (now.as_secs_f64() - (first * SLOT_SECONDS) as f64).max(0.001);
        let mut flows = BTreeMap::<_, Sum>::new();
        let mut keys = BTreeMap::<_, Sum>::new();
        let mut dropped = Sum::default();
        for slot in self.slots.iter().filter(|slot| slot.number >= first) {
            for (all, tally) in [(&mut flows, &slot.flows), (&mut keys, &slot.keys)] {
                for (name, sum) in tally.rows() {
                    *all.entry(name).or_default() += sum;
                }
            }
            dropped += slot.flows.dropped;
        }
        let rate = |name: String, sum: Sum| Rate {
            name,
            requests_per_second: sum.count as f64 / seconds,
            bytes_per_second: sum.bytes as f64 / seconds,
            seconds_per_second: sum.micros as f64 / 1e6 / seconds,
        };
        let mut rows = Load {
            seconds,
            keys: keys.into_iter().map(|(key, sum)| rate(readable::escape(key), sum)).collect(),
            ..Load::default()
        };
        let flows = flows.into_iter();
        let flows = flows.filter_map(|(name, sum)| Some((decode_flow(name)?, sum)));
        let other = (dropped.count > 0).then(|| ([OTHER; 3].map(str::to_owned), dropped));
        for (names, sum) in flows.chain(other) {
            rows.flows.push(rate(names.join(" "), sum));
            let [client, method, prefix] = names;
            rows.clients.push(rate(client, sum));
            rows.methods.push(rate(method, sum));
            rows.prefixes.push(rate(prefix, sum));
        }
        let mut load = Load::default();
        load.add(rows);
        load
    }

    fn advance(&mut self, number: u64) {
        match self.slots.back_mut() {
            Some(last) if last.number >= number => return,
            Some(last) => {
                last.flows.trim();
                last.keys.trim();
            }
            None => {}
        }
        let slots = u64::from(WINDOW_SECONDS_MAX) / SLOT_SECONDS;
        self.slots.retain(|slot| slot.number + slots >= number);
        self.slots.push_back(Slot {
            number,
            flows: Tally::new(FLOWS_KEPT),
            keys: Tally::new(KEYS_KEPT),
        });
    }
}

/// Separates the parts of a flow's name. It does not occur in UTF-8.
const SEPARATOR: u8 = 0xff;

/// Writes `method | name | prefix`, or `method | | address prefix`, with 16 bytes of address: as text
/// it would cost more than the rest of the counting. A prefix begins with a mark, if there is a key.
fn encode_flow(call: &Call<'_>, name: &mut Vec<u8>) {
    name.clear();
    name.extend_from_slice(call.method.as_bytes());
    name.push(SEPARATOR);
    match call.client {
        Client::Name(user) => {
            name.extend_from_slice(cut(if user.is_empty() { "?" } else { user }.as_bytes()));
            name.push(SEPARATOR);
        }
        Client::Address(address) => {
            name.push(SEPARATOR);
            name.extend_from_slice(&match address {
                IpAddr::V4(address) => address.to_ipv6_mapped().octets(),
                IpAddr::V6(address) => address.octets(),
            });
        }
    }
    if let Some(key) = call.key {
        name.push(SEPARATOR);
        name.extend_from_slice(prefix::of(key));
    }
}

fn decode_flow(name: &[u8]) -> Option<[String; 3]> {
    let mut parts = name.splitn(3, |byte| *byte == SEPARATOR);
    let method = parts.next()?;
    let user = parts.next()?;
    let rest = parts.next()?;
    let (client, rest) = match user {
        [] => {
            let (address, rest) = rest.split_first_chunk::<16>()?;
            (IpAddr::from(*address).to_canonical().to_string(), rest)
        }
        _ => (readable::escape(user), rest),
    };
    let prefix = rest.get(1..).map_or("(no key)".to_owned(), prefix::name);
    Some([client, readable::escape(method), prefix])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn call<'a>(client: Client<'a>, key: &'a str) -> Call<'a> {
        Call {
            client,
            method: "Put",
            key: Some(key.as_bytes()),
            bytes: 10,
            took: Duration::from_millis(1),
        }
    }

    #[test]
    fn sampled_calls_have_the_rates_of_all() {
        let mut traffic = Traffic::default();
        let sampler = Sampler::default();
        for number in 0..1_000_000_u64 {
            let client = Client::Name(if number % 8 == 0 { "rare" } else { "busy" });
            let now = Duration::from_micros(10 * number);
            if let Some(sample) = sampler.choose(now) {
                traffic.add(now, sample, &call(client, "k"));
            }
        }
        let load = traffic.load(Duration::from_secs(10), 10);
        for (at, expected) in [(0, 87_500.0), (1, 12_500.0)] {
            let found = load.clients[at].requests_per_second;
            assert!((found / expected - 1.0).abs() < 0.03, "{found}");
        }
    }

    #[test]
    fn one_large_call_and_one_slow_call_are_found_among_many_frequent_ones() {
        let mut traffic = Traffic::default();
        let mut add = |call: &Call<'_>| {
            traffic.add(Duration::ZERO, Sample { of_flow: 1, of_key: Some(1) }, call);
        };
        add(&Call { bytes: 1 << 20, ..call(Client::Name("large"), "large") });
        add(&Call { took: Duration::from_secs(9), ..call(Client::Name("slow"), "slow") });
        for number in 0..10_000 {
            let name = (number / 5).to_string();
            add(&call(Client::Name(&name), &name));
        }
        let mut load = traffic.load(Duration::from_secs(1), 60);
        for (order, name) in [(crate::Order::Bytes, "large"), (crate::Order::Time, "slow")] {
            load.sort(order);
            assert_eq!([&load.clients[0].name, &load.keys[0].name], [name; 2]);
        }
    }

    #[test]
    fn a_noisy_client_is_first_among_very_many_and_leaves_with_the_window() {
        let mut traffic = Traffic::default();
        let sampler = Sampler::default();
        let noisy = Client::Address([10, 0, 255, 7].into());
        for number in 0..400_000_u64 {
            let now = Duration::from_millis(number);
            let sample = sampler.choose(now).unwrap();
            let name = format!("/u/{number}/k");
            match number % 4 {
                0 => traffic.add(now, sample, &call(noisy, "/app/hot/k")),
                _ => traffic.add(now, sample, &call(Client::Name(&name), &name)),
            }
        }
        let rows = traffic.slots.iter().map(|slot| slot.flows.rows().count());
        assert!(rows.sum::<usize>() <= 32 * FLOWS_KEPT);
        let load = traffic.load(Duration::from_secs(400), 60);
        let rates = |rate: &Rate| (rate.requests_per_second, rate.bytes_per_second);
        assert_eq!(load.clients[0].name, OTHER);
        assert_eq!(load.flows[1].name, "10.0.255.7 Put /app/hot/");
        assert_eq!(rates(&load.clients[1]), (250.0, 2500.0));
        let all: f64 = load.methods.iter().map(|method| method.requests_per_second).sum();
        assert!((all - 1000.0).abs() < 0.001, "{all}");
        assert_eq!(load.keys[0].name, "/app/hot/k");
        assert!((225.0..275.0).contains(&load.keys[0].requests_per_second));
        assert_eq!(traffic.load(Duration::from_secs(470), 60).clients, []);
    }
}
