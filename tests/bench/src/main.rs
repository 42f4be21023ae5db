//! `make bench` and `make bench-size`: Quorate next to etcd, under the loads of `quorate bench`.
//!
//! ```text
//!   main ── selects the command
//!     ├── size      a large database, many of something, overload and growth, in etcd and in Quorate
//!     └── compare   runs the same cases against three members of etcd and three of Quorate
//!           ├── rows      the cases with their flags
//!           ├── run       one program in one round
//!           ├── benchmark, capacity   rows from etcd's `benchmark`; the search for the most nodes
//!           ├── mode      TLS and auth of the members, and of the clients
//!           ├── slow_disk, control_plane   delayed syncs of the members; a real API server on them
//!           ├── measure   CPU time, memory and written bytes of the members, from /proc
//!           ├── figures   what is reported of each row
//!           ├── targets   the goals of the figures
//!           └── verdict   medians, ratios, and whether Quorate is worse than etcd
//! ```
//!
//! The program links the load generator, but no part of the member, which it starts as a process.
#![forbid(unsafe_code)]

mod compare;
mod proc;
mod size;

use std::process::ExitCode;

use clap::Parser;

/// Compares Quorate with etcd on this machine.
#[derive(Debug, Parser)]
#[command(name = "bench-etcd", args_override_self = true)]
enum Command {
    Compare(compare::Flags),
    Size(size::Flags),
}

fn main() -> ExitCode {
    let result = match Command::parse() {
        Command::Compare(flags) => compare::main(flags),
        Command::Size(flags) => size::main(&flags),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("bench-etcd: {error:#}");
            ExitCode::FAILURE
        }
    }
}
