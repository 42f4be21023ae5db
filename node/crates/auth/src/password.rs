//! Hashes of passwords: bcrypt, in the form that etcd stores.

use api::Error;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bcrypt::Version;

/// A longer password is rejected, because bcrypt ignores the rest.
pub const PASSWORD_BYTES_MAX: usize = 72;

/// Checks the length of a new password.
///
/// # Errors
/// The password has more than [`PASSWORD_BYTES_MAX`] bytes.
pub fn check_password(password: &str) -> Result<(), Error> {
    if password.len() > PASSWORD_BYTES_MAX {
        // Go's text.
        let text = "bcrypt: password length exceeds 72 bytes";
        return Err(Error::Other(text.into()));
    }
    Ok(())
}

/// Hashes a password. This takes about 50 ms at the default cost of 10, and twice as long for each
/// step more.
///
/// # Errors
/// The password has more than [`PASSWORD_BYTES_MAX`] bytes, or the cost is not within 4 to 31.
pub(crate) fn hash_password(password: &str, cost: u32, salt: [u8; 16]) -> Result<String, Error> {
    check_password(password)?;
    bcrypt::hash_with_salt(password, cost, salt)
        .map(|hash| hash.format_for_version(Version::TwoA))
        .map_err(|error| Error::Other(error.to_string().into()))
}

/// Hashes a password for the field `hashed_password` of a request.
///
/// # Errors
/// Those of [`hash_password`].
pub fn encode_password(password: &str, cost: u32, salt: [u8; 16]) -> Result<String, Error> {
    hash_password(password, cost, salt).map(|hash| STANDARD.encode(hash))
}

/// Whether a password belongs to a hash. Takes as long as [`hash_password`].
#[must_use]
pub fn verify_password(password: &str, hash: &[u8]) -> bool {
    std::str::from_utf8(hash).is_ok_and(|hash| bcrypt::verify(password, hash).unwrap_or(false))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_verified_with_its_hash() {
        let hash = hash_password("secret", 4, [7; 16]).expect("a hash");
        assert!(hash.starts_with("$2a$04$"), "{hash}");
        assert!(verify_password("secret", hash.as_bytes()));
        assert!(!verify_password("Secret", hash.as_bytes()));
        assert!(!verify_password("", b""));
        assert!(!verify_password("", b"$2a$04$"));
    }

    /// By `golang.org/x/crypto/bcrypt`.
    #[test]
    fn hashes_of_etcd_are_accepted() {
        let hash = b"$2a$04$9lZ/HRYd7YeBnQP4RUVfg.lpXk6lGTDT3ycCA6S3AFGonAYFN5.dy";
        assert!(verify_password("123", hash));
    }

    #[test]
    fn a_password_that_bcrypt_would_cut_is_rejected() {
        let longest = "x".repeat(PASSWORD_BYTES_MAX);
        assert!(hash_password(&longest, 4, [0; 16]).is_ok());
        let error = hash_password(&format!("{longest}x"), 4, [0; 16]).expect_err("too long");
        assert_eq!(error.to_string(), "bcrypt: password length exceeds 72 bytes");
    }
}
