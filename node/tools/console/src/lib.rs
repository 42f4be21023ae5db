//! `quorate console`: one read-only web page about a cluster.
//!
//! ```text
//!   browser ─▶ server ─ guard ┬ the files in `page/`
//!                             ├ cluster: `explain` and metrics, sampled every second ──┐
//!                             ├ space: the usage of `top` ─────────────────────────────┼─▶ members
//!                             └ folder, changes, search, key ─▶ store, replay ─────────┘
//! ```
//!
//! `deletions`, `value`, `fields`, `difference` and `undo` have no I/O.
//!
//! The process listens on loopback, and calls only the endpoints of its flags and of their member
//! list, with the user's credentials. No request of a browser can choose an endpoint or a method.
#![forbid(unsafe_code)]

mod changes;
mod cluster;
mod deletions;
mod difference;
mod fields;
mod folder;
mod guard;
mod history;
mod key;
mod replay;
mod search;
mod server;
mod space;
mod store;
mod undo;
mod value;

use std::io::{self, Write as _};
use std::net::Ipv4Addr;
use std::sync::Arc;

use anyhow::{Context as _, Result};
use clap::{CommandFactory as _, Parser};
use connect::{Session, Variables};
use tokio::net::TcpListener;

use crate::undo::Undo;

/// Serves a read-only web page about a cluster of Quorate or etcd, and prints its address.
///
/// The address contains a random token. Everybody on this machine who has it can read what the
/// user of this command can read.
#[derive(Debug, Parser)]
#[command(name = "quorate console", args_override_self = true, verbatim_doc_comment)]
struct Flags {
    /// The port on 127.0.0.1; 0 selects a free one
    #[arg(long, value_name = "PORT", default_value_t = 0)]
    port: u16,
    /// Exit at the end of standard input, for a program that starts the console
    #[arg(long)]
    until_end_of_input: bool,
    /// Read the value of --user from the first line of standard input
    #[arg(long, conflicts_with = "user")]
    user_from_input: bool,
    #[command(flatten)]
    connect: connect::Flags,
}

/// The command line, from which shell completions and manual pages are generated.
pub fn definition() -> clap::Command {
    Flags::command()
}

/// Runs the command with the arguments after `console`.
///
/// # Errors
/// Invalid flags, or the port is in use. The page shows the problems of the cluster.
pub fn main(arguments: &[String]) -> Result<()> {
    let mut flags: Flags = cli::parse(arguments)?;
    if flags.user_from_input {
        flags.connect.read_user_from_input()?;
    }
    let variables = Variables::of_process();
    let session = Session::new(flags.connect.resolve(&variables, top::DEFAULTS)?);
    let endpoints = &session.target.endpoints;
    // A person who runs the console in a Pod's shell does not set this flag.
    let undo = Undo::with_plugin(endpoints).filter(|_| flags.until_end_of_input);
    // The command is pasted into another terminal, which may not have the variables.
    let connection = flags.connect.with_variables(&variables)?;
    let undo = undo.unwrap_or_else(|| Undo::new(&connection, endpoints));
    if flags.until_end_of_input {
        std::thread::spawn(|| {
            let _ = io::copy(&mut io::stdin(), &mut io::sink());
            std::process::exit(0);
        });
    }
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .context("cannot create the tokio runtime")?;
    runtime.block_on(async {
        let port = flags.port;
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await;
        let listener = listener
            .with_context(|| format!("cannot listen on 127.0.0.1:{port}; set another --port"))?;
        let address = listener.local_addr()?;
        let token = guard::new_token();
        // A browser sends the fragment to nobody; the page puts it into a header.
        writeln!(io::stdout(), "http://{address}/#{token}")?;
        let console = server::Console {
            token,
            cluster: cluster::sample(session.clone()),
            space: Arc::default(),
            searches: Default::default(),
            undo,
            session,
        };
        server::serve(listener, Arc::new(console)).await
    })
}
