//! The functions of this program, from the symbol table of its ELF file.
//!
//! The resolver of `pprof` prefers debug information, which takes far more memory and, if it has only
//! line tables, has names without their modules. It also opens the program by its path, which is
//! another file after an upgrade of the package.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;

/// The start of a file with 64-bit, little-endian numbers.
const ELF_64: &[u8] = b"\x7fELF\x02\x01";
const HEADER_BYTES: u64 = 64;
const SECTION_BYTES: usize = 64;
const SYMBOL_BYTES: usize = 24;
const SHT_SYMTAB: u64 = 2;
const STT_FUNC: u8 = 2;
const AT_ENTRY: u64 = 9;

/// The addresses and names of functions.
pub(super) struct Symbols {
    /// The addresses in this process and the offset in `names`, by ascending address.
    functions: Vec<(Range<u64>, usize)>,
    /// Each ends with a zero byte.
    names: Vec<u8>,
}

impl Symbols {
    pub(super) fn of_this_program() -> io::Result<Self> {
        let file = File::open("/proc/self/exe")?;
        let file_bytes = file.metadata()?.len();
        let read = |offset: u64, length: u64| {
            if length > file_bytes {
                return Err(io::Error::other("a section is larger than the file"));
            }
            let mut bytes = vec![0; length as usize];
            file.read_exact_at(&mut bytes, offset).map(|()| bytes)
        };
        let header = read(0, HEADER_BYTES)?;
        if !header.starts_with(ELF_64) {
            return Err(io::Error::other("expected 64-bit little-endian ELF"));
        }
        let e_entry = number(&header[24..32]);
        let e_shoff = number(&header[40..48]);
        let e_shnum = number(&header[60..62]);
        let sections = read(e_shoff, e_shnum * SECTION_BYTES as u64)?;
        let (sections, _) = sections.as_chunks::<SECTION_BYTES>();
        let content = |section: &[u8]| read(number(&section[24..32]), number(&section[32..40]));

        let stripped = || io::Error::other("it was stripped; use a release, or strip less");
        let is_table = |section: &&[u8; SECTION_BYTES]| number(&section[4..8]) == SHT_SYMTAB;
        let table = sections.iter().find(is_table).ok_or_else(stripped)?;
        let sh_link = number(&table[40..44]) as usize;
        let names = content(sections.get(sh_link).ok_or_else(stripped)?)?;

        let load_offset = entry_point()?.wrapping_sub(e_entry);
        let mut functions: Vec<_> = content(table)?
            .as_chunks::<SYMBOL_BYTES>()
            .0
            .iter()
            .filter(|symbol| symbol[4] & 0xf == STT_FUNC)
            .map(|symbol| {
                let start = number(&symbol[8..16]).wrapping_add(load_offset);
                let end = start.saturating_add(number(&symbol[16..24]));
                (start..end, number(&symbol[0..4]) as usize)
            })
            .filter(|(addresses, _)| !addresses.is_empty())
            .collect();
        functions.sort_by_key(|(addresses, _)| addresses.start);
        Ok(Self { functions, names })
    }

    /// The mangled name of the function at an address; `None` in a shared library.
    pub(super) fn function_at(&self, address: u64) -> Option<&[u8]> {
        let functions = &self.functions;
        let after = functions.partition_point(|(addresses, _)| addresses.start <= address);
        let (addresses, name) = functions[..after].last()?;
        let name = self.names.get(*name..)?.split(|byte| *byte == 0).next();
        name.filter(|_| addresses.contains(&address))
    }
}

/// The address of the program's entry point in this process.
fn entry_point() -> io::Result<u64> {
    let vector = procfs::process::Process::myself().and_then(|process| process.auxv());
    let entry = vector.map_err(io::Error::other)?.get(&AT_ENTRY).copied();
    entry.ok_or_else(|| io::Error::other("/proc/self/auxv has no AT_ENTRY"))
}

fn number(little_endian: &[u8]) -> u64 {
    let bytes = little_endian.iter().rev();
    bytes.fold(0, |number, byte| number << 8 | u64::from(*byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_function_is_found_by_its_address() {
        let symbols = Symbols::of_this_program().unwrap();
        let address = entry_point as *const () as u64;
        for inside in [address, address + 1] {
            let name = String::from_utf8_lossy(symbols.function_at(inside).unwrap());
            assert!(name.contains("entry_point"), "{name}");
        }
        assert_eq!(symbols.function_at(0), None);
        assert_eq!(symbols.function_at(u64::MAX), None);
    }
}
