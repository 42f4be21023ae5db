//! Programs of the host on the simulated kernel. `tests/sim` runs the member on it.
#![cfg(all(target_os = "linux", target_arch = "x86_64"))]

use std::path::Path;

use simkernel::{Command, End, Kernel, Machine, Notice, Program};

const SECOND_NS: u64 = 1_000_000_000;

/// Returns how a program has ended, and when.
fn run(machine: Machine, arguments: &[&str]) -> (End, u64) {
    let program = Program::read(Path::new(arguments[0])).expect("a program of coreutils");
    let arguments = arguments.iter().map(|argument| (*argument).to_owned()).collect();
    let mut kernel = Kernel::new(0).expect("this machine can run the kernel");
    let machine = kernel.add_machine(machine);
    let started = kernel.start(machine, &program, &Command { arguments, ..Command::default() });
    started.expect("the program can be loaded");
    loop {
        if let Some(Notice::Ended { end, .. }) = kernel.run() {
            return (end, kernel.now());
        }
    }
}

#[test]
fn a_day_passes_at_once_by_the_clock_of_the_machine() {
    let mut machine = Machine::default();
    machine.clock.drift_ppm = 1_000_000;
    let (end, ns) = run(machine, &["/bin/sleep", "86400"]);
    assert_eq!((end, ns / SECOND_NS), (End::Exit(0), 43_200));
}

#[test]
fn a_program_changes_only_the_simulated_disk() {
    let path = "/a folder of the simulation";
    let machine = Machine::default();
    let disk = machine.disk.clone();
    assert_eq!(run(machine, &["/bin/mkdir", path]).0, End::Exit(0));
    assert!(disk.inode(Path::new(path)).is_ok_and(|inode| inode.is_dir));
    assert!(!Path::new(path).exists());
}

#[test]
fn a_call_that_is_not_simulated_ends_its_process() {
    let (end, _) = run(Machine::default(), &["/bin/uname"]);
    let call = format!("system call {} ", libc::SYS_uname);
    assert!(matches!(&end, End::Unsupported(text) if text.starts_with(&call)), "{end:?}");
}
