//! Spreads the connections that publish without keys over the segments of a split queue.
//!
//! A connection moves like a key: a split takes every other one of the parent's connections to the child, and moves no others. So a
//! subscription that keeps the order of keys across a split also keeps that of connections (SP4).

use std::sync::{
    OnceLock,
    atomic::{AtomicU32, Ordering::Relaxed},
};

/// The choices of one connection, one bit for each split of its segment. They are drawn at its first split, so that other connections
/// leave no gaps.
#[derive(Debug, Default)]
pub(crate) struct ChosenSegments(OnceLock<u32>);

impl ChosenSegments {
    /// The connection's segment, given the one before all splits. `splits` has each parent and child, oldest first.
    pub(crate) fn choose(&self, first: u32, splits: &[(u32, u32)], turns: &AtomicU32) -> u32 {
        let (mut segment, mut bit) = (first, 1_u32);
        for &(parent, child) in splits {
            if parent == segment {
                let choices = *self.0.get_or_init(|| turns.fetch_add(1, Relaxed));
                segment = if choices & bit == 0 { parent } else { child };
                bit = bit.rotate_left(1);
            }
        }
        segment
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_split_moves_half_of_the_parents_connections_to_the_child() {
        let (turns, connections) = (AtomicU32::new(0), <[ChosenSegments; 4]>::default());
        let splits = [(0, 1), (1, 2), (0, 3)];
        let expected = [[0, 0, 0, 0], [0, 1, 0, 1], [0, 1, 0, 2], [0, 1, 3, 2]];
        for (count, expected) in expected.into_iter().enumerate() {
            let chosen = connections.each_ref().map(|one| one.choose(0, &splits[..count], &turns));
            assert_eq!(chosen, expected);
        }
    }
}
