//! Alarms: problems of single members, replicated to all members.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use api::etcdserverpb::{AlarmMember, AlarmType};
use backend::{Bucket, View, Writer};
use bytes::Bytes;
use parking_lot::RwLock;
use prost::Message;

use crate::Fatal;

/// The active alarms. The applier changes them, other threads read them.
#[derive(Debug, Default)]
pub struct Alarms {
    /// Type and member ID. The type may be one that only a later etcd version has.
    raised: RwLock<BTreeSet<(i32, u64)>>,
}

impl Alarms {
    /// Loads the alarms from the database: each is the key of an empty record.
    ///
    /// # Errors
    /// A damaged record, or a read error.
    pub fn load(view: &View) -> Result<Alarms, Fatal> {
        Ok(Alarms { raised: RwLock::new(load(view)?) })
    }

    /// Replaces the alarms by those of another database.
    ///
    /// # Errors
    /// Those of [`load`](Alarms::load); nothing has changed then.
    pub fn reload(&self, view: &View) -> Result<(), Fatal> {
        *self.raised.write() = load(view)?;
        Ok(())
    }

    /// Returns the alarms of a type, or all for [`AlarmType::None`], ordered by type and member.
    #[must_use]
    pub fn get(&self, alarm: i32) -> Vec<AlarmMember> {
        self.raised
            .read()
            .iter()
            .filter(|(raised, _)| alarm == AlarmType::None as i32 || alarm == *raised)
            .map(|(raised, member)| AlarmMember { member_id: *member, alarm: *raised })
            .collect()
    }

    /// Whether any member has this alarm.
    #[must_use]
    pub fn is_raised(&self, alarm: AlarmType) -> bool {
        let alarm = alarm as i32;
        self.raised.read().range((alarm, 0)..=(alarm, u64::MAX)).next().is_some()
    }

    /// Activates an alarm. Writes nothing if it is already active.
    pub(crate) fn activate(&self, alarm: AlarmMember, writer: &mut Writer) -> AlarmMember {
        if self.raised.write().insert((alarm.alarm, alarm.member_id)) {
            writer.put(Bucket::Alarm, &alarm.encode_to_vec(), Bytes::new());
        }
        alarm
    }

    /// Deactivates an alarm if it is active. Only the given member is affected: zero is not a
    /// wildcard.
    pub(crate) fn deactivate(
        &self,
        alarm: AlarmMember,
        writer: &mut Writer,
    ) -> Option<AlarmMember> {
        let was_raised = self.raised.write().remove(&(alarm.alarm, alarm.member_id));
        was_raised.then(|| {
            writer.delete(Bucket::Alarm, &alarm.encode_to_vec());
            alarm
        })
    }
}

fn load(view: &View) -> Result<BTreeSet<(i32, u64)>, Fatal> {
    let mut raised = BTreeSet::new();
    let mut result = Ok(());
    view.scan(Bucket::Alarm, &[], None, &mut |key, _| match AlarmMember::decode(key) {
        Ok(alarm) => {
            raised.insert((alarm.alarm, alarm.member_id));
            ControlFlow::Continue(())
        }
        Err(error) => {
            result = Err(Fatal::Alarm { key: key.to_vec(), reason: error.to_string() });
            ControlFlow::Break(())
        }
    })?;
    result.map(|()| raised)
}
