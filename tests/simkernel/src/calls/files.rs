//! The calls that open and examine files, and those that take any kind of descriptor.

use std::fs::File;
use std::mem::offset_of;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::rc::Rc;

use platform::{Disk as _, OpenMode};

use super::{Call, Outcome, Stop};
use crate::PAGE_BYTES;
use crate::descriptions::{Object, OpenFile};
use crate::kernel::{Kernel, Notice};
use crate::machine::{DiskFault, DiskOperation};

/// The dynamic linker may read the host's files with these prefixes.
const HOST_PREFIXES: [&str; 3] = ["/lib", "/usr/lib", "/etc/ld.so.cache"];

const MEMORY_INFORMATION: &str = "MemTotal: 8388608 kB\n";

const DISK_BYTES: u64 = 64 << 30;

/// The offset of the name in a `linux_dirent64`.
const NAME_OFFSET: usize = 19;

/// What `stat` returns.
struct Status {
    inode: u64,
    mode: u32,
    links: u32,
    len: u64,
}

impl Kernel {
    pub(super) fn open_file(&mut self, call: &Call) -> Outcome {
        let [directory, path, flags, ..] = call.arguments;
        let flags = flags as i32;
        let path = self.path(call, directory, path)?;
        let disk = self.machines[call.machine].disk.clone();
        let inode = disk.inode(Path::new(&path));
        let object = if HOST_PREFIXES.iter().any(|prefix| path.starts_with(prefix)) {
            Object::Library(Rc::new(File::open(path)?))
        } else if path == "/proc/meminfo" {
            Object::Text(MEMORY_INFORMATION.to_owned())
        } else if inode.as_ref().is_ok_and(|inode| inode.is_dir) {
            Object::Directory { names: disk.read_dir(Path::new(&path))?, path: path.into() }
        } else {
            let mode =
                match flags & (libc::O_ACCMODE | libc::O_CREAT | libc::O_EXCL | libc::O_TRUNC) {
                    libc::O_RDONLY => OpenMode::Read,
                    libc::O_RDWR => OpenMode::ReadWrite,
                    flags if flags == libc::O_RDWR | libc::O_CREAT => OpenMode::Create,
                    flags if flags == libc::O_RDWR | libc::O_CREAT | libc::O_EXCL => {
                        OpenMode::CreateNew
                    }
                    _ => return Err(Stop::Unsupported),
                };
            if inode.is_err() && flags & libc::O_CREAT != 0 {
                self.use_disk(call, &path, DiskOperation::Name)?;
            }
            let handle = disk.open(Path::new(&path), mode)?;
            let inode = disk.inode(Path::new(&path))?.number;
            Object::File(OpenFile { handle, inode, path: path.into() })
        };
        Ok(self.open(call.machine, object))
    }

    pub(super) fn read(&mut self, call: &Call) -> Outcome {
        let [fd, address, ..] = call.arguments;
        let id = self.find(call.machine, fd)?;
        match &mut self.descriptions[id].object {
            Object::Stream(_) => self.read_socket(call, false),
            Object::Counter(0) => Err(Stop::Fails(libc::EAGAIN)),
            Object::Counter(count) => {
                call.memory.set_u64(address, std::mem::take(count));
                Ok(8)
            }
            _ => {
                let len = self.read_at(call, self.descriptions[id].position)?;
                self.descriptions[id].position += len;
                Ok(len)
            }
        }
    }

    pub(super) fn write(&mut self, call: &Call, bytes: &[u8]) -> Outcome {
        let id = self.find(call.machine, call.arguments[0])?;
        match &mut self.descriptions[id].object {
            Object::Stream(socket) => {
                Ok(self.network.send(*socket, bytes, self.now).map_err(Stop::Fails)? as u64)
            }
            Object::Counter(count) => {
                *count += call.memory.u64(call.arguments[1]);
                self.notify(id, libc::EPOLLIN);
                Ok(8)
            }
            Object::Log => {
                if let Some(room) = &mut self.machines[call.machine].log_room {
                    let Some(rest) = room.checked_sub(bytes.len() as u64) else {
                        return Err(self.wait_for_machine(call));
                    };
                    *room = rest;
                }
                let text = String::from_utf8_lossy(bytes).into_owned();
                self.notices.push_back(Notice::Logged { machine: call.machine, text });
                Ok(bytes.len() as u64)
            }
            _ => Err(Stop::Unsupported),
        }
    }

