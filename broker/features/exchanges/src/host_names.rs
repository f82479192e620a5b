//! The names of virtual hosts, and their namespaces. Pure.
//!
//! A name has up to two candidates. Its *plain* namespace is the one that it spells: `prod`, `/prod` and `public/prod` all spell
//! `public/prod`. Its *escaped* namespace is in the default tenant, and no other name has it. A virtual host is created in the plain
//! one if that is free, and a spelling that nobody has created as a virtual host still leads there. A namespace from before
//! feature level 18 is free for all its spellings, as it was then.

use std::fmt::Write;

use geminga_proto::{
    access::KEPT_NAME_BYTES,
    names::{NAME_BYTES_MAX, NamespaceName},
};

use crate::names::hash;

/// The virtual host that is the default namespace.
pub(crate) const ROOT: &str = "/";

pub(crate) fn is_root(name: &str) -> bool {
    matches!(name, "" | ROOT)
}

/// None for a name that spells no namespace.
pub(crate) fn plain(name: &str, default: &NamespaceName) -> Option<NamespaceName> {
    match name.strip_prefix('/').unwrap_or(name) {
        "" => Some(default.clone()),
        full if full.contains('/') => NamespaceName::parse(full).ok(),
        short => NamespaceName::parse(&format!("{}/{short}", default.tenant())).ok(),
    }
}

/// Each byte that a namespace cannot have, and `~`, becomes `~XX`. If there is none, the first byte does.
pub(crate) fn escaped(name: &str, default: &NamespaceName) -> NamespaceName {
    let is_kept = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    let (is_plain, mut short) = (name.bytes().all(is_kept), String::new());
    for (at, byte) in name.bytes().enumerate() {
        if is_kept(byte) && !(is_plain && at == 0) {
            short.push(byte.into());
        } else {
            write!(short, "~{byte:02X}").expect("a string takes it");
        }
    }
    if short.is_empty() || short.len() > NAME_BYTES_MAX {
        short.truncate(KEPT_NAME_BYTES);
        short = format!("{short}~~{}", hash(name.as_bytes()));
    }
    NamespaceName::parse(&format!("{}/{short}", default.tenant()))
        .expect("escaped and short enough")
}

fn leads_to(name: &str, namespace: &NamespaceName, default: &NamespaceName) -> bool {
    !is_root(name)
        && (plain(name, default).as_ref() == Some(namespace)
            || escaped(name, default) == *namespace)
}

/// Whether this is a name of the namespace for the clients of its own tenant. Any other stored text is only a label.
pub(crate) fn is_name_of(name: &str, namespace: &NamespaceName) -> bool {
    leads_to(name, namespace, namespace)
}

/// The name under which a namespace with this stored name is listed.
pub(crate) fn listed(namespace: &NamespaceName, stored: &str, default: &NamespaceName) -> String {
    if namespace == default {
        ROOT.to_owned()
    } else if leads_to(stored, namespace, default) {
        stored.to_owned()
    } else if namespace.tenant() == default.tenant() {
        namespace.namespace().to_owned()
    } else {
        namespace.to_string()
    }
}

/// Whether creating `name` may use this namespace, which the name leads to. One without a name takes the first that is created:
/// released versions have imported `/prod` without storing that name.
pub(crate) fn is_own(
    name: &str,
    namespace: &NamespaceName,
    stored: &str,
    default: &NamespaceName,
) -> bool {
    name == stored
        || name == listed(namespace, stored, default)
        || (!is_name_of(stored, namespace) && namespace != default)
}

/// The name to store when `given` is set. None if the namespace is another name's.
pub(crate) fn name_after(
    given: &str,
    namespace: &NamespaceName,
    stored: &str,
    default: &NamespaceName,
) -> Option<String> {
    if leads_to(given, namespace, default) && !is_own(given, namespace, stored, default) {
        return None;
    }
    let is_foreign = namespace.tenant() != default.tenant() && given == namespace.to_string();
    // Another tenant's namespace is named as the clients of that tenant call it.
    let new = if is_foreign { namespace.namespace() } else { given };
    Some(if is_name_of(stored, namespace) { stored } else { new }.to_owned())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn namespace(text: &str) -> NamespaceName {
        NamespaceName::parse(text).expect("a namespace")
    }

    #[test]
    fn a_name_spells_the_default_namespace_one_of_its_tenant_or_a_full_name() {
        let of = |name: &str| plain(name, &namespace("t/n")).map(|it| it.to_string());
        let expected = [Some("t/n"), Some("t/prod"), Some("t/prod"), Some("acme/prod"), None];
        let found = ["/", "prod", "/prod", "acme/prod", "a b"].map(of);
        assert_eq!(found, expected.map(|name| name.map(str::to_owned)));
    }

    #[test]
    fn a_namespace_keeps_its_first_name_and_refuses_a_second() {
        let (default, prod) = (namespace("t/n"), namespace("t/prod"));
        for (given, of, stored, expected) in [
            ("/prod", &prod, "", Some("/prod")),
            ("prod", &prod, "/prod", None),
            ("t/prod", &prod, "prod", None),
            ("", &prod, "prod", Some("prod")),
            ("n", &default, "", None),
            ("n", &default, "n", Some("n")),
            ("/", &default, "n", Some("n")),
            ("a/b", &namespace("a/b"), "", Some("b")),
            ("a/b", &namespace("a/b"), "b", Some("b")),
        ] {
            assert_eq!(name_after(given, of, stored, &default).as_deref(), expected, "{given}");
        }
    }

    proptest! {
        #[test]
        fn no_two_names_have_one_escaped_namespace(
            one in "[a~61./ 店]{1,4}|店{30}[ab]",
            other in "[a~61./ 店]{1,4}|店{30}[ab]",
        ) {
            let default = namespace("t/n");
            let of_one = escaped(&one, &default);
            prop_assert_eq!(of_one == escaped(&other, &default), one == other);
            // Only names without `~` are created in their plain namespace.
            prop_assert!(of_one.namespace().contains('~'));
            prop_assert!(one == ROOT || listed(&of_one, &one, &default) == one);
        }
    }
}
