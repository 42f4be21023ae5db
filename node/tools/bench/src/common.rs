//! The flags and the callback that all cases have.

use anyhow::Result;
use clap::Args;
use cli::number;

/// More connections or clients are more than one thread can drive.
const CONNS_MAX: usize = 20_000;
const CLIENTS_MAX: usize = 1_000_000;
/// Above etcd's default request limit of 1.5 MiB, so that its error can be tested.
pub(crate) const VALUE_BYTES_MAX: usize = 64 << 20;

/// Called when a case has created its keys and watchers, before its load starts.
pub(crate) type Ready<'a> = &'a mut dyn FnMut() -> Result<()>;

/// Flags of every case, named as in etcd's tool.
#[derive(Debug, Args)]
pub(crate) struct Common {
    /// Number of connections, distributed over the endpoints
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = number(1..=CONNS_MAX))]
    pub(crate) conns: usize,
    /// Number of clients, each with one request in flight
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = number(1..=CLIENTS_MAX))]
    pub(crate) clients: usize,
    /// Print the result as a JSON object
    #[arg(long)]
    pub(crate) json: bool,
    #[command(flatten)]
    pub(crate) connect: connect::Flags,
}
