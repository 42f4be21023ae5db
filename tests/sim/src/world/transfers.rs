//! The transfer of a snapshot, piece by piece.
//!
//! The sender reads each piece from its pinned database while it continues to commit, and the
//! receiver indexes it at once. A fault of either member or of the network can end the transfer
//! after any piece.

use platform::Rng;
use raftnode::SnapshotSent;
use raftpb::{MemberId, Message, Snapshot};

use super::{Event, World};
use crate::member::Local;
use crate::properties::{Checked, Violation};
use crate::{FAULTS_TO_US, MILLISECOND_US};

/// Longest time between two pieces.
const PIECE_US: u64 = 10 * MILLISECOND_US;

/// A snapshot on its way.
pub(super) struct Transfer {
    /// Unique in the run.
    number: u64,
    message: Message,
    database: backend::Snapshot,
    /// The numbers of the starts of both members at the beginning.
    sender_boot: u64,
    receiver_boot: Option<u64>,
    sent_bytes: u64,
}

impl World {
    pub(super) fn begin_transfer(&mut self, message: Message, database: backend::Snapshot) {
        let transfer = Transfer {
            number: self.queued,
            sender_boot: self.machine(MemberId(message.from)).boot,
            receiver_boot: self.machines.get(&MemberId(message.to)).map(|machine| machine.boot),
            message,
            database,
            sent_bytes: 0,
        };
        let delay = 10 * MILLISECOND_US + self.rng.below(200 * MILLISECOND_US);
        self.after(delay, Event::Piece(Box::new(transfer)));
    }

    pub(super) fn deliver_piece(&mut self, mut transfer: Box<Transfer>) -> Checked {
        let from = MemberId(transfer.message.from);
        let to = MemberId(transfer.message.to);
        if let Some(paused_us) = self.paused_for(to) {
            self.after(paused_us, Event::Piece(transfer));
            return Ok(());
        }
        if !self.is_connected(&transfer) {
            if transfer.sent_bytes > 0 {
                self.counters.reach("transfer interrupted");
            }
            return self.end_transfer(&transfer, false);
        }
        let mut piece = vec![0; 1 + self.rng.below(self.settings.piece_bytes_max) as usize];
        let read = transfer.database.read_at(transfer.sent_bytes, &mut piece);
        let count = read.map_err(|error| Violation::new("node", format!("{from}: {error}")))?;
        piece.truncate(count);
        transfer.sent_bytes += count as u64;
        let mut is_accepted = false;
        self.with(to, |member, context| {
            let message = &transfer.message;
            is_accepted = member.receive_piece(transfer.number, message, &piece, context)?;
            Ok(())
        })?;
        let has_ended = piece.is_empty() || !is_accepted;
        // A member is busy with a whole snapshot for about this long.
        let is_killed = self.rng.one_in(if has_ended { 2 } else { 25 });
        if is_killed && self.now_us < FAULTS_TO_US {
            let delay = self.rng.below(12 * MILLISECOND_US);
            let boot = self.machine(to).boot;
            self.after(delay, Event::End(to, boot));
        }
        if has_ended {
            return self.end_transfer(&transfer, is_accepted);
        }
        let delay = self.rng.below(PIECE_US);
        self.after(delay, Event::Piece(transfer));
        Ok(())
    }

    fn is_connected(&self, transfer: &Transfer) -> bool {
        let from = MemberId(transfer.message.from);
        let to = MemberId(transfer.message.to);
        let runs = |id, boot| {
            let machine = self.machines.get(&id);
            machine.is_some_and(|machine| machine.running.is_some() && Some(machine.boot) == boot)
        };
        self.network.passes(from, to)
            && self.network.passes(to, from)
            && self.has_address_of(from, to)
            && runs(from, Some(transfer.sender_boot))
            && runs(to, transfer.receiver_boot)
    }

    fn end_transfer(&mut self, transfer: &Transfer, ok: bool) -> Checked {
        let from = MemberId(transfer.message.from);
        let to = MemberId(transfer.message.to);
        let bytes = transfer.sent_bytes;
        self.line(format_args!("n{from} → n{to} snapshot, {bytes} bytes, arrives {ok}"));
        let index = transfer.message.snapshot.as_ref().map_or(0, Snapshot::index);
        let sent = Local::SnapshotSent(SnapshotSent { peer: to, index, ok });
        self.after(MILLISECOND_US, Event::Local(from, transfer.sender_boot, sent));
        if !self.machines.contains_key(&to) {
            return Ok(());
        }
        self.with(to, |member, _| {
            member.drop_transfer(transfer.number);
            Ok(())
        })
    }
}
