//! The upload of a ledger with references (DL7). Its entries pass through a window, in which they get their payloads in any order.
//! The objects hold only ordinary entries.

use std::{collections::VecDeque, sync::Arc};

use bytes::Bytes;
use geminga_ledger::{Entries, bookie_rpc::EntryRange, entry::Entry};
use geminga_proto::ids::EntryId;

use super::{Upload, UploadError};
use crate::{
    entry_header,
    list::Object,
    offload::{
        merge::{LedgerSizes, MemberPlan},
        pass::{self, Membership},
    },
    read::{Place, ordinary_entry},
    resources::{Resources, UPLOAD_READ_BYTES, passes::WantedPayloads, read_memory_bytes},
    staging::{Purpose, Reference, SharedStaging},
};

/// The next entries of the ledger.
#[derive(Default)]
struct Window {
    slots: VecDeque<Slot>,
    /// The size of the slots once they have their payloads.
    bytes: u64,
    /// Read from bookies, and not in the window yet.
    ahead: VecDeque<Entry>,
    /// The first entry that is not read yet.
    next: u64,
}

struct Slot {
    stored: Entry,
    /// The reference, until it is resolved.
    wanted: Option<Reference>,
    payload: Option<Bytes>,
    bytes: u64,
}

impl Upload {
    /// As [`Self::run`], for a ledger with references. It takes its own memory from the budget.
    pub(crate) async fn consolidate(
        mut self,
        resources: Arc<Resources>,
    ) -> Result<Vec<Object>, UploadError> {
        let staging = resources.staging().ok_or(UploadError::NoStaging)?;
        self.view.check_tier().await?;
        let place = self.view.place_of(&self.listed).await?;
        let Some(last) = place.last() else { return Ok(Vec::new()) };
        let plan = self.scan(&resources, &place, last).await?.plan(self.cold.config());
        (self.block_bytes, self.object_bytes) = (plan.block_bytes as usize, plan.object_bytes);
        let joined = match plan.is_alone {
            true => None,
            false => pass::join(&resources, staging, self.segment, plan.memory_bytes).await,
        };
        let (_permit, membership) = match joined {
            Some((permit, membership)) => (permit, Some(membership)),
            None => (resources.offload_bytes.acquire(plan.memory_bytes).await, None),
        };

        let (mut objects, mut window, mut done) = (Vec::new(), Window::default(), 0);
        let mut writing = self.begin(0, EntryId(0), self.listed.base_offset);
        loop {
            let is_last = self.fill(&mut window, &place, last, &plan).await?;
            if window.slots.is_empty() {
                break;
            }
            window.resolve(is_last, membership.as_ref(), staging).await?;
            let entries = self.take_resolved(&mut window)?;
            done += entries.payload_bytes() as u64;
            writing = self.write(writing, &entries, &mut objects).await?;
            self.tell(done);
        }
        drop(membership);
        if !writing.is_empty() {
            objects.push(self.end(writing).await?);
        }
        Ok(objects)
    }

    /// Reads the ledger without its payloads. The charge for its memory then needs no allowance for entries that it does not have.
    async fn scan(
        &self,
        resources: &Resources,
        place: &Place,
        last: EntryId,
    ) -> Result<LedgerSizes, UploadError> {
        let bytes = read_memory_bytes(&resources.config).min(self.listed.bookie_bytes());
        let _permit = resources.offload_bytes.acquire(bytes).await;
        let (mut sizes, mut first) = (LedgerSizes::default(), EntryId(0));
        while first <= last {
            let range = EntryRange { first, last };
            for entry in self.view.entry_run(place, range, UPLOAD_READ_BYTES).await?.each() {
                sizes.add(entry.encoded_len() as u64, self.reference_of(&entry)?);
                first = entry.id.next();
            }
        }
        Ok(sizes)
    }

    fn reference_of(&self, entry: &Entry) -> Result<Option<Reference>, UploadError> {
        entry_header::reference_of(&entry.payload)
            .map_err(|error| UploadError::Entry(self.listed.id, error.to_string()))
    }

    /// Fills the window, and returns whether it reaches the end of the ledger.
    async fn fill(
        &self,
        window: &mut Window,
        place: &Place,
        last: EntryId,
        plan: &MemberPlan,
    ) -> Result<bool, UploadError> {
        while window.bytes < plan.window_bytes {
            if window.ahead.is_empty() && window.next <= last.0 {
                let range = EntryRange { first: EntryId(window.next), last };
                let read = self.view.entry_run(place, range, plan.read_bytes as usize).await?;
                window.next += read.len() as u64;
                window.ahead = read.into_vec().into();
            }
            let Some(stored) = window.ahead.pop_front() else { break };
            let wanted = self.reference_of(&stored)?;
            let own = stored.encoded_len() + size_of::<Slot>();
            let bytes = own as u64 + wanted.map_or(0, |reference| u64::from(reference.length));
            window.bytes += bytes;
            window.slots.push_back(Slot { stored, wanted, payload: None, bytes });
        }
        Ok(window.ahead.is_empty() && window.next > last.0)
    }

    /// Takes the leading entries that need nothing more.
    fn take_resolved(&self, window: &mut Window) -> Result<Entries, UploadError> {
        let mut entries = Vec::new();
        while let Some(slot) = window.slots.pop_front_if(|slot| slot.wanted.is_none()) {
            window.bytes -= slot.bytes;
            let entry = ordinary_entry(&slot.stored, slot.payload);
            entries.push(entry.map_err(|why| UploadError::Entry(self.listed.id, why.to_string()))?);
        }
        Ok(entries.into())
    }
}

impl Window {
    /// Resolves at least one reference, if there is any.
    async fn resolve(
        &mut self,
        is_last: bool,
        membership: Option<&Membership>,
        staging: &SharedStaging,
    ) -> Result<(), UploadError> {
        let mut open: Vec<&mut Slot> =
            self.slots.iter_mut().filter(|slot| slot.wanted.is_some()).collect();
        let references: Vec<Reference> = open.iter().filter_map(|slot| slot.wanted).collect();
        if references.is_empty() {
            return Ok(());
        }
        let shared = match membership {
            Some(pass) => {
                pass.resolve(WantedPayloads { references: references.clone(), is_last }).await
            }
            None => None,
        };
        let payloads = match shared {
            Some(payloads) => payloads,
            None => (0..).zip(staging.resolve(&references, Purpose::Offload).await?).collect(),
        };
        for (at, payload) in payloads {
            (open[at].wanted, open[at].payload) = (None, Some(payload));
        }
        Ok(())
    }
}
