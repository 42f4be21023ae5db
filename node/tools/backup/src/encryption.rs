//! Authenticated encryption of a stream, with AES-256-GCM.
//!
//! ```text
//! magic | salt | chunk 0, tag | chunk 1, tag | … | a shorter last chunk, tag
//! ```
//!
//! Each object has its own key, derived from the user's key and the random salt, so the number of a
//! chunk can be its nonce. Chunks therefore cannot be reordered or taken from another object. Only
//! the last chunk is not full, and it exists even if it is empty, so a truncation is detected.

use std::io::{self, Cursor, Read};
use std::path::Path;

use anyhow::{Context as _, Result, anyhow, ensure};
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce};
use ring::hkdf::{HKDF_SHA256, Salt};
use ring::hmac;
use ring::rand::{SecureRandom as _, SystemRandom};

use crate::advice::read_secret;

/// The last byte is the version of the format.
pub(crate) const MAGIC: &[u8; 8] = b"QUORATE\x01";
const SALT_BYTES: usize = 32;
const CHUNK_BYTES: usize = 64 << 10;
const TAG_BYTES: usize = 16;

/// A shorter key is probably a password, which HKDF does not protect against guessing.
pub(crate) const KEY_BYTES_MIN: usize = 32;

/// The user's key.
pub(crate) struct Key(Vec<u8>);

impl Key {
    pub(crate) fn read(file: &Path) -> Result<Self> {
        let bytes = read_secret(file, "the encryption key", "store.encryptionSecretName")?;
        ensure!(
            bytes.len() >= KEY_BYTES_MIN,
            "the encryption key has {} bytes, expected at least {KEY_BYTES_MIN}; create one with `head -c 32 /dev/urandom | base64`",
            bytes.len()
        );
        // A key that is typed in again after a disaster may gain or lose a line break.
        Ok(Self(bytes.trim_ascii_end().to_vec()))
    }

    /// A digest that nobody can compute without the key.
    pub(crate) fn digest(&self, bytes: &[u8]) -> hmac::Tag {
        hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &self.0), bytes)
    }

    pub(crate) fn encrypt<R: Read>(&self, source: R) -> Result<Chunks<R>> {
        let salt = random::<SALT_BYTES>()?;
        let mut chunks = self.chunks(source, &salt, Direction::Encrypt)?;
        chunks.output = Cursor::new([&MAGIC[..], &salt].concat());
        Ok(chunks)
    }

    pub(crate) fn decrypt<R: Read>(&self, mut source: R) -> Result<Chunks<R>> {
        let mut header = [0; MAGIC.len() + SALT_BYTES];
        source.read_exact(&mut header).context("cannot read the header")?;
        let salt = header
            .strip_prefix(MAGIC)
            .context("an encryption key is set, but the object is not encrypted; remove store.encryptionSecretName")?;
        self.chunks(source, salt, Direction::Decrypt)
    }

    fn chunks<R>(&self, source: R, salt: &[u8], direction: Direction) -> Result<Chunks<R>> {
        let secret = Salt::new(HKDF_SHA256, salt).extract(&self.0);
        let info = [&MAGIC[..]];
        let key = secret.expand(&info, &AES_256_GCM).map_err(|_| anyhow!("cannot derive a key"))?;
        Ok(Chunks {
            source,
            key: LessSafeKey::new(key.into()),
            direction,
            number: 0,
            output: Cursor::default(),
            ended: false,
        })
    }
}

enum Direction {
    Encrypt,
    Decrypt,
}

/// A stream that is encrypted or decrypted while it is read.
pub(crate) struct Chunks<R> {
    source: R,
    key: LessSafeKey,
    direction: Direction,
    number: u64,
    output: Cursor<Vec<u8>>,
    ended: bool,
}

impl<R: Read> Chunks<R> {
    fn next_chunk(&mut self) -> io::Result<()> {
        let full = match self.direction {
            Direction::Encrypt => CHUNK_BYTES,
            Direction::Decrypt => CHUNK_BYTES + TAG_BYTES,
        };
        let mut chunk = Vec::with_capacity(CHUNK_BYTES + TAG_BYTES);
        let read = (&mut self.source).take(full as u64).read_to_end(&mut chunk)?;
        let mut nonce = [0; NONCE_LEN];
        nonce[4..].copy_from_slice(&self.number.to_be_bytes());
        let nonce = Nonce::assume_unique_for_key(nonce);
        match self.direction {
            Direction::Encrypt => self
                .key
                .seal_in_place_append_tag(nonce, Aad::empty(), &mut chunk)
                .map_err(|_| io::Error::other("cannot encrypt"))?,
            Direction::Decrypt => {
                let why = match self.number {
                    0 => "cannot decrypt: the encryption key is wrong, or the object is damaged",
                    _ => "cannot decrypt: the object is damaged or truncated",
                };
                let plain = self.key.open_in_place(nonce, Aad::empty(), &mut chunk);
                let length = plain.map_err(|_| io::Error::other(why))?.len();
                chunk.truncate(length);
            }
        }
        self.number += 1;
        self.ended = read < full;
        self.output = Cursor::new(chunk);
        Ok(())
    }
}

impl<R: Read> Read for Chunks<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.output.position() == self.output.get_ref().len() as u64 && !self.ended {
            self.next_chunk()?;
        }
        self.output.read(buffer)
    }
}

/// Bytes from the system's secure generator.
pub(crate) fn random<const N: usize>() -> Result<[u8; N]> {
    let mut bytes = [0; N];
    let filled = SystemRandom::new().fill(&mut bytes);
    filled.map_err(|_| anyhow!("the system provides no random numbers"))?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all(stream: Result<impl Read>) -> Result<Vec<u8>> {
        let mut bytes = Vec::new();
        stream?.read_to_end(&mut bytes)?;
        Ok(bytes)
    }

    #[test]
    fn streams_of_all_lengths_are_decrypted() {
        let key = Key(vec![1; 32]);
        for length in [0, 1, CHUNK_BYTES - 1, CHUNK_BYTES, CHUNK_BYTES + 1, 3 * CHUNK_BYTES] {
            let plain: Vec<u8> = (0..length).map(|at| (at % 251) as u8).collect();
            let sealed = all(key.encrypt(&plain[..])).unwrap();
            assert_eq!(all(key.decrypt(&sealed[..])).unwrap(), plain);
            assert_ne!(all(key.encrypt(&plain[..])).unwrap(), sealed);
            assert!(all(Key(vec![2; 32]).decrypt(&sealed[..])).is_err());
        }
    }

    #[test]
    fn missing_reordered_and_additional_chunks_are_detected() {
        let key = Key(vec![1; 32]);
        let sealed = all(key.encrypt(&vec![7; 2 * CHUNK_BYTES][..])).unwrap();
        let (header, rest) = sealed.split_at(MAGIC.len() + SALT_BYTES);
        let chunks: Vec<&[u8]> = rest.chunks(CHUNK_BYTES + TAG_BYTES).collect();
        for order in [&[][..], &[0], &[0, 1], &[0, 2], &[1, 0, 2], &[0, 1, 2, 2]] {
            let mut changed = header.to_vec();
            changed.extend(order.iter().flat_map(|at: &usize| chunks[*at]));
            assert!(all(key.decrypt(&changed[..])).is_err(), "{order:?}");
        }
    }
}
