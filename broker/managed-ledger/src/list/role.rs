//! A segment's role in a mirror between clusters, and its cuts (SB2, SB8, SB9). Pure.
//!
//! ```text
//! promoted side   0 1 2 | (lost row)       | n n+1
//! old source      0 1 2 | 3 4 | (lost row) | n n+1      3 and 4 stay stored, and nobody reads them
//!                       offset   next_offset
//! ```

use geminga_proto::{
    ids::Offset,
    storage::v1::{Pairing, SegmentRole, segment_role::Cut},
};

use super::{Counts, List, Listed};

/// The offsets that a forced promotion skips. The old source is assumed to have fewer uncopied messages in a segment.
pub const TERM_OFFSETS: u64 = 1 << 36;

/// The cuts that have offsets, ascending. An empty one only says that its term needs none here.
pub fn cuts(role: &SegmentRole) -> impl Iterator<Item = &Cut> {
    role.cuts.iter().filter(|cut| cut.offset < cut.next_offset)
}

/// The cut that contains the offset.
#[must_use]
pub fn cut_at(role: &SegmentRole, at: Offset) -> Option<&Cut> {
    cuts(role).find(|cut| (cut.offset..cut.next_offset).contains(&at.0))
}

/// The number of offsets of `first..end` that lie in cuts.
#[must_use]
pub fn cut_offsets(role: &SegmentRole, first: u64, end: u64) -> u64 {
    let inside = |cut: &Cut| cut.next_offset.min(end).saturating_sub(cut.offset.max(first));
    cuts(role).map(inside).sum()
}

/// Whether a forced promotion has yet to reach the segment.
#[must_use]
pub fn lacks_term(role: &SegmentRole, pairing: &Pairing) -> bool {
    pairing.terms.iter().any(|term| !knows(role, term.id))
}

fn knows(role: &SegmentRole, term: u64) -> bool {
    role.cuts.iter().any(|cut| cut.term == term)
}

fn empty(term: u64) -> Cut {
    Cut { term, offset: 0, next_offset: 0 }
}

impl List {
    /// The role in this phase. With `skips`, each new term gets a cut at the end of the closed ledgers.
    pub(crate) fn role_in(&self, pairing: &Pairing, skips: bool) -> SegmentRole {
        let (mut role, mut end) = (self.role.clone(), self.closed_end().0);
        (role.phase, role.is_standby) = (pairing.phase, pairing.is_standby);
        for (number, term) in (1u64..).zip(&pairing.terms) {
            if knows(&role, term.id) {
                continue;
            }
            // The source may have cuts of earlier terms, which this copy never reached.
            let skipped = cut_offsets(&role, 0, u64::MAX);
            let length = (number * TERM_OFFSETS).saturating_sub(skipped).max(TERM_OFFSETS);
            let cut = Cut { term: term.id, offset: end, next_offset: end + length };
            end = cut.next_offset;
            role.cuts.push(if skips { cut } else { empty(term.id) });
        }
        role
    }

    /// The role with the other side's cuts, as far as a log that ends at `end` reaches them. Later ones come with the copies.
    ///
    /// # Errors
    /// Why this log cannot become a copy of the other.
    pub(crate) fn role_following(
        &self,
        theirs: &SegmentRole,
        mut end: Offset,
    ) -> Result<SegmentRole, &'static str> {
        if cuts(&self.role).any(|cut| !theirs.cuts.contains(cut)) {
            return Err("it was promoted by force too");
        }
        let mut role = self.role.clone();
        for cut in cuts(theirs).filter(|cut| !self.role.cuts.contains(cut)) {
            if end.0 > cut.next_offset {
                return Err("it has offsets that the other cluster uses for other messages");
            }
            if self.compacted_to.0 > cut.offset {
                return Err("its compacted view covers messages that were never copied");
            }
            if end.0 >= cut.offset {
                role.cuts.push(*cut);
                end = Offset(cut.next_offset);
            }
        }
        Ok(role)
    }

    pub(crate) fn cut_offsets(&self, first: u64, end: u64) -> u64 {
        cut_offsets(&self.role, first, end)
    }

    /// The estimated bytes of a row's messages outside cuts.
    pub(crate) fn uncut_bytes(&self, row: &Listed, counts: &Counts) -> u64 {
        let cut = self.cut_offsets(row.base_offset.0, row.base_offset.0 + counts.records);
        if cut == 0 || row.chapter.is_some() {
            return counts.bytes;
        }
        counts.bytes / counts.records * (counts.records - cut)
    }

    /// Whether the row stands for lost messages, and not for a cut.
    pub(crate) fn has_lost(&self, row: &Listed) -> bool {
        row.is_lost() && cut_at(&self.role, row.base_offset).is_none()
    }
}
