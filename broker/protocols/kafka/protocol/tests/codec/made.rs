//! Generates random messages from a seed.

use bytes::Bytes;
use geminga_kafka_protocol::{
    Code,
    wire::{Nullable, Records, Text},
};

/// SplitMix64.
pub(crate) struct Rng(pub(crate) u64);

impl Rng {
    pub(crate) fn bits(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ self.0 >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ mixed >> 31
    }

    pub(crate) fn below(&mut self, bound: usize) -> usize {
        (self.bits() % bound as u64) as usize
    }

    pub(crate) fn pick<'a, T>(&mut self, all: &'a [T]) -> &'a T {
        &all[self.below(all.len())]
    }

    /// Without signs that `Debug` uses. Lengths lie on both sides of a varint's second byte, and of what is written without a copy.
    fn word(&mut self) -> String {
        let length = match self.below(200) {
            0 => 3_000,
            1..5 => 125 + self.below(5),
            _ => self.below(6),
        };
        (0..length).map(|_| *self.pick(&['a', 'B', 'c', '7', '-', '.', 'ü'])).collect()
    }
}

/// Generates a random value for each field that the version has.
pub(crate) trait Made {
    fn made(rng: &mut Rng, version: i16) -> Self;
}

macro_rules! leaves {
    ($($type:ty: |$rng:ident| $made:expr,)*) => {$(
        impl Made for $type {
            fn made($rng: &mut Rng, _: i16) -> Self {
                $made
            }
        }
    )*};
}

leaves! {
    bool: |rng| rng.below(2) == 1,
    i8: |rng| rng.bits() as i8,
    i16: |rng| rng.bits() as i16,
    i32: |rng| rng.bits() as i32,
    i64: |rng| rng.bits() as i64,
    u128: |rng| u128::from(rng.bits()) << 64 | u128::from(rng.bits()),
    Code: |rng| Code(rng.bits() as i16),
    String: |rng| rng.word(),
    Text: |rng| rng.word().into(),
    Bytes: |rng| rng.word().into(),
    Records: |rng| Records(Some(Bytes::from(rng.word())).into_iter().filter(|bytes| !bytes.is_empty()).collect()),
}

impl<T: Made> Made for Vec<T> {
    fn made(rng: &mut Rng, version: i16) -> Self {
        let mut items = Self::new();
        for _ in 0..rng.below(4) {
            items.push(T::made(rng, version));
        }
        items
    }
}

impl<T: Made> Made for Option<T> {
    fn made(rng: &mut Rng, version: i16) -> Self {
        if rng.below(4) == 0 { None } else { Some(T::made(rng, version)) }
    }
}

impl<T: Made> Made for Nullable<T> {
    fn made(rng: &mut Rng, version: i16) -> Self {
        Self(Made::made(rng, version))
    }
}

macro_rules! structures {
    ($($(#[$doc:meta])* $name:ident { $($field:ident: $type:ty $([$versions:expr])? $(= $default:expr)?,)* }
        $(+ { $($tag:literal $tagged:ident: $tagged_type:ty [$tagged_versions:expr] $(= $absent:expr)?,)* })?)*) => {$(
        impl $crate::made::Made for geminga_kafka_protocol::messages::$name {
            fn made(rng: &mut $crate::made::Rng, version: i16) -> Self {
                let mut made = Self::default();
                $(if structures!(@has version $($versions)?) {
                    made.$field = $crate::made::Made::made(rng, version);
                })*
                $($(if structures!(@has version $tagged_versions) {
                    made.$tagged = $crate::made::Made::made(rng, version);
                })*)?
                made
            }
        }
    )*};
    (@has $version:ident) => { true };
    (@has $version:ident $versions:expr) => { ($versions).contains(&$version) };
}
