//! `sim`: runs many seeds of the simulation, or one with its trace.

use std::process::ExitCode;

#[cfg(all(target_os = "linux", target_arch = "x86_64"))]
fn main() -> ExitCode {
    sim::campaign::main().map_or_else(
        |error| {
            eprintln!("sim: {error:#}");
            ExitCode::FAILURE
        },
        |()| ExitCode::SUCCESS,
    )
}

#[cfg(not(all(target_os = "linux", target_arch = "x86_64")))]
fn main() -> ExitCode {
    eprintln!("sim: the simulated kernel needs Linux on x86-64");
    ExitCode::FAILURE
}
