//! What a simulated kernel needs from a [`MemDisk`] beyond the traits of `platform`.

use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;

use super::{MemDisk, Node, State};

/// A file or a directory.
#[derive(Debug, Clone, Copy)]
pub struct Inode {
    /// It stays the same after a rename, and is never used again.
    pub number: u64,
    pub is_dir: bool,
    pub len: u64,
}

impl MemDisk {
    /// Returns the file or the directory at a path.
    pub fn inode(&self, path: &Path) -> io::Result<Inode> {
        let mut state = self.state.lock();
        let number = state.find(path)?;
        let len = state.file(number).ok().map(|file| file.len());
        Ok(Inode { number, is_dir: len.is_none(), len: len.unwrap_or(0) })
    }

    /// Returns whether a directory contains this inode.
    pub fn has_name(&self, inode: u64) -> bool {
        let state = self.state.lock();
        state.nodes.values().any(|node| match node {
            Node::Dir(dir) => dir.live.values().any(|named| *named == inode),
            Node::File(_) => false,
        })
    }

    /// Returns how often a file is open.
    pub fn handles(&self, inode: u64) -> u64 {
        self.state.lock().file(inode).map_or(0, |file| file.handles)
    }

    /// Returns the chunks of a file that were ever written. The rest of it is zeros.
    pub fn written(&self, inode: u64) -> Vec<Range<u64>> {
        self.state.lock().file(inode).map(|file| file.written()).unwrap_or_default()
    }

    /// Flips these bits of a byte, as a bad sector does, and returns the byte.
    pub fn damage(&self, path: &Path, offset: u64, bits: u8) -> io::Result<u8> {
        let mut state = self.state.lock();
        let inode = state.find(path)?;
        Ok(state.file(inode)?.damage(offset, bits))
    }

    /// Returns a disk with the files that a process would find on this one.
    #[must_use]
    pub fn copy(&self) -> MemDisk {
        let state = self.state.lock();
        let copy =
            State { nodes: state.nodes.clone(), next_node: state.next_node, ..State::default() };
        let copy = MemDisk { state: Arc::new(Mutex::new(copy)) };
        copy.kill();
        copy
    }
}
