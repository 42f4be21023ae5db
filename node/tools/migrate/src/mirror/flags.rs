//! The command line of a mirror.

use std::path::PathBuf;

use anyhow::{Context as _, Result};
use api::etcdserverpb::AlarmType;
use clap::Args;
use replica::member;

use super::new_member::{NO_START, NewMember, Place, ReadMember};

/// Copies a running cluster that Quorate cannot join, with its revisions, leases, users and roles.
///
/// The command follows the source into the data directory of a new cluster with one member, and prints
/// its lag. On SIGUSR1 it stops the writes of the source with an alarm, completes the directory, and
/// exits. Then stop the source, and only then start the member. An interrupted mirror starts again
/// from a new snapshot.
#[derive(Args)]
#[command(args_override_self = true, verbatim_doc_comment)]
pub(crate) struct Flags {
    #[command(flatten)]
    pub(super) source: member::Flags,
    /// The flags of the new member. The mirror reads them, the variables and the configuration file as
    /// the member does, and tests them before the switch
    #[arg(last = true, value_name = "MEMBER_FLAGS", conflicts_with_all = ["data_dir", "wal_dir", "name", "initial_advertise_peer_urls"])]
    member: Vec<String>,
    /// The data directory of the new member, in place of its flags, which are then not tested
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// With --data-dir: the directory of the new member's log, if it has one of its own
    #[arg(long, value_name = "DIR", requires = "data_dir")]
    wal_dir: Option<PathBuf>,
    /// With --data-dir: the name of the new member
    #[arg(long, default_value = "default", requires = "data_dir")]
    name: String,
    /// With --data-dir: the peer URLs of the new member, separated by commas
    #[arg(
        long,
        value_name = "LIST",
        value_delimiter = ',',
        default_value = "http://localhost:2380",
        requires = "data_dir"
    )]
    initial_advertise_peer_urls: Vec<String>,
    /// A text that the source has not used; the new IDs are derived from it
    #[arg(long, value_name = "TEXT", default_value = "quorate-mirror")]
    pub(super) initial_cluster_token: String,
    /// Switch as soon as the mirror has caught up, without SIGUSR1
    #[arg(long)]
    pub(super) switch: bool,
    /// At the switch, raise the alarm CORRUPT in the source, so that no key changes and no lease
    /// expires in it; `etcdctl alarm disarm` ends that. This is the default
    #[arg(long)]
    freeze: bool,
    /// Raise no alarm, because you stop all clients before the switch; a later write is not copied
    #[arg(long, conflicts_with_all = ["freeze", "stop_writes"])]
    no_freeze: bool,
    /// Raise only the alarm NOSPACE, which rejects puts and new leases, but no deletions
    #[arg(long)]
    stop_writes: bool,
    /// Raise the alarm also if the source then checks no permissions, as etcd before 3.5.36
    #[arg(long)]
    pub(super) allow_auth_bypass: bool,
}

impl Flags {
    pub(super) fn alarm(&self) -> Option<AlarmType> {
        if self.no_freeze {
            None
        } else if self.stop_writes && !self.freeze {
            Some(AlarmType::Nospace)
        } else {
            Some(AlarmType::Corrupt)
        }
    }

    pub(super) fn new_member(&self, read: ReadMember) -> Result<NewMember> {
        let Some(data_dir) = &self.data_dir else {
            let member = read(&self.member).context(NO_START)?;
            return Ok(member.ok_or_else(|| {
                cli::usage("give the flags of the new member after `--`, or --data-dir")
            })?);
        };
        Ok(NewMember::untested(Place {
            name: self.name.clone(),
            peer_urls: self.initial_advertise_peer_urls.clone(),
            data_dir: data_dir.clone(),
            wal_dir: self.wal_dir.clone(),
        }))
    }
}
