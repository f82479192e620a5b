//! Ensemble changes: when to search for replacements (EC1), the change itself (EC2 to EC5), and continuing without a replacement
//! (EC7).

use geminga_proto::ids::{EntryId, Incarnation, Slot};
use geminga_runtime::{backoff::Backoff, random::Random};
use tokio::time::Instant;

use super::{
    Action, ChangePlan, Copy, HEALTHY_LOOK_FACTOR, OVERDUE_SHARE, Phase, Poison, SlotState,
    WriterCore,
};
use crate::{
    ensemble::{Available, LedgerAge, zones::has_equal_replacement},
    metadata::{FRAGMENTS_MAX, Fragment, LedgerMetadata, Nonce, Versioned, check_slots},
};

impl WriterCore {
    pub(super) fn is_troubled(&self) -> bool {
        self.slots.iter().any(|slot| slot.failing_since.is_some()) || self.is_pressed()
    }

    pub(super) fn is_pressed(&self) -> bool {
        self.pressed
            || self.held_bytes * 2 >= self.config.writer_bytes_max
            || self.in_flight.len() * 2 >= self.config.writer_entries_max
    }

    /// Whether a pending write set cannot reach Qa with the slots that answer.
    pub(super) fn is_short(&self) -> bool {
        let hopeful = |slot: Slot| self.slots[slot.0].is_hopeful();
        let quorum = self.metadata.value.quorum;
        // If enough slots answer, no entry needs to be examined. One lost bookie must not make each add cost as much as all pending
        // adds.
        !quorum.every_write_set_has(quorum.ack(), hopeful)
            && self.tracker.short_of_quorum(hopeful).is_some()
    }

    fn has_gap(&self) -> bool {
        self.slots.iter().any(|slot| slot.holder.is_none() || slot.suspended || slot.slow)
    }

    /// Whether a slot should get another bookie once there is one.
    pub(super) fn has_wish(&self) -> bool {
        let holds = |bookie: &Incarnation| self.slots.iter().any(|s| s.holder == Some(*bookie));
        self.has_gap() || self.draining.iter().any(holds)
    }

    pub(super) fn wish_interval(&self) -> std::time::Duration {
        self.config.look_interval * if self.has_gap() { 1 } else { HEALTHY_LOOK_FACTOR }
    }

    /// Looks for replacements if it is time to (EC1).
    pub(super) fn evaluate(&mut self, now: Instant) {
        if self.poison.is_some() || self.sealing.is_some() || self.sealed {
            return;
        }
        self.note_overdue(now);
        let short = self.is_short();
        self.short_since = short.then(|| self.short_since.unwrap_or(now));
        if self.phase != Phase::Serving {
            return; // one at a time: further failures are merged into the next round (EC2)
        }
        let urgent = self
            .slots
            .iter()
            .any(|slot| slot.wants_replacement(short, self.is_pressed(), now, &self.config));
        if self.provisional {
            if urgent && now >= self.look_after {
                self.without_replacement(short, false, now);
                self.note_overdue(now); // entries were given up: another one is the oldest now
            }
            self.next_wish = self.next_wish.max(now + self.wish_interval());
        } else if urgent && now >= self.look_after {
            self.look(false);
        } else if now >= self.next_wish && self.has_wish() {
            self.look(true);
        }
    }

    pub(super) fn look(&mut self, hint: bool) {
        self.phase = Phase::Looking;
        self.actions.push(Action::Look { hint });
    }

    /// Notes how long a healthy slot took for an add. A slot that turns out to be slow is replaced as soon as possible (EC1).
    pub(super) fn note_time(&mut self, id: EntryId, slot: Slot, from: Incarnation, now: Instant) {
        let state = &self.slots[slot.0];
        if state.holder != Some(from) || !state.is_hopeful() {
            return; // an add sent again took long for other reasons
        }
        let Some(in_flight) = self.in_flight.get(id) else { return };
        let time = now.saturating_duration_since(in_flight.pushed_at);
        if let Some(slow) = self.slowness.on_answer(slot.0, time, now) {
            let ledger = self.metadata.value.id.0;
            tracing::warn!(ledger, slot = slow, holder = ?self.slots[slow].holder, "bookie is slow");
            self.slots[slow].slow = true;
            self.actions.extend(self.slots[slow].holder.map(Action::Avoid));
            self.next_wish = now;
        }
    }

