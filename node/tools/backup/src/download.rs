//! A download that continues after interruptions.
//!
//! The library does that too, but only in the first minutes and for a fixed number of them.

use std::io::{self, Read};

use bytes::{Buf as _, Bytes};
use futures::StreamExt as _;
use futures::stream::BoxStream;
use object_store::{GetOptions, GetRange, GetResult, ObjectMeta, ObjectStore};

use crate::advice::Advisor;
use crate::one_line;
use replica::wait;

/// A download fails after this many requests in a row without a new byte. The library repeats each.
const FRUITLESS_MAX: u32 = 3;

/// An object that is being read. After an error all reads fail, so that an interrupted download is
/// not taken for a truncated object.
pub(crate) struct Download<'a> {
    objects: &'a dyn ObjectStore,
    advisor: &'a Advisor,
    pub(crate) meta: ObjectMeta,
    stream: BoxStream<'static, object_store::Result<Bytes>>,
    received: u64,
    rest: Bytes,
    error: Option<String>,
}

impl<'a> Download<'a> {
    pub(crate) fn new(
        objects: &'a dyn ObjectStore,
        advisor: &'a Advisor,
        found: GetResult,
    ) -> Self {
        Self {
            objects,
            advisor,
            meta: found.meta.clone(),
            stream: found.into_stream().fuse().boxed(),
            received: 0,
            rest: Bytes::new(),
            error: None,
        }
    }

    pub(crate) fn size(&self) -> u64 {
        self.meta.size
    }

    fn next_bytes(&mut self) -> Result<Bytes, String> {
        let mut fruitless = 0;
        loop {
            let cause = match wait(self.stream.next()) {
                Some(Ok(bytes)) => return Ok(bytes),
                Some(Err(error)) => one_line(&error.into()),
                None => "the response has ended early".to_owned(),
            };
            if fruitless == FRUITLESS_MAX {
                return Err(cause);
            }
            fruitless += 1;
            let options = GetOptions {
                range: Some(GetRange::Offset(self.received)),
                ..GetOptions::default()
            };
            self.stream = match wait(self.objects.get_opts(&self.meta.location, options)) {
                Ok(found)
                    if (&found.meta.e_tag, found.meta.size)
                        != (&self.meta.e_tag, self.meta.size) =>
                {
                    return Err("the object was replaced".to_owned());
                }
                Ok(found) => found.into_stream().fuse().boxed(),
                Err(error) => futures::stream::iter([Err(error)]).boxed(),
            };
        }
    }
}

impl Read for Download<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.rest.is_empty() && self.received < self.meta.size {
            if let Some(error) = &self.error {
                return Err(io::Error::other(format!(
                    "the download was interrupted after {} of {} bytes: {error}",
                    self.received, self.meta.size
                )));
            }
            match self.next_bytes() {
                Ok(bytes) => {
                    self.received += bytes.len() as u64;
                    self.rest = bytes;
                }
                Err(error) => self.error = Some(self.advisor.explain("read", &error)),
            }
        }
        (&mut self.rest).reader().read(buffer)
    }
}
