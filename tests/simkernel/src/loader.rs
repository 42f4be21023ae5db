//! Loads a program into a new address space, as `execve` does.

use std::io;

use platform::{Rng as _, SeededRng};

use crate::PAGE_BYTES;
use crate::cpu::Registers;
use crate::memory::AddressSpace;
use crate::program::{Image, Program};

pub(crate) const STACK_BYTES: u64 = 8 << 20;

/// The size of a program header.
const HEADER_BYTES: u64 = 56;

/// How a process is started.
#[derive(Debug, Clone, Default)]
pub struct Command {
    /// With the name of the program.
    pub arguments: Vec<String>,
    /// As `NAME=value`.
    pub environment: Vec<String>,
    /// Words of the program's data that get another value, by their addresses.
    pub data: Vec<(u64, u64)>,
}

/// Returns the address of the program, and the registers of the first thread.
pub(crate) fn load(
    space: &mut AddressSpace,
    program: &Program,
    command: &Command,
    rng: &mut SeededRng,
) -> io::Result<(u64, Registers)> {
    let base = map(space, &program.image)?;
    let linker = map(space, &program.linker)?;
    let memory = space.memory;
    for (address, value) in &command.data {
        memory.set_u64(base + address, *value);
    }
    let bottom = space.allocate(STACK_BYTES, false)?;
    space.map(bottom, STACK_BYTES, libc::PROT_READ | libc::PROT_WRITE, None)?;
    let mut top = bottom + STACK_BYTES;
    let mut push = |bytes: &[u8]| {
        // The zero after the bytes ends a string.
        top -= bytes.len() as u64 + 1;
        memory.write(top, bytes);
        top
    };
    let mut words = vec![command.arguments.len() as u64];
    for texts in [&command.arguments, &command.environment] {
        words.extend(texts.iter().map(|text| push(text.as_bytes())));
        words.push(0);
    }
    let mut random = [0; 16];
    rng.fill(&mut random);
    // Without AT_SYSINFO_EHDR there is no vDSO, so reading a clock is a system call, too.
    let auxiliary = [
        [libc::AT_PHDR, base + program.image.headers.0],
        [libc::AT_PHENT, HEADER_BYTES],
        [libc::AT_PHNUM, program.image.headers.1],
        [libc::AT_PAGESZ, PAGE_BYTES],
        [libc::AT_BASE, linker],
        [libc::AT_ENTRY, base + program.image.entry],
        [libc::AT_CLKTCK, 100],
        [libc::AT_SECURE, 0],
        [libc::AT_RANDOM, push(&random)],
        [libc::AT_NULL, 0],
    ];
    words.extend(auxiliary.as_flattened());
    let stack = (top - 8 * words.len() as u64) & !15;
    for (word, address) in words.into_iter().zip((stack..).step_by(8)) {
        memory.set_u64(address, word);
    }
    Ok((base, Registers::at(linker + program.linker.entry, stack, [0; 3])))
}

fn map(space: &mut AddressSpace, image: &Image) -> io::Result<u64> {
    let ends = image.segments.iter().map(|segment| segment.address + segment.memory_bytes);
    let base = space.allocate(ends.max().unwrap_or(0), true)?;
    for segment in &image.segments {
        let mut protection = libc::PROT_READ;
        if segment.is_writable {
            protection |= libc::PROT_WRITE;
        }
        if segment.is_executable {
            protection |= libc::PROT_EXEC;
        }
        let start = base + segment.address;
        let before = start % PAGE_BYTES;
        let file = Some((&image.file, segment.offset - before));
        space.map(start - before, before + segment.file_bytes, protection, file)?;
        // The rest of the segment is zeros.
        let file_end = start + segment.file_bytes;
        let end = start + segment.memory_bytes;
        let next_page = file_end.next_multiple_of(PAGE_BYTES);
        if end > file_end {
            space.memory.bytes_mut(file_end, next_page - file_end).fill(0);
        }
        if end > next_page {
            space.map(next_page, end - next_page, protection, None)?;
        }
    }
    Ok(base)
}
