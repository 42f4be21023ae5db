//! The encoding of stored objects: gzip, then optionally encryption. All of it is streamed.

use std::io::{self, Cursor, Read};

use anyhow::{Result, ensure};
use api::mvccpb::Event;
use flate2::read::MultiGzDecoder;
use flate2::{Compression, GzBuilder};
use prost::Message as _;
use ring::digest::{Context, Digest, SHA256};

use crate::encryption::{Key, MAGIC};

const GZIP_MAGIC: &[u8] = &[0x1f, 0x8b];

/// The gzip comment of a snapshot whose manifest and head have a `mac`. Without it, removing that
/// field would make them objects of format 1, which need none.
const MACS: &[u8] = b"mac";

/// The possible ends of an object's key.
pub(crate) const EXTENSIONS: [&str; 2] = ["gz", "gz.enc"];

pub(crate) struct Codec(pub(crate) Option<Key>);

impl Codec {
    pub(crate) fn extension(&self) -> &'static str {
        EXTENSIONS[usize::from(self.0.is_some())]
    }

    /// Identifies the key without revealing it.
    pub(crate) fn key_id(&self) -> Option<String> {
        Some(hex(self.0.as_ref()?.digest(b"key ID")))
    }

    /// With encryption it is keyed, because a reader of the store could otherwise guess values.
    pub(crate) fn digest(&self, bytes: &[u8]) -> String {
        match &self.0 {
            Some(key) => hex(key.digest(bytes)),
            None => hex(ring::digest::digest(&SHA256, bytes)),
        }
    }

    pub(crate) fn events_digest(&self, events: &[Event]) -> String {
        let encoded = events.iter().flat_map(Event::encode_length_delimited_to_vec);
        self.digest(&encoded.collect::<Vec<u8>>())
    }

    /// The form of a state in the objects that are not encrypted.
    pub(crate) fn state_digest(&self, sum: u64) -> String {
        self.digest(format!("state {sum:016x}").as_bytes())
    }

    pub(crate) fn encode<'a>(&self, source: impl Read + 'a) -> Result<Box<dyn Read + 'a>> {
        self.encode_announcing(source, false)
    }

    /// With `macs` and a key, [`Codec::announces_macs`] holds for the result.
    pub(crate) fn encode_announcing<'a>(
        &self,
        source: impl Read + 'a,
        macs: bool,
    ) -> Result<Box<dyn Read + 'a>> {
        let header = if macs && self.0.is_some() {
            GzBuilder::new().comment(MACS)
        } else {
            GzBuilder::new()
        };
        let compressed = header.read(source, Compression::fast());
        Ok(match &self.0 {
            Some(key) => Box::new(key.encrypt(compressed)?),
            None => Box::new(compressed),
        })
    }

    /// Reads the beginning of an object, and fails if it needs another key.
    pub(crate) fn announces_macs(&self, source: impl Read) -> Result<bool> {
        let Some(key) = &self.0 else {
            return self.decode(source).map(|_| false);
        };
        let mut decoder = MultiGzDecoder::new(key.decrypt(source)?);
        decoder.read_exact(&mut [0])?;
        Ok(decoder.header().and_then(|header| header.comment()) == Some(MACS))
    }

    /// Without a key, this also accepts an object that is not compressed, as etcdctl writes it.
    pub(crate) fn decode<'a>(&self, mut source: impl Read + 'a) -> Result<Box<dyn Read + 'a>> {
        if let Some(key) = &self.0 {
            return Ok(Box::new(MultiGzDecoder::new(key.decrypt(source)?)));
        }
        let mut start = Vec::new();
        (&mut source).take(MAGIC.len() as u64).read_to_end(&mut start)?;
        ensure!(
            start != MAGIC,
            "the object is encrypted; set the encryption key in store.encryptionSecretName"
        );
        let is_compressed = start.starts_with(GZIP_MAGIC);
        let whole = Cursor::new(start).chain(source);
        Ok(if is_compressed { Box::new(MultiGzDecoder::new(whole)) } else { Box::new(whole) })
    }
}

/// Computes the SHA-256 of the bytes that are read.
pub(crate) struct Hashing<R> {
    source: R,
    context: Context,
}

impl<R: Read> Hashing<R> {
    pub(crate) fn new(source: R) -> Self {
        Self { source, context: Context::new(&SHA256) }
    }

    /// Reads the rest of the source.
    pub(crate) fn finish(mut self) -> io::Result<Digest> {
        io::copy(&mut self, &mut io::sink())?;
        Ok(self.context.finish())
    }
}

impl<R: Read> Read for Hashing<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.source.read(buffer)?;
        self.context.update(&buffer[..read]);
        Ok(read)
    }
}

pub(crate) fn hex(digest: impl AsRef<[u8]>) -> String {
    digest.as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}
