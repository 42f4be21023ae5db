//! The messages of [`crate::METHOD`], which are also the JSON of `quorate top`. Fields may be added.

use std::cmp::Reverse;

use prost::Message;
use serde::Serialize;

/// A longer prefix is cut in a message.
const PHRASE_CHARS_MAX: usize = 80;

/// Asks a member for its usage.
#[derive(Clone, PartialEq, Message)]
pub struct Request {
    /// The load is that of about this many seconds; zero: no load and no watchers.
    #[prost(uint32, tag = "1")]
    pub window_seconds: u32,
    /// Starts a scan unless the last one is recent.
    #[prost(bool, tag = "2")]
    pub wants_space: bool,
    /// How long the member waits for a running scan before it returns the previous one.
    #[prost(uint32, tag = "3")]
    pub wait_ms: u32,
}

/// The usage of one member, or of several.
#[derive(Clone, PartialEq, Message, Serialize)]
pub struct Report {
    /// The last complete scan.
    #[prost(message, optional, tag = "1")]
    pub space: Option<Space>,
    /// The progress of a running scan.
    #[prost(uint32, optional, tag = "2")]
    pub scan_percent: Option<u32>,
    #[prost(message, optional, tag = "3")]
    pub load: Option<Load>,
    /// By client; those that lag most first.
    #[prost(message, repeated, tag = "4")]
    pub watchers: Vec<Watchers>,
    #[prost(message, repeated, tag = "5")]
    pub stages: Vec<PrefixStage>,
}

/// A prefix that fills the database, or whose writes are refused.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Message, Serialize)]
pub struct PrefixStage {
    #[prost(string, tag = "1")]
    pub prefix: String,
    /// `filling`, `limited` or `over_budget`.
    #[prost(string, tag = "2")]
    pub stage: String,
}

/// What a database contains. Bytes are those of keys and values.
#[derive(Clone, PartialEq, Message, Serialize)]
pub struct Space {
    #[prost(int64, tag = "1")]
    pub revision: i64,
    /// The largest first, with history.
    #[prost(message, repeated, tag = "2")]
    pub prefixes: Vec<Prefix>,
    #[prost(message, repeated, tag = "3")]
    pub largest_keys: Vec<Key>,
    #[prost(message, repeated, tag = "4")]
    pub most_revisions: Vec<Key>,
    /// False for a scan through etcd's API, which returns only live keys.
    #[prost(bool, tag = "5")]
    pub has_history: bool,
    #[prost(uint64, tag = "6")]
    pub age_seconds: u64,
}

/// The space of one prefix. No key counts for two.
#[derive(Clone, PartialEq, Message, Serialize)]
pub struct Prefix {
    #[prost(string, tag = "1")]
    pub prefix: String,
    #[prost(uint64, tag = "2")]
    pub keys: u64,
    #[prost(uint64, tag = "3")]
    pub live_bytes: u64,
    /// Older revisions and tombstones, which a compaction frees.
    #[prost(uint64, tag = "4")]
    pub history_bytes: u64,
}

/// A key with its bytes or its revisions.
#[derive(Clone, PartialEq, Message, Serialize)]
pub struct Key {
    #[prost(string, tag = "1")]
    pub key: String,
    #[prost(uint64, tag = "2")]
    pub amount: u64,
}

/// The calls of a time window; in each list the most frequent first.
#[derive(Clone, PartialEq, Message, Serialize)]
pub struct Load {
    #[prost(double, tag = "1")]
    pub seconds: f64,
    #[prost(message, repeated, tag = "2")]
    pub clients: Vec<Rate>,
    #[prost(message, repeated, tag = "3")]
    pub prefixes: Vec<Rate>,
    #[prost(message, repeated, tag = "4")]
    pub methods: Vec<Rate>,
    #[prost(message, repeated, tag = "5")]
    pub keys: Vec<Rate>,
    /// Named by client, method and prefix together.
    #[prost(message, repeated, tag = "6")]
    pub flows: Vec<Rate>,
}

/// The calls of one client, prefix, method or key.
#[derive(Clone, PartialEq, Message, Serialize)]
pub struct Rate {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(double, tag = "2")]
    pub requests_per_second: f64,
    /// Requests and responses.
    #[prost(double, tag = "3")]
    pub bytes_per_second: f64,
    /// The sum of the calls' durations.
    #[prost(double, tag = "4")]
    pub seconds_per_second: f64,
}

/// By what the rows of a load are sorted, the largest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    Requests,
    Bytes,
    /// The sum of the calls' durations.
    Time,
}

