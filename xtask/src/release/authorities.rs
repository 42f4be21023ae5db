//! The certificate authorities that images trust: Mozilla's, in the version that `Cargo.lock` pins.
//!
//! Those of the build machine may include a company's or a proxy's, which an image would publish,
//! and which Pods of backups would trust for their store.

use std::path::Path;

use pem::{EncodeConfig, LineEnding, Pem};

use super::crates::Linked;
use super::toolchain::Architecture;
use crate::Result;
use crate::paths::read;

/// The crate that has the certificates.
pub(crate) const CRATE: &str = "webpki-root-certs";

pub(crate) struct Authorities {
    /// The certificates as PEM.
    pub(crate) bundle: Vec<u8>,
    /// The licence requires its text next to the data.
    pub(crate) license: Vec<u8>,
    pub(crate) version: String,
}

impl Authorities {
    /// Asks cargo for the version and the licence of the crate.
    pub(crate) fn read() -> Result<Self> {
        let triple = Architecture::host()?.triple();
        let linked = Linked::read("xtask", &["--package=xtask".to_owned()], &triple)?;
        let krate = linked.crates.values().find(|krate| krate.field("name") == CRATE);
        let krate = krate.ok_or(format!("cargo tree has no crate {CRATE}"))?;
        let roots = webpki_root_certs::TLS_SERVER_ROOT_CERTS.iter();
        let roots: Vec<Pem> = roots.map(|root| Pem::new("CERTIFICATE", root.to_vec())).collect();
        let config = EncodeConfig::new().set_line_ending(LineEnding::LF);
        Ok(Self {
            bundle: pem::encode_many_config(&roots, config).into_bytes(),
            license: read(&Path::new(krate.field("manifest_path")).with_file_name("LICENSE"))?,
            version: krate.field("version").to_owned(),
        })
    }
}
