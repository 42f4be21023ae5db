//! A program in the ELF format, read once for all its processes.

use std::fs::File;
use std::io;
use std::path::Path;

use object::elf::{PF_W, PF_X, PT_LOAD};
use object::read::elf::{ElfFile64, ProgramHeader as _};
use object::{LittleEndian, Object as _, ObjectSymbol as _, SymbolKind};

use crate::lines::{self, Line};

/// A position-independent program with its dynamic linker. Its addresses are offsets from the place
/// at which it is loaded.
pub struct Program {
    pub(crate) image: Image,
    pub(crate) linker: Image,
    content: Vec<u8>,
}

/// The parts of a file that are loaded.
pub(crate) struct Image {
    pub file: File,
    pub segments: Vec<Segment>,
    pub entry: u64,
    /// The address and the number of the program headers.
    pub headers: (u64, u64),
}

pub(crate) struct Segment {
    pub address: u64,
    pub offset: u64,
    pub file_bytes: u64,
    pub memory_bytes: u64,
    pub is_writable: bool,
    pub is_executable: bool,
}

impl Program {
    /// Reads a program and the dynamic linker that it names.
    pub fn read(path: &Path) -> io::Result<Program> {
        let content = std::fs::read(path)?;
        let elf = parse(&content)?;
        let mut headers = elf.elf_program_headers().iter();
        let linker = headers.find_map(|header| header.interpreter(LittleEndian, &*content).ok()?);
        let linker = linker.ok_or_else(|| io::Error::other("it is not linked dynamically"))?;
        let linker = String::from_utf8_lossy(linker).into_owned();
        Ok(Program {
            image: Image::new(path, &elf)?,
            linker: Image::new(linker.as_ref(), &parse(&std::fs::read(&linker)?)?)?,
            content,
        })
    }

    /// The addresses of the words in its data that have this value, each with the `len` bytes from
    /// there on.
    pub fn find_data(&self, word: u64, len: usize) -> Vec<(u64, &[u8])> {
        let mut found = Vec::new();
        for segment in self.image.segments.iter().filter(|segment| segment.is_writable) {
            let data = &self.content[segment.offset as usize..][..segment.file_bytes as usize];
            let first = segment.address.next_multiple_of(8) - segment.address;
            for start in (first as usize..data.len().saturating_sub(len - 1)).step_by(8) {
                if data[start..start + 8] == word.to_le_bytes() {
                    found.push((segment.address + start as u64, &data[start..start + len]));
                }
            }
        }
        found
    }

    /// The addresses of the functions whose mangled names `is_wanted` accepts.
    pub fn functions(&self, is_wanted: impl Fn(&str) -> bool) -> Vec<u64> {
        let elf = parse(&self.content).expect("it was parsed before");
        let functions = elf.symbols().filter(|symbol| {
            symbol.kind() == SymbolKind::Text
                && symbol.is_definition()
                && symbol.name().is_ok_and(&is_wanted)
        });
        let mut addresses: Vec<u64> = functions.map(|symbol| symbol.address()).collect();
        addresses.sort_unstable();
        addresses.dedup();
        addresses
    }

    /// The instructions at which the lines of the source files begin that `is_wanted` accepts. There
    /// are none without debug information.
    pub fn lines(&self, is_wanted: impl Fn(&str) -> bool) -> io::Result<Vec<Line>> {
        let elf = parse(&self.content)?;
        let code = self.image.segments.iter().find(|segment| segment.is_executable);
        let code = code.map_or(0..0, |code| code.address..code.address + code.file_bytes);
        lines::read(&elf, code, &is_wanted).map_err(|error| io::Error::other(error.to_string()))
    }
}

impl Image {
    fn new(path: &Path, elf: &ElfFile64<'_, LittleEndian>) -> io::Result<Image> {
        let headers = elf.elf_program_headers();
        let loaded = headers.iter().filter(|header| header.p_type(LittleEndian) == PT_LOAD);
        let segments = loaded.map(|header| Segment {
            address: header.p_vaddr(LittleEndian),
            offset: header.p_offset(LittleEndian),
            file_bytes: header.p_filesz(LittleEndian),
            memory_bytes: header.p_memsz(LittleEndian),
            is_writable: header.p_flags(LittleEndian).contains(PF_W),
            is_executable: header.p_flags(LittleEndian).contains(PF_X),
        });
        Ok(Image {
            file: File::open(path)?,
            segments: segments.collect(),
            entry: elf.entry(),
            // The first segment begins with the file, so the offset is also the address.
            headers: (elf.elf_header().e_phoff.get(LittleEndian), headers.len() as u64),
        })
    }
}

fn parse(content: &[u8]) -> io::Result<ElfFile64<'_, LittleEndian>> {
    ElfFile64::parse(content).map_err(|error| io::Error::other(error.to_string()))
}
