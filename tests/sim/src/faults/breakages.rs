//! The deliberate faults of [`Breakage`] that happen at one moment.

use std::rc::Rc;

use api::etcdserverpb as pb;
use api::etcdserverpb::alarm_request::AlarmAction;
use bytes::Bytes;
use simkernel::DiskFault;

use super::conditions::{impose, isolate};
use super::crashes::{Crash, crash};
use super::database;
use crate::calls::Request;
use crate::clients::{self, Channel};
use crate::cluster::{DATA, Effect};
use crate::world::World;
use crate::{Breakage, FAULTS_TO_US, SECOND_US, workloads};

/// The first members have elected a leader by then.
const AT_US: u64 = 3 * SECOND_US;

/// No workload writes this key or this value.
const MARKED: Bytes = Bytes::from_static(b"marked record");

pub(super) async fn run(world: Rc<World>) {
    world.sleep(AT_US).await;
    let channel = Channel::new(&world);
    match world.options.breakage {
        Breakage::NoSync => {
            for machine in 1..=world.settings.members {
                crash(&world, machine, Crash::PowerCut, 0);
            }
        }
        Breakage::FalseAlarm => {
            let alarm = pb::AlarmRequest {
                action: AlarmAction::Activate.into(),
                alarm: pb::AlarmType::Nospace.into(),
                member_id: 1,
            };
            // Another seed is tried if it fails.
            let _ = channel.call_as_root(1, Request::Alarm(alarm)).await;
        }
        Breakage::ChangedRecord => {
            let _ = channel
                .call_as_root(1, Request::Kv(workloads::put("marked".into(), MARKED, 0)))
                .await;
            // Until the record is in the file.
            let _ = channel.call_as_root(1, Request::Defragment).await;
            database::strip_checksums(&world, 1);
            database::change(&world, 1, &MARKED);
            world.sleep(3 * SECOND_US).await;
            clients::compare_hashes(&channel, &[1, 2, 3], world.revision.get()).await;
        }
        Breakage::Stuck => {
            let effects = vec![Effect::Pause(1), Effect::Pause(2)];
            impose(&world, Vec::new(), effects, FAULTS_TO_US).await;
        }
        Breakage::NoWithdrawal => isolate(&world, 1, FAULTS_TO_US).await,
        Breakage::NoRelay => {
            let hangs = Effect::Disk { machine: 1, prefix: DATA, fault: DiskFault::Hangs };
            impose(&world, vec![1], vec![hangs], FAULTS_TO_US).await;
        }
        _ => {}
    }
}