    pub(super) fn control(&mut self, call: &Call) -> Outcome {
        /// From `asm-generic/fcntl.h`; the crate libc lacks it.
        const F_SETSIG: i32 = 10;
        let [fd, command, argument, ..] = call.arguments;
        let id = self.find(call.machine, fd)?;
        match command as i32 {
            libc::F_DUPFD_CLOEXEC => Ok(self.add_descriptor(call.machine, id)),
            libc::F_GETFD | libc::F_SETFD | F_SETSIG => Ok(0),
            libc::F_GETFL if self.descriptions[id].is_nonblocking => {
                Ok((libc::O_RDWR | libc::O_NONBLOCK) as u64)
            }
            libc::F_GETFL => Ok(libc::O_RDWR as u64),
            libc::F_SETFL => {
                self.set_nonblocking(call, fd, argument as i32 & libc::O_NONBLOCK != 0)
            }
            libc::F_OFD_SETLK => self.lock(call, true),
            libc::F_SETLEASE => {
                let inode = self.file(call)?.inode;
                let handles = self.machines[call.machine].disk.handles(inode);
                if handles == 1 { Ok(0) } else { Err(Stop::Fails(libc::EAGAIN)) }
            }
            _ => Err(Stop::Unsupported),
        }
    }

    pub(super) fn set_nonblocking(&mut self, call: &Call, fd: u64, is_set: bool) -> Outcome {
        let id = self.find(call.machine, fd)?;
        self.descriptions[id].is_nonblocking = is_set;
        Ok(0)
    }

    /// A lock lasts until its file is closed.
    pub(super) fn lock(&mut self, call: &Call, is_taken: bool) -> Outcome {
        let is_done = !is_taken || self.file(call)?.handle.try_lock_exclusive()?;
        if is_done { Ok(0) } else { Err(Stop::Fails(libc::EAGAIN)) }
    }

    pub(super) fn seek(&mut self, call: &Call) -> Outcome {
        let [fd, offset, origin, ..] = call.arguments;
        let id = self.find(call.machine, fd)?;
        let position = &mut self.descriptions[id].position;
        *position = match origin as i32 {
            libc::SEEK_SET => offset,
            libc::SEEK_CUR => position.wrapping_add(offset),
            _ => return Err(Stop::Unsupported),
        };
        Ok(*position)
    }

    pub(super) fn list(&mut self, call: &Call) -> Outcome {
        let [fd, address, len, ..] = call.arguments;
        let id = self.find(call.machine, fd)?;
        let description = &mut self.descriptions[id];
        let Object::Directory { names, .. } = &description.object else {
            return Err(Stop::Fails(libc::ENOTDIR));
        };
        let mut entries = Vec::new();
        for name in names.iter().skip(description.position as usize) {
            let entry_bytes = (NAME_OFFSET + name.len() + 1).next_multiple_of(8);
            let end = entries.len() + entry_bytes;
            if end as u64 > len {
                break;
            }
            description.position += 1;
            // The C library skips an entry whose inode is 0.
            entries.extend([description.position.to_le_bytes(); 2].as_flattened());
            entries.extend((entry_bytes as u16).to_le_bytes());
            entries.push(libc::DT_UNKNOWN);
            entries.extend(name.bytes());
            entries.resize(end, 0);
        }
        call.memory.write(address, &entries);
        Ok(entries.len() as u64)
    }

