//! Joins the producers of a copy, which knows only their batches, with a snapshot of its source (SB3). Pure.

use geminga_proto::{ids::Offset, storage::v1::DedupSnapshot};

use super::Window;

impl Window {
    /// Becomes the snapshot, plus the batches that were copied after it. This window has seen the batches from `seen_from` on. If the
    /// snapshot is older than that, the higher sequence stays until the next one.
    pub(crate) fn merge(&mut self, snapshot: &DedupSnapshot, seen_from: Offset) {
        let at = Offset(snapshot.next_offset);
        let before = std::mem::replace(self, Self::restore(snapshot, at));
        for (id, mut own) in before.producers {
            let copied = self.producers.get(&id);
            let is_later = match own.recent.back() {
                Some((_, offset)) => *offset >= at,
                None => at < seen_from && copied.is_none_or(|it| it.persisted < own.persisted),
            };
            if !is_later {
                continue;
            }
            if let Some(copied) = copied {
                own.epoch = own.epoch.max(copied.epoch);
                own.stream = own.stream.max(copied.stream);
                if own.checkpoint.is_empty() {
                    own.checkpoint.clone_from(&copied.checkpoint);
                }
            }
            // The source has stored a batch of it since, so it was not fenced.
            own.admitted = self.fence;
            self.producers.insert(id, own);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dedup::ProducerId;

    /// From batches, each with its producer, last sequence and offset.
    fn window(batches: &[(&'static str, u64, u64)]) -> Window {
        let mut window = Window::default();
        for &(name, hi, offset) in batches {
            window.replay(&ProducerId::from(name), false, hi, Offset(offset), 0);
        }
        window
    }

    fn sequences(window: &Window) -> [u64; 4] {
        ["trimmed", "busy", "forgotten", "new"].map(|name| window.stored(&name.into()).0)
    }

    #[test]
    fn only_a_batch_after_the_snapshot_outweighs_it() {
        let source = window(&[("trimmed", 3, 0), ("busy", 4, 5)]).snapshot(Offset(10));
        let mut copy = window(&[("forgotten", 7, 9), ("busy", 5, 10), ("new", 1, 11)]);
        let mut loaded = Window::restore(&copy.snapshot(Offset(12)), Offset(12));
        copy.merge(&source, Offset(0));
        assert_eq!(sequences(&copy), [3, 5, 0, 1]);

        loaded.merge(&source, Offset(12));
        assert_eq!(sequences(&loaded), [3, 5, 7, 1], "a load does not know the offsets");
        loaded.merge(&copy.snapshot(Offset(12)), Offset(12));
        assert_eq!(sequences(&loaded), [3, 5, 0, 1]);
    }
}
