//! The time zone of this machine.

use std::mem::MaybeUninit;

/// The seconds by which local time is ahead of UTC at a Unix time, according to `TZ` or
/// `/etc/localtime`; zero if that is unknown.
pub fn local_offset_seconds(unix_seconds: i64) -> i32 {
    let mut time = MaybeUninit::<libc::tm>::uninit();
    // SAFETY: both pointers are valid; the structure is read only after the call has filled it.
    #[expect(unsafe_code, reason = "std has no time zones, and the C library reads them")]
    let time = unsafe {
        if libc::localtime_r(&raw const unix_seconds, time.as_mut_ptr()).is_null() {
            return 0;
        }
        time.assume_init()
    };
    i32::try_from(time.tm_gmtoff).unwrap_or(0)
}
