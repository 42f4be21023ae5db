//! Returns unused memory to the operating system.
//!
//! The allocator keeps freed memory for later allocations. After a burst of large values a member
//! would therefore keep its peak memory use permanently. To prevent this, the committer's thread
//! returns free pages to the system every few seconds.
//!
//! That does not reach the free end of a thread's arena, which glibc returns only when it exceeds a
//! threshold. By default the threshold rises with the largest block that was ever freed, up to
//! 64 MiB for each of eight arenas per core, so a member sets a fixed one.

/// The free end of an arena is returned when it is larger. Smaller buffers are reused without page
/// faults.
#[cfg(all(target_os = "linux", target_env = "gnu"))]
const ARENA_END_BYTES_MAX: i32 = 256 << 10;

/// Larger blocks get mappings of their own. A fixed threshold for the end of an arena also fixes
/// this one, which would stay at 128 KiB; this is the most to which glibc raises it by itself.
#[cfg(all(target_os = "linux", target_env = "gnu"))]
const ARENA_BLOCK_BYTES_MAX: i32 = 32 << 20;

/// Limits the free memory that each arena keeps, unless the environment configures that. Must be
/// called before the first thread starts.
pub fn limit_unused_memory() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    {
        let tunables = std::env::var("GLIBC_TUNABLES").unwrap_or_default();
        let is_set = |name: &str| {
            std::env::var_os(format!("MALLOC_{}_", name.to_uppercase())).is_some()
                || tunables.contains(name)
        };
        if is_set("trim_threshold") || is_set("mmap_threshold") {
            return;
        }
        // SAFETY: mallopt takes numbers, and no other thread allocates yet. A value that it rejects
        // leaves the default.
        #[expect(unsafe_code, reason = "mallopt is a function of glibc's allocator")]
        unsafe {
            libc::mallopt(libc::M_MMAP_THRESHOLD, ARENA_BLOCK_BYTES_MAX);
            libc::mallopt(libc::M_TRIM_THRESHOLD, ARENA_END_BYTES_MAX);
        }
    }
}

/// Returns freed memory to the system if the allocator supports it. With a heap of gigabytes this
/// takes tens of milliseconds, for a part of which other threads may wait to allocate.
pub fn release_unused_memory() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    {
        // SAFETY: malloc_trim takes a number, may be called from any thread at any time, and
        // releases only memory that is free in the allocator.
        #[expect(unsafe_code, reason = "malloc_trim is a function of glibc's allocator")]
        unsafe {
            libc::malloc_trim(0);
        }
    }
}