/// The watchers of one client.
#[derive(Clone, PartialEq, Message, Serialize)]
pub struct Watchers {
    #[prost(string, tag = "1")]
    pub client: String,
    #[prost(uint64, tag = "2")]
    pub watchers: u64,
    /// Watchers that read past revisions, or whose client does not read its events.
    #[prost(uint64, tag = "3")]
    pub lagging: u64,
    /// Of the watcher that lags most.
    #[prost(uint64, tag = "4")]
    pub revisions_behind: u64,
}

impl Prefix {
    /// Live bytes and history.
    pub fn bytes(&self) -> u64 {
        self.live_bytes.saturating_add(self.history_bytes)
    }
}

impl Space {
    /// The three largest prefixes as a phrase for messages, with shares that are rounded so that it
    /// rarely changes. The space may come from any server.
    pub fn largest_prefixes(&self) -> Option<String> {
        let all: f64 = self.prefixes.iter().map(|row| row.bytes() as f64).sum();
        let phrase = |row: &Prefix| {
            let name: String = row.prefix.chars().take(PHRASE_CHARS_MAX).collect();
            let percent = 100.0 * row.bytes() as f64 / all;
            format!("{} ({percent:.0} %)", readable::printable(&name))
        };
        let phrases: Vec<_> = self.prefixes.iter().take(3).map(phrase).collect();
        (all > 0.0).then(|| format!("the largest prefixes are {}", phrases.join(", ")))
    }
}

impl Load {
    /// Adds the load of another thread or member.
    pub fn add(&mut self, other: Load) {
        self.seconds = self.seconds.max(other.seconds);
        Rate::merge(&mut self.clients, other.clients);
        Rate::merge(&mut self.prefixes, other.prefixes);
        Rate::merge(&mut self.methods, other.methods);
        Rate::merge(&mut self.keys, other.keys);
        Rate::merge(&mut self.flows, other.flows);
        // A few calls can have most of the bytes or of the time.
        let mut listed = Vec::new();
        for order in [Order::Bytes, Order::Time] {
            order.sort(&mut self.keys);
            listed.extend(self.keys.iter().take(crate::KEYS_LISTED).map(|key| key.name.clone()));
        }
        Order::Requests.sort(&mut self.keys);
        let mut rank = 0;
        self.keys.retain(|key| {
            rank += 1;
            rank <= crate::KEYS_LISTED || listed.contains(&key.name)
        });
    }

    /// Sorts all lists.
    pub fn sort(&mut self, order: Order) {
        let Load { seconds: _, clients, prefixes, methods, keys, flows } = self;
        for rates in [clients, prefixes, methods, keys, flows] {
            order.sort(rates);
        }
    }
}

impl Order {
    /// All orders.
    pub const ALL: [Order; 3] = [Order::Requests, Order::Bytes, Order::Time];

    /// The name in flags and texts.
    pub fn name(self) -> &'static str {
        match self {
            Order::Requests => "requests",
            Order::Bytes => "bytes",
            Order::Time => "time",
        }
    }

    fn sort(self, rates: &mut [Rate]) {
        let amount = |rate: &Rate| match self {
            Order::Requests => rate.requests_per_second,
            Order::Bytes => rate.bytes_per_second,
            Order::Time => rate.seconds_per_second,
        };
        rates.sort_by(|a, b| amount(b).total_cmp(&amount(a)).then_with(|| a.name.cmp(&b.name)));
    }
}

impl Rate {
    fn merge(rates: &mut Vec<Rate>, more: Vec<Rate>) {
        rates.extend(more);
        rates.sort_by(|a, b| a.name.cmp(&b.name));
        rates.dedup_by(|next, kept| {
            let is_same = next.name == kept.name;
            if is_same {
                kept.requests_per_second += next.requests_per_second;
                kept.bytes_per_second += next.bytes_per_second;
                kept.seconds_per_second += next.seconds_per_second;
            }
            is_same
        });
        Order::Requests.sort(rates);
    }
}

impl Watchers {
    /// Combines the rows of the same client, and sorts them.
    pub fn merge(rows: &mut Vec<Watchers>) {
        rows.sort_by(|a, b| a.client.cmp(&b.client));
        rows.dedup_by(|next, kept| {
            let is_same = next.client == kept.client;
            if is_same {
                kept.watchers = kept.watchers.saturating_add(next.watchers);
                kept.lagging = kept.lagging.saturating_add(next.lagging);
                kept.revisions_behind = kept.revisions_behind.max(next.revisions_behind);
            }
            is_same
        });
        rows.sort_by_key(|row| Reverse((row.revisions_behind, row.watchers)));
    }
}
