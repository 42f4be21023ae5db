//! Makes frequent system calls cheap: a signal costs microseconds, and a jump nanoseconds.
//!
//! After the first signal from a `syscall`, an instruction of five bytes before it is replaced by a
//! jump to a copy of the instructions from there on, which ends at the gate:
//!
//! ```text
//!   mov eax, 281      ──▶   jmp ──────────▶  mov eax, 281
//!   xor r8d, r8d            xor r8d, r8d     xor r8d, r8d
//!   syscall                 syscall          mov rcx, next
//!   next:                   next:            jmp gate
//! ```
//!
//! The other instructions stay, so a jump to one of them still works. A call without a shortcut has
//! the same effect as one with it.

use crate::cpu;
use crate::memory::{Memory, SHORTCUTS};

const JUMP_BYTES: u64 = 5;
const SYSCALL_BYTES: u64 = 2;

/// How far before a `syscall` its number may be set.
const DISTANCE_MAX: u64 = 32;

/// `mov r9, [rsp + 8]`, the last instruction before the call in the C library's function `syscall`.
const LAST_ARGUMENT: [u8; 5] = [0x4c, 0x8b, 0x4c, 0x24, 0x08];

/// The shortcuts of a process.
#[derive(Default)]
pub(crate) struct Shortcuts {
    used_bytes: u64,
}

impl Shortcuts {
    /// Adds one for the call that returns to `next`, if its instructions are known ones.
    pub(crate) fn add(&mut self, memory: Memory, number: i64, next: u64) {
        let call = next - SYSCALL_BYTES;
        let sets_number = [&[0xb8][..], &(number as u32).to_le_bytes()].concat();
        let Some(distance) = (JUMP_BYTES..=DISTANCE_MAX).find(|distance| {
            let (first, rest) = memory.bytes(call - distance, *distance).split_at(5);
            (first == sets_number || first == LAST_ARGUMENT) && only_sets_registers(rest)
        }) else {
            return;
        };
        let start = call - distance;
        let copy = [
            memory.bytes(start, distance),
            // mov rcx, next
            &[0x48, 0xb9],
            &next.to_le_bytes(),
            // jmp [rip]
            &[0xff, 0x25, 0, 0, 0, 0],
            &cpu::gate_address().to_le_bytes(),
        ]
        .concat();
        if self.used_bytes + copy.len() as u64 > SHORTCUTS.end {
            return;
        }
        let address = memory.base + self.used_bytes;
        self.used_bytes += copy.len() as u64;
        memory.write(address, &copy);
        memory.write(start, &[0xe9]);
        memory.set_u32(start + 1, address.wrapping_sub(start + JUMP_BYTES) as u32);
    }
}

/// Whether these are whole instructions that have the same effect at any address.
fn only_sets_registers(mut code: &[u8]) -> bool {
    while !code.is_empty() {
        code = match code {
            // mov of a constant
            [0xb8..=0xbf, _, _, _, _, rest @ ..]
            | [0x41, 0xb8..=0xbf, _, _, _, _, rest @ ..]
            | [0x48 | 0x49, 0xc7, 0xc0..=0xc7, _, _, _, _, rest @ ..]
            // xor and mov of two registers
            | [0x31 | 0x89, 0xc0..=0xff, rest @ ..]
            | [0x40..=0x4f, 0x31 | 0x89, 0xc0..=0xff, rest @ ..] => rest,
            _ => return false,
        };
    }
    true
}