    /// While half of the memory is used, the oldest entry is overdue if a slot neither answers nor fails (T20). This applies only
    /// to an acknowledged entry: one that no slot has answered says nothing about a single slot, and giving up a copy of it would
    /// free nothing.
    fn note_overdue(&mut self, now: Instant) {
        if self.overdue_at().is_none_or(|at| at > now) {
            return;
        }
        let Some((id, in_flight)) = self.in_flight.oldest() else { return };
        let quorum = self.metadata.value.quorum;
        for (slot, copy) in quorum.write_set(id).zip(&in_flight.copies) {
            if let Copy::Sending(to) = copy
                && self.slots[slot.0].holder == Some(*to)
            {
                self.slots[slot.0].failing_since.get_or_insert(now);
            }
        }
    }

    pub(super) fn overdue_at(&self) -> Option<Instant> {
        let first_unconfirmed = self.tracker.first_unconfirmed();
        let oldest = self.is_pressed().then(|| self.in_flight.oldest())?;
        let (id, oldest) = oldest.filter(|(id, _)| *id < first_unconfirmed)?;
        let quorum = self.metadata.value.quorum;
        let owed_by_healthy = quorum.write_set(id).zip(&oldest.copies).any(|(slot, copy)| {
            matches!(copy, Copy::Sending(to) if self.slots[slot.0].holder == Some(*to))
                && self.slots[slot.0].is_hopeful()
        });
        owed_by_healthy.then(|| oldest.pushed_at + self.config.add_timeout / OVERDUE_SHARE)
    }

    /// The slots to be filled: failing ones first, then those for which a replacement is only desirable. Those are vacant, given up
    /// (EC7), slow, draining or stalled; the last three are replaced at once (EC1), but stay in use while there is no replacement.
    pub(super) fn wanted(&self, short: bool, available: &[Available], now: Instant) -> Vec<usize> {
        let pressed = self.is_pressed();
        let drains = |slot: &SlotState| {
            available.iter().any(|a| a.is_to_be_left() && slot.holder == Some(a.incarnation))
        };
        let urgent = |slot: &SlotState| slot.wants_replacement(short, pressed, now, &self.config);
        let must_go = |slot: &SlotState| slot.holder.is_none() || slot.suspended || drains(slot);
        // Slowness is no reason to give up a zone or a node (EC6).
        let Versioned { value: ledger, create_revision, .. } = &self.metadata;
        let (holders, age) =
            (&ledger.last_fragment().slots, LedgerAge::new(ledger.id, Some(*create_revision)));
        let may_go = |at: usize| has_equal_replacement(ledger.quorum, holders, at, available, age);
        let wishes = |at: &usize| {
            let slot = &self.slots[*at];
            !urgent(slot) && (must_go(slot) || (slot.slow && may_go(*at)))
        };
        let pick = |which: &dyn Fn(&SlotState) -> bool| -> Vec<usize> {
            (0..self.slots.len()).filter(|i| which(&self.slots[*i])).collect()
        };
        let mut wanted = pick(&|slot| urgent(slot) && slot.hard);
        wanted.extend(pick(&|slot| urgent(slot) && !slot.hard));
        wanted.extend((0..self.slots.len()).filter(wishes));
        wanted
    }

    /// Begins an ensemble change (EC3). From here until `change_landed` acks are recorded and nothing is acknowledged (EC2).
    pub(super) fn begin_change(&mut self, chosen: &[(usize, Incarnation)], random: &Random) {
        if self.metadata.value.fragments.len() * 2 >= FRAGMENTS_MAX {
            return self.end(Poison::WriteFailure); // roll to a new ledger instead
        }
        let last = self.metadata.value.last_fragment();
        let mut slots = last.slots.clone();
        for (slot, incarnation) in chosen {
            slots[*slot] = Some(*incarnation);
        }
        debug_assert_eq!(check_slots(self.metadata.value.quorum, &slots), Ok(()), "I9");
        let ended = last.first_entry;
        let first = self.tracker.begin_change();
        let list = self.tracker.is_short(ended, self.tracker.lac());
        self.fruitless = if first == ended { self.fruitless + 1 } else { 0 };
        let fragment = Fragment { first_entry: first, nonce: Nonce(random.uuid()), slots };
        self.phase = Phase::Changing { first };
        self.actions.push(Action::Commit(ChangePlan { fragment, list }));
    }

