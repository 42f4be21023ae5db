//! Reads and tests the settings of the member that will serve a mirror, with the code of a start.

use anyhow::{Result, anyhow};
use migrate::{NewMember, Place};

use crate::flags::Given;
use crate::{config, log, ports, sources};

/// See [`migrate::ReadMember`].
pub(crate) fn read(arguments: &[String]) -> Result<Option<NewMember>> {
    let given = Given::from_arguments(arguments).map_err(|error| anyhow!("{error}"))?;
    let mut warnings = Vec::new();
    let given = sources::combine(given, &mut warnings)?;
    if arguments.is_empty() && !given.is_set("data-dir") {
        return Ok(None);
    }
    let config = given.build_with_former_names(&mut warnings, config::build)?;
    let member = &config.member;
    let quota = server::bootstrap::quota(member);
    Ok(Some(NewMember {
        place: Place {
            name: member.cluster.name.clone(),
            peer_urls: member.cluster.advertise_peer_urls.clone(),
            data_dir: member.storage.data_dir.clone(),
            wal_dir: member.storage.wal_dir.clone(),
        },
        in_use_bytes_max: quota.bytes().unwrap_or(u64::MAX),
        file_bytes_max: quota.file_bytes_max(),
        try_start: Box::new(move || {
            log::try_outputs(&config.log)?;
            Ok([warnings.clone(), ports::try_open(&config)?].concat())
        }),
    }))
}
