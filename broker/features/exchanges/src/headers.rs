//! The rule by which a binding of a headers exchange matches, and an index of the bindings that may match a message. Pure.

use std::{collections::BTreeSet, sync::Arc};

use geminga_proto::key_hash::key_hash;

use crate::table::{FieldValue, Table};

pub(crate) const MATCH: &str = "x-match";
pub(crate) const MATCH_MODES: [&str; 4] = ["all", "any", "all-with-x", "any-with-x"];

/// A binding is listed under at most this many fields, which its charge covers. One that needs more is tried for every message.
const LISTINGS_MAX: usize = 8;
/// In the choice of a binding's rarest field, all fields with this many bindings count as equally common.
const COMMON: usize = 16;

/// The hash of a field's name and value. None stands for every message.
type Listing = Option<u32>;

/// The ids of bindings. One that needs all its fields is listed under the rarest, and one that needs any of them under each.
#[derive(Clone, Debug, Default)]
pub(crate) struct HeaderIndex(BTreeSet<(Listing, Arc<str>)>);

impl HeaderIndex {
    pub(crate) fn add(&mut self, id: &str, wanted: &Table) {
        self.remove(id, wanted);
        let (needs_any, fields) = conditions(wanted);
        let hashes: Vec<Listing> = fields.map(|(name, value)| Some(hash_of(name, value))).collect();
        let listings = if !needs_any {
            vec![
                hashes
                    .into_iter()
                    .min_by_key(|hash| self.under(*hash).take(COMMON).count())
                    .flatten(),
            ]
        } else if hashes.len() <= LISTINGS_MAX {
            hashes
        } else {
            vec![None]
        };
        let id = Arc::<str>::from(id);
        self.0.extend(listings.into_iter().map(|listing| (listing, Arc::clone(&id))));
    }

    pub(crate) fn remove(&mut self, id: &str, wanted: &Table) {
        let (id, (_, fields)) = (Arc::<str>::from(id), conditions(wanted));
        for listing in fields.map(|(name, value)| Some(hash_of(name, value))).chain([None]) {
            self.0.remove(&(listing, Arc::clone(&id)));
        }
    }

    /// The ids of all bindings that match these headers, and of a few others.
    pub(crate) fn candidates(&self, headers: Option<&Table>) -> BTreeSet<&str> {
        let mut listings: BTreeSet<Listing> = BTreeSet::from([None]);
        for (name, value) in headers.into_iter().flat_map(|headers| &headers.0) {
            listings.insert(Some(hash_of(name, &value.widened())));
            listings.insert(Some(hash_of(name, &FieldValue::Void)));
        }
        listings.into_iter().flat_map(|listing| self.under(listing)).collect()
    }

    fn under(&self, listing: Listing) -> impl Iterator<Item = &str> {
        let from = self.0.range((listing, Arc::<str>::default())..);
        from.take_while(move |entry| entry.0 == listing).map(|entry| &*entry.1)
    }
}

fn hash_of(name: &str, value: &FieldValue) -> u32 {
    let mut bytes = Vec::with_capacity(name.len() + 32);
    bytes.extend_from_slice(name.as_bytes());
    value.append(&mut bytes);
    key_hash(&bytes)
}

/// Whether one field of a binding is enough, and the fields that count.
fn conditions(wanted: &Table) -> (bool, impl Iterator<Item = &(String, FieldValue)>) {
    let mode = wanted.get(MATCH).and_then(FieldValue::as_str).unwrap_or("all");
    let with_x = mode.ends_with("-with-x");
    let fields = wanted
        .0
        .iter()
        .filter(move |(name, _)| name != MATCH && (with_x || !name.starts_with("x-")));
    (mode.starts_with("any"), fields)
}

/// Whether a message has the headers that a binding asks for. A field without a value asks only that the header is present.
pub(crate) fn has_headers(wanted: &Table, headers: Option<&Table>) -> bool {
    let (needs_any, mut fields) = conditions(wanted);
    let is_there = |(name, value): &(String, FieldValue)| {
        let found = headers.and_then(|headers| headers.get(name));
        found.is_some_and(|found| *value == FieldValue::Void || found.widened() == *value)
    };
    if needs_any { fields.any(is_there) } else { fields.all(is_there) }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*, sample::select};

    use super::*;

    fn table() -> impl Strategy<Value = Table> {
        let names = select(vec!["a", "b", "c", "x-a"]).prop_map(str::to_owned);
        let values = select(vec![
            FieldValue::Void,
            FieldValue::I8(1),
            FieldValue::I64(1),
            FieldValue::I64(2),
            FieldValue::text("1"),
            FieldValue::Bytes("1".into()),
        ]);
        vec((names, values), 0..12).prop_map(Table)
    }

    #[test]
    fn a_message_meets_few_of_5000_bindings_that_share_one_field() {
        let of_shop = |shop: i64| {
            let kind = ("kind".to_owned(), FieldValue::text("order"));
            Table(vec![kind, ("shop".to_owned(), FieldValue::I64(shop))])
        };
        let mut index = HeaderIndex::default();
        (0..5_000).for_each(|shop| index.add(&shop.to_string(), &of_shop(shop)));
        let candidates = index.candidates(Some(&of_shop(7)));
        assert!(candidates.contains("7") && candidates.len() <= 3, "{candidates:?}");
    }

    proptest! {
        #[test]
        fn every_matching_binding_is_a_candidate_until_it_is_removed(
            bindings in vec((table(), select(MATCH_MODES.to_vec())), 0..12),
            headers in proptest::option::of(table()),
        ) {
            let (mut index, mut all) = (HeaderIndex::default(), Vec::new());
            for (id, (mut wanted, mode)) in bindings.into_iter().enumerate() {
                wanted.set(MATCH, FieldValue::text(mode));
                index.add(&id.to_string(), &wanted);
                all.push((id.to_string(), wanted));
            }
            for (id, wanted) in &all {
                let is_candidate = index.candidates(headers.as_ref()).contains(id.as_str());
                prop_assert!(is_candidate || !has_headers(wanted, headers.as_ref()));
                index.remove(id, wanted);
            }
            prop_assert!(index.0.is_empty());
        }
    }
}