    pub(super) fn status(&mut self, call: &Call) -> Outcome {
        let [fd, second, third, _, fifth, _] = call.arguments;
        let mut memory = call.memory;
        let status = if call.number == libc::SYS_fstat || memory.text(second).is_empty() {
            self.status_of_descriptor(call)?
        } else {
            let path = self.path(call, fd, second)?;
            let inode = self.machines[call.machine].disk.inode(Path::new(&path))?;
            let kind = if inode.is_dir { libc::S_IFDIR | 0o700 } else { libc::S_IFREG | 0o600 };
            Status { inode: inode.number, mode: kind, links: 1, len: inode.len }
        };
        let (address, len, [inode, mode, links, size]) = if call.number == libc::SYS_statx {
            let offsets = [
                offset_of!(libc::statx, stx_ino),
                offset_of!(libc::statx, stx_mode),
                offset_of!(libc::statx, stx_nlink),
                offset_of!(libc::statx, stx_size),
            ];
            (fifth, size_of::<libc::statx>(), offsets)
        } else {
            let offsets = [
                offset_of!(libc::stat, st_ino),
                offset_of!(libc::stat, st_mode),
                offset_of!(libc::stat, st_nlink),
                offset_of!(libc::stat, st_size),
            ];
            let address = if call.number == libc::SYS_fstat { second } else { third };
            (address, size_of::<libc::stat>(), offsets)
        };
        memory.bytes_mut(address, len as u64).fill(0);
        memory.set_u64(address + inode as u64, status.inode);
        memory.set_u32(address + mode as u64, status.mode);
        memory.set_u32(address + links as u64, status.links);
        memory.set_u64(address + size as u64, status.len);
        Ok(0)
    }

    pub(super) fn disk_status(&mut self, call: &Call) -> Outcome {
        let [path, address, ..] = call.arguments;
        let mut memory = call.memory;
        let path = memory.text(path);
        let machine = &self.machines[call.machine];
        machine.disk.inode(Path::new(&path))?;
        let is_full = machine.has_fault(&path, DiskFault::Full);
        let free_bytes = if is_full { 0 } else { DISK_BYTES - machine.disk.used_bytes() };
        memory.bytes_mut(address, size_of::<libc::statfs>() as u64).fill(0);
        for (offset, value) in [
            (offset_of!(libc::statfs, f_bsize), PAGE_BYTES),
            (offset_of!(libc::statfs, f_frsize), PAGE_BYTES),
            (offset_of!(libc::statfs, f_blocks), DISK_BYTES / PAGE_BYTES),
            (offset_of!(libc::statfs, f_bfree), free_bytes / PAGE_BYTES),
            (offset_of!(libc::statfs, f_bavail), free_bytes / PAGE_BYTES),
        ] {
            memory.set_u64(address + offset as u64, value);
        }
        Ok(0)
    }

    /// The file of the call's first argument.
    pub(super) fn file(&mut self, call: &Call) -> Result<OpenFile, Stop> {
        match self.object(call.machine, call.arguments[0])? {
            Object::File(file) => Ok(file.clone()),
            _ => Err(Stop::Fails(libc::EINVAL)),
        }
    }

    /// The working directory is the root.
    pub(super) fn path(&mut self, call: &Call, directory: u64, text: u64) -> Result<String, Stop> {
        let path = call.memory.text(text);
        if path.starts_with('/') || directory as i32 == libc::AT_FDCWD {
            return Ok(path);
        }
        match self.object(call.machine, directory)? {
            Object::Directory { path: directory, .. } => Ok(format!("{directory}/{path}")),
            _ => Err(Stop::Fails(libc::ENOTDIR)),
        }
    }

    fn status_of_descriptor(&mut self, call: &Call) -> Result<Status, Stop> {
        let id = self.find(call.machine, call.arguments[0])?;
        let regular = Status { inode: 0, mode: libc::S_IFREG | 0o600, links: 1, len: 0 };
        Ok(match &self.descriptions[id].object {
            Object::File(file) => Status {
                inode: file.inode,
                links: self.machines[call.machine].disk.has_name(file.inode).into(),
                len: file.handle.len()?,
                ..regular
            },
            // The dynamic linker recognises a library by its inode.
            Object::Library(file) => {
                let metadata = file.metadata()?;
                Status { inode: metadata.ino(), len: metadata.len(), ..regular }
            }
            Object::Directory { .. } => Status { mode: libc::S_IFDIR | 0o700, ..regular },
            Object::Text(_) => regular,
            _ => Status { mode: libc::S_IFIFO | 0o600, ..regular },
        })
    }
}
