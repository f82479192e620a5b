//! Parses `Debug` output into a tree, so that two messages of different types can be compared by their field names.

use std::collections::BTreeMap;

/// Our fields of versions that the other crate lacks; and `bits`, a float that is compared only as bytes.
const NEWER: [&str; 5] =
    ["share_acquire_mode", "is_renew_ack", "acquisition_lock_timeout_ms", "lag", "bits"];

#[derive(Debug, PartialEq)]
pub(crate) enum Tree {
    Leaf(String),
    Null,
    Some(Box<Tree>),
    List(Vec<Tree>),
    Fields(BTreeMap<String, Tree>),
}

impl Tree {
    pub(crate) fn of(mut printed: &str) -> Self {
        let tree = Self::parse(&mut printed);
        assert_eq!(printed, "");
        tree
    }

    fn parse(rest: &mut &str) -> Self {
        let word = until(rest, &['(', ')', '[', ']', '{', '}', ',']);
        if skip(rest, '(') {
            let inner = Self::parse(rest);
            assert!(skip(rest, ')'), "{rest}");
            return match (word, inner) {
                ("Some", inner) => Self::Some(inner.into()),
                // Their records may be null, which we read as none.
                ("Records", Self::List(mut pieces)) => {
                    Self::Some(pieces.pop().unwrap_or(Self::Leaf("b\"\"".into())).into())
                }
                (_, inner) => inner,
            };
        }
        if skip(rest, '[') {
            return Self::List(items(rest, ']', Self::parse));
        }
        if skip(rest, '{') {
            let field = |rest: &mut &str| {
                let name = until(rest, &[':']).to_owned();
                skip(rest, ':');
                (name, Self::parse(rest))
            };
            return Self::Fields(items(rest, '}', field).into_iter().collect());
        }
        match u128::from_str_radix(&word.replace('-', ""), 16) {
            Ok(uuid) if word.matches('-').count() == 4 => Self::Leaf(uuid.to_string()),
            _ if word == "None" => Self::Null,
            _ => Self::Leaf(word.to_owned()),
        }
    }

    /// Whether each of our fields is among theirs, with the same value, and may be null if theirs may. They have more: those of other
    /// versions, and tagged ones.
    pub(crate) fn is_within(&self, theirs: &Self) -> Result<(), String> {
        match (self, theirs) {
            (Self::Fields(ours), Self::Fields(theirs)) => {
                let is_known = |name: &str| theirs.contains_key(name) || !NEWER.contains(&name);
                ours.iter().filter(|(name, _)| is_known(name)).try_for_each(|(name, ours)| {
                    let theirs_name =
                        if theirs.contains_key(name) { name } else { other_name(name) };
                    let theirs = theirs
                        .get(theirs_name)
                        .ok_or_else(|| format!("{name}: they have only {:?}", theirs.keys()))?;
                    ours.is_within(theirs).map_err(|why| format!("{name}: {why}"))
                })
            }
            (Self::List(ours), Self::List(theirs)) if ours.len() == theirs.len() => {
                ours.iter().zip(theirs).try_for_each(|(ours, theirs)| ours.is_within(theirs))
            }
            (Self::Some(ours), Self::Some(theirs)) => ours.is_within(theirs),
            (Self::Leaf(_), Self::Fields(only)) if only.keys().eq(["partition_index"]) => {
                self.is_within(&only["partition_index"])
            }
            // Their default, where a version lacks the field.
            (Self::Null, Self::Some(empty))
                if [Self::List(Vec::new()), Self::Leaf("\"\"".into())].contains(empty) =>
            {
                Ok(())
            }
            _ if self == theirs => Ok(()),
            _ => Err(format!("ours is {self:?}, theirs {theirs:?}")),
        }
    }
}

/// OffsetDelete shares a structure with OffsetFetch: on the wire a structure of one index is that index.
fn other_name(ours: &str) -> &str {
    match ours {
        "partition_indexes" => "partitions",
        "generation_id" => "generation_id_or_member_epoch",
        _ => ours,
    }
}

fn until<'a>(rest: &mut &'a str, signs: &[char]) -> &'a str {
    let (word, after) = rest.split_at(rest.find(signs).unwrap_or(rest.len()));
    *rest = after;
    word.trim()
}

fn skip(rest: &mut &str, sign: char) -> bool {
    rest.trim_start().strip_prefix(sign).map(|after| *rest = after).is_some()
}

fn items<T>(rest: &mut &str, end: char, item: fn(&mut &str) -> T) -> Vec<T> {
    let mut items = Vec::new();
    while !skip(rest, end) {
        items.push(item(rest));
        skip(rest, ',');
    }
    items
}
