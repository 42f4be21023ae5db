//! The lines of a program's source, from its debug information.

use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;

use gimli::{Dwarf, EndianSlice, LittleEndian};
use object::read::elf::ElfFile64;
use object::{Object as _, ObjectSection as _};

/// An instruction that belongs to a line. An optimised line may have several, or none.
#[derive(Debug, Clone)]
pub struct Line {
    pub address: u64,
    pub file: Rc<str>,
    pub number: u64,
}

/// Returns the lines in the order of their addresses. The linker leaves those of the functions that
/// it has removed outside of `code`.
pub(crate) fn read(
    elf: &ElfFile64<'_, object::LittleEndian>,
    code: Range<u64>,
    is_wanted: &dyn Fn(&str) -> bool,
) -> gimli::Result<Vec<Line>> {
    let dwarf = Dwarf::load(|section| {
        let data = elf.section_by_name(section.name()).and_then(|section| section.data().ok());
        gimli::Result::Ok(EndianSlice::new(data.unwrap_or_default(), LittleEndian))
    })?;
    let mut lines = Vec::new();
    let mut headers = dwarf.units();
    while let Some(header) = headers.next()? {
        let unit = dwarf.unit(header)?;
        let Some(program) = unit.line_program.clone() else { continue };
        let text = |value| {
            let bytes = dwarf.attr_string(&unit, value)?;
            gimli::Result::Ok(String::from_utf8_lossy(bytes.slice()).into_owned())
        };
        let mut files: BTreeMap<u64, Rc<str>> = BTreeMap::new();
        for index in 0..=program.header().file_names().len() as u64 {
            let Some(file) = program.header().file(index) else { continue };
            let folder = file.directory(program.header()).map(text).transpose()?;
            let path = format!("{}/{}", folder.unwrap_or_default(), text(file.path_name())?);
            if is_wanted(&path) {
                files.insert(index, path.into());
            }
        }
        if files.is_empty() {
            continue;
        }
        let mut rows = program.rows();
        let mut sequence_start = None;
        while let Some((_, row)) = rows.next_row()? {
            let start = *sequence_start.get_or_insert(row.address());
            if row.end_sequence() {
                sequence_start = None;
            } else if let (Some(file), Some(number)) = (files.get(&row.file_index()), row.line())
                && code.contains(&start)
            {
                let number = number.get();
                lines.push(Line { address: row.address(), file: file.clone(), number });
            }
        }
    }
    lines.sort_by_key(|line| line.address);
    Ok(lines)
}
