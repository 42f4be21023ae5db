//! Reads the settings of the member that `quorate repair` replaces, with the code of a start.

use anyhow::{Result, anyhow, ensure};
use repair::{Certificates, Settings};
use tls::Address;

use crate::discover::{self, Discovery};
use crate::flags::Given;
use crate::security::Security;
use crate::{config, sources};

/// See [`repair::ReadSettings`].
pub(crate) fn read(arguments: &[String]) -> Result<Settings> {
    let given = Given::from_arguments(arguments).map_err(|error| anyhow!("{error}"))?;
    // The member logs them at each start.
    let mut warnings = Vec::new();
    let given = sources::combine(given, &mut warnings)?;
    let mut config = given.build_with_former_names(&mut warnings, config::build)?;
    let member = &mut config.member;
    // Without its settings, or in another working directory, an intact member would look lost.
    ensure!(
        !given.text("data-dir").is_empty() || member.storage.data_dir.exists(),
        "they have no --data-dir, and the default {} does not exist; give the member's flags after `--`, or set its ETCD_ variables",
        member.storage.data_dir.display()
    );
    // The discovery service is only for a new cluster. Without DNS, the database may have the peers.
    if let Some(records @ Discovery::Srv(_)) = &config.discovery {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let lookup = discover::find_members(records, &mut member.cluster, &mut member.transport);
        let _ = runtime.block_on(lookup);
    }
    let peer_addresses = config.listeners.peer.iter().filter_map(|listen| match listen.address {
        Address::Tcp(address) => Some(address),
        Address::Unix(_) => None,
    });
    Ok(Settings {
        peer_addresses: peer_addresses.collect(),
        certificates: [&config.client_security, &config.peer_security].map(certificates),
        member: config.member,
    })
}

fn certificates(security: &Security) -> Certificates {
    let settings = &security.settings;
    let pair = settings.client_certificate.as_ref().or(settings.certificate.as_ref());
    Certificates {
        authority: settings.trusted_ca_file.clone(),
        cert: pair.map(|pair| pair.cert.clone()),
        key: pair.map(|pair| pair.key.clone()),
    }
}
