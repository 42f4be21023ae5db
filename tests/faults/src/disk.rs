//! The disk of a member: ext4 on a loop device. Its image is in memory, so that the runs that share
//! the machine do not slow each other's syncs.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use anyhow::Result;
use rustix::fs::{FallocateFlags, fallocate, major, minor};
use rustix::io::Errno;

use crate::system::{run, text};

/// Room for the segments of the log and the largest database. Only written blocks take memory.
const IMAGE_BYTES: u64 = 1 << 30;

const BLOCK_BYTES: u64 = 4096;

#[derive(Debug)]
pub(crate) struct Disk {
    image: PathBuf,
    pub(crate) mount: PathBuf,
}

impl Disk {
    pub(crate) fn create(member: usize, scratch: &Path) -> Result<Disk> {
        let mount = scratch.join(format!("disk{member}"));
        let disk = Disk { image: mount.with_extension("image"), mount };
        File::create(&disk.image)?.set_len(IMAGE_BYTES)?;
        // No blocks are reserved for root, as whom the member runs.
        run("mkfs.ext4", ["-q", "-m0", "-Elazy_journal_init", &text(&disk.image)])?;
        fs::create_dir(&disk.mount)?;
        disk.mount()?;
        Ok(disk)
    }

    fn mount(&self) -> Result<()> {
        run("mount", ["-o", "loop,noinit_itable", &text(&self.image), &text(&self.mount)])
    }

    /// `major:minor`
    pub(crate) fn device(&self) -> Result<String> {
        let device = fs::metadata(&self.mount)?.dev();
        Ok(format!("{}:{}", major(device), minor(device)))
    }

    pub(crate) fn freeze(&self) -> Result<()> {
        run("fsfreeze", ["--freeze", &text(&self.mount)])
    }

    pub(crate) fn thaw(&self) -> Result<()> {
        run("fsfreeze", ["--unfreeze", &text(&self.mount)])
    }

    /// Has the effect of an I/O error in the journal.
    pub(crate) fn abort(&self) -> Result<()> {
        run("mount", ["-o", "remount,abort", &text(&self.mount)])
    }

    /// Ends [`Disk::abort`]. No process may use the disk.
    pub(crate) fn mount_again(&self) -> Result<()> {
        run("umount", [&self.mount])?;
        self.mount()
    }

    pub(crate) fn fill(&self) -> Result<()> {
        let filler = File::create(self.mount.join("filler"))?;
        let mut step = IMAGE_BYTES;
        while step >= BLOCK_BYTES {
            match fallocate(&filler, FallocateFlags::empty(), filler.metadata()?.len(), step) {
                Err(Errno::NOSPC) => step /= 2,
                result => result?,
            }
        }
        Ok(())
    }

    pub(crate) fn free(&self) -> Result<()> {
        Ok(fs::remove_file(self.mount.join("filler"))?)
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // A process that waits for a frozen file system cannot even be killed. This fails if the file
        // system is not frozen.
        let _ = self.thaw();
    }
}
