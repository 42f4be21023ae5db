//! Free ports for members, from a range below the kernel's ephemeral ports.
//!
//! Test processes run in parallel, and some time passes between choosing a port and listening on
//! it. So each process reserves blocks of ports: a block is a file in the temporary directory, and
//! the process that holds the file's lock owns the ports.

use std::collections::VecDeque;
use std::fs::File;
use std::net::TcpStream;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU32, Ordering};

/// The first port. etcd's own e2e suite uses ports from 20,000.
const FIRST: u16 = 20_480;
/// Ports in a block.
const BLOCK: u16 = 64;
/// The number of blocks, which end at 32,767: the first ephemeral port is 32,768.
const BLOCKS: u16 = 192;

static RESERVED: Mutex<Reserved> =
    Mutex::new(Reserved { locks: Vec::new(), unused: VecDeque::new(), used: VecDeque::new() });

/// The ports that this process has reserved until it exits.
struct Reserved {
    locks: Vec<File>,
    unused: VecDeque<u16>,
    /// The port that was handed out longest ago comes first.
    used: VecDeque<u16>,
}

/// A port on 127.0.0.1 on which no process listens now.
pub fn free() -> u16 {
    free_at("127.0.0.1")
}

/// A loopback address for one cluster alone, on which the cluster can open further ports later
/// without a conflict.
pub fn address() -> String {
    static CLUSTERS: AtomicU32 = AtomicU32::new(0);
    let cluster = CLUSTERS.fetch_add(1, Ordering::Relaxed);
    let process = std::process::id();
    // No other test uses 127.64.0.0 and above.
    format!("127.{}.{}.{}", 64 + process % 128, process / 128 % 256, 1 + cluster % 254)
}

/// A port on `address` on which no process listens now.
pub fn free_at(address: &str) -> u16 {
    let mut reserved = RESERVED.lock().unwrap_or_else(|poison| poison.into_inner());
    for _ in 0..BLOCKS * BLOCK {
        let port = match reserved.unused.pop_front() {
            Some(port) => port,
            None if reserved.take_block() => continue,
            // No block is left: reuse the port that was handed out longest ago.
            None => match reserved.used.pop_front() {
                Some(port) => port,
                None => panic!("other test processes hold all ports of {FIRST} to 32767"),
            },
        };
        reserved.used.push_back(port);
        // A connection attempt, not a trial `listen`: a child that another thread starts at that
        // moment would inherit the listener until its exec.
        if TcpStream::connect((address, port)).is_err() {
            return port;
        }
    }
    panic!("every port of {FIRST} to 32767 is in use at {address}");
}

/// Returns the first of `count` consecutive ports that this process owns, for a program that
/// derives the others from it.
///
/// # Panics If other test processes hold all blocks, or if `count` is larger than a block.
pub fn consecutive(count: u16) -> u16 {
    let mut reserved = RESERVED.lock().unwrap_or_else(|poison| poison.into_inner());
    let before = reserved.unused.len();
    assert!(
        count <= BLOCK && reserved.take_block(),
        "no {count} consecutive ports from {FIRST} to 32767: other test processes hold all blocks of {BLOCK}"
    );
    let end = before + usize::from(count);
    let ports: Vec<u16> = reserved.unused.drain(before..end).collect();
    ports[0]
}

impl Reserved {
    /// Locks a free block; returns false if there is none.
    fn take_block(&mut self) -> bool {
        let folder = std::env::temp_dir().join("quorate-test-ports");
        // A directory that another user created works too, if it is writable.
        std::fs::create_dir_all(&folder).ok();
        // Processes start at different blocks: a port that was in use a moment ago may linger.
        let start = std::process::id() as u16 % BLOCKS;
        for block in (start..BLOCKS).chain(0..start) {
            let path = folder.join(block.to_string());
            let file = File::options().write(true).create(true).truncate(false).open(path);
            let Ok(file) = file else { continue };
            if file.try_lock().is_err() {
                continue;
            }
            self.locks.push(file);
            let first = FIRST + block * BLOCK;
            self.unused.extend(first..first + BLOCK);
            return true;
        }
        false
    }
}
