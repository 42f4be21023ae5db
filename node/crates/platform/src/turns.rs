//! Lets threads that serve requests interrupt work on a whole database; see decision 49.

use std::time::Instant;

use parking_lot::Mutex;

/// After a yield, the work continues for this many times as long. Each yield to a busy thread costs a
/// whole time slice.
const WORK_FACTOR: u32 = 4;

/// Of the process, because the pieces of one work run on several threads.
static NEXT: Mutex<Option<Instant>> = Mutex::new(None);

/// Lets waiting threads use this core. Call it between pieces of 50 to 200 µs.
pub fn give_way() {
    let began = Instant::now();
    if NEXT.lock().is_some_and(|next| began < next) {
        return;
    }
    std::thread::yield_now();
    let ended = Instant::now();
    *NEXT.lock() = Some(ended + (ended - began) * WORK_FACTOR);
}
