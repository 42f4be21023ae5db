//! The client that takes backups. A backup must have everything that its member has served before.

use std::path::Path;

use api::Error;
use api::etcdserverpb as pb;
use api::etcdserverpb::request_op::Request as Op;
use bytes::Bytes;
use platform::{Disk as _, OpenMode};
use simkernel::MachineId;
use testplatform::MemDisk;

use super::any_member;
use super::channel::Channel;
use super::connection::Connection;
use crate::calls::{Request, Response};
use crate::cluster::{DATABASE, SNAP};
use crate::properties::Observation;
use crate::{SECOND_US, workloads};

/// Longest time between two backups, and of one.
const PAUSE_US: u64 = 60 * SECOND_US;
const TIMEOUT_US: u64 = 20 * SECOND_US;

/// The SHA-256 after the database.
const HASH_BYTES: usize = 32;

pub(super) async fn take_often(channel: Channel) {
    let world = &channel.world;
    loop {
        world.sleep(world.between(0..PAUSE_US)).await;
        if !world.has_faults() {
            return;
        }
        take(channel.clone(), any_member(world)).await;
    }
}

pub(super) async fn take(channel: Channel, machine: MachineId) {
    let world = &channel.world;
    let read = Op::RequestRange(workloads::range("absent".into(), Bytes::new()));
    let Ok(Response::Kv(revision, _)) = channel.call_as_root(machine, Request::Kv(read)).await
    else {
        return;
    };
    let Some(Ok(bytes)) = world.within(TIMEOUT_US, receive(&channel, machine)).await else {
        return;
    };
    world.line(format_args!("n{machine} has sent a backup after revision {revision}"));
    world.reach("backup taken");
    // A damaged log may seem to end earlier.
    let revision_min = if world.cluster.borrow().nodes[&machine].is_lost { 0 } else { revision };
    let disk = MemDisk::new();
    let file = disk.create_dir_all(Path::new(SNAP));
    let file = file.and_then(|()| disk.open(Path::new(DATABASE), OpenMode::Create));
    let database = &bytes[..bytes.len().saturating_sub(HASH_BYTES)];
    file.and_then(|file| file.write_all_at(database, 0)).expect("this disk has no faults");
    world.observe(Observation::Store { machine, disk, revision_min, may_be_damaged: false });
}

async fn receive(channel: &Channel, machine: MachineId) -> Result<Vec<u8>, Error> {
    let world = &channel.world;
    let (connection, _) = Connection::open(world, machine, 64 << 10, true).await?;
    let token = world.root.borrow().as_ref().map(|login| login.token.clone());
    let (mut requests, mut responses) =
        connection.call("etcdserverpb.Maintenance/Snapshot", token.as_deref(), None).await?;
    requests.send(&(), true);
    let mut bytes = Vec::new();
    while let Some(part) = responses.next::<pb::SnapshotResponse>().await? {
        bytes.extend(part.blob);
        // The member goes on while it keeps the pages of the backup.
        if world.one_in(8) {
            world.sleep(world.between(0..2 * SECOND_US)).await;
        }
    }
    Ok(bytes)
}
