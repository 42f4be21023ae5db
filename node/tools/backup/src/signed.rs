//! JSON objects that the encryption key authenticates: manifests and heads.
//!
//! They are not encrypted, because a deletion and a person must read them without the key.

use std::fmt;

use anyhow::Result;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::codec::Codec;
use crate::store::Store;

const MAC: &str = "mac";
const KEY_ID: &str = "keyID";

/// The error for an object that was changed without the key.
#[derive(Debug)]
pub(crate) struct NotAuthentic(pub(crate) String);

impl std::error::Error for NotAuthentic {}

impl fmt::Display for NotAuthentic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let key = &self.0;
        write!(f, "{key} was changed without the encryption key")
    }
}

impl Store {
    /// Adds the field `mac`, if there is a key.
    pub(crate) fn put_signed(&self, key: &str, value: &impl Serialize) -> Result<()> {
        let mut value = serde_json::to_value(value)?;
        if let Some(mac) = mac(&self.codec, &mut value) {
            value[MAC] = mac.into();
        }
        self.put(key, &serde_json::to_vec_pretty(&value)?[..]).map(drop)
    }

    /// Fails with [`NotAuthentic`] if the field `mac` is wrong. The result has that field only if
    /// it was verified: objects of format 1 lack it, and those of another key cannot be verified.
    pub(crate) fn get_signed<T: DeserializeOwned>(&self, key: &str) -> Result<Option<T>> {
        let Some(mut value) = self.get_json::<Value>(key)? else {
            return Ok(None);
        };
        if let Some(found) = value.as_object_mut().and_then(|all| all.remove(MAC))
            && value[KEY_ID].as_str() == self.codec.key_id().as_deref()
            && let Some(expected) = mac(&self.codec, &mut value)
        {
            anyhow::ensure!(found == expected, NotAuthentic(key.to_owned()));
            value[MAC] = found;
        }
        let parsed = serde_json::from_value(value);
        anyhow::Context::with_context(parsed, || format!("cannot read {key}")).map(Some)
    }
}

/// Covers unknown fields too, so that later versions can add some.
fn mac(codec: &Codec, value: &mut Value) -> Option<String> {
    value.sort_all_objects();
    let text = format!("object {value}");
    codec.0.is_some().then(|| codec.digest(text.as_bytes()))
}