    /// Applies a committed change: stored acks are compared with the new fragment, and every copy without an ack is sent (EC5).
    pub(super) fn change_landed(
        &mut self,
        metadata: Versioned<LedgerMetadata>,
        first: EntryId,
        now: Instant,
    ) {
        self.metadata = metadata;
        let fragments = self.metadata.value.fragments.clone();
        let holders = self.metadata.value.last_fragment().slots.clone();
        let mut replaced = vec![false; self.slots.len()];
        for (slot, holder) in holders.into_iter().enumerate() {
            if self.slots[slot].holder != holder {
                self.slots[slot] = SlotState::new(holder);
                self.slowness.reset(slot);
                replaced[slot] = true;
            }
        }
        let confirmed = self.tracker.finish_change(fragments);
        if self.poison.is_some() {
            return;
        }
        if self.fruitless > 0 {
            let backoff = Backoff::new(self.config.resend_pause_min, self.config.resend_pause_max);
            self.look_after = now + backoff.nth_pause(self.fruitless);
        }
        let quorum = self.metadata.value.quorum;
        let ids = self.in_flight.ids();
        for id in &ids {
            for (position, slot) in quorum.write_set(*id).enumerate() {
                let Some(in_flight) = self.in_flight.get_mut(*id) else { break };
                if !replaced[slot.0] {
                    continue; // adds that are in flight or waiting there continue
                }
                if *id < first {
                    // Acknowledged in the fragment that ended; that slot's copy is missing there, and listed.
                    if in_flight.copies[position] != Copy::Stored {
                        in_flight.copies[position] = Copy::GivenUp;
                    }
                } else {
                    self.dispatch(*id, slot);
                }
            }
            if *id < first {
                self.resolve(*id);
            }
        }
        self.confirm(&confirmed, now);
    }

    /// Continues without a replacement while every pending write set can reach Qa: gives up overdue copies, and lists the ledger
    /// for repair (EC7). Otherwise the ledger ends with a write failure, unless the store is unreachable: entries that cannot reach
    /// Qa then wait (O3).
    pub(super) fn without_replacement(&mut self, short: bool, store_answers: bool, now: Instant) {
        self.look_after = now + self.config.look_interval / 4;
        if short {
            let soft = |slot: Slot| {
                let state = &self.slots[slot.0];
                state.holder.is_some() && !state.hard
            };
            let hopeless = self.tracker.short_of_quorum(soft).is_some();
            let waited = self
                .short_since
                .is_some_and(|since| now >= since + self.config.short_quorum_timeout);
            if store_answers && (hopeless || waited) {
                self.end(Poison::WriteFailure);
            }
            return;
        }
        let pressed = self.is_pressed();
        for slot in 0..self.slots.len() {
            let state = &self.slots[slot];
            if !state.suspended && state.wants_replacement(false, pressed, now, &self.config) {
                self.suspend(Slot(slot), now);
            }
        }
        self.next_wish = now + self.wish_interval();
    }

    fn suspend(&mut self, slot: Slot, now: Instant) {
        self.list();
        let state = &mut self.slots[slot.0];
        state.suspended = true;
        state.waiting.clear();
        state.probing = None;
        state.retry_at = Some(now + self.config.look_interval);
        let ids = self.in_flight.ids();
        let quorum = self.metadata.value.quorum;
        for id in ids {
            if let (Some(position), Some(in_flight)) =
                (quorum.position(id, slot), self.in_flight.get_mut(id))
                && matches!(in_flight.copies[position], Copy::Sending(_) | Copy::Waiting)
            {
                in_flight.copies[position] = Copy::GivenUp;
                self.resolve(id);
            }
        }
    }
}
