//! Free space of a file system.

use std::io;
use std::path::Path;

/// Returns the free bytes, for an unprivileged process, of the file system that holds `path`. The
/// path must exist.
pub fn free_bytes(path: &Path) -> io::Result<u64> {
    let stats = rustix::fs::statvfs(path)?;
    Ok(stats.f_bavail.saturating_mul(stats.f_frsize))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn free_bytes_needs_an_existing_path() {
        assert!(free_bytes(Path::new("/")).is_ok());
        let missing = free_bytes(Path::new("/no such name")).expect_err("the path does not exist");
        assert_eq!(missing.kind(), io::ErrorKind::NotFound);
    }
}
