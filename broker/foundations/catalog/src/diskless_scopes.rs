//! The levels above topics that set the policy `diskless`. Every publish may ask, so a lookup allocates nothing. Pure.

use std::collections::BTreeMap;

use geminga_metadata::{Key, keys, keys::ParsedKey};
use geminga_proto::names::{NamespaceName, TenantName};

#[derive(Debug, Default)]
pub(crate) struct DisklessScopes {
    cluster: Option<bool>,
    tenants: BTreeMap<TenantName, bool>,
    namespaces: BTreeMap<NamespaceName, bool>,
}

impl DisklessScopes {
    /// Records the policy of the level that is stored under this key.
    pub(crate) fn set(&mut self, key: &Key, policy: Option<u64>) {
        let is_on = policy.map(|value| value == 1);
        match (keys::parse(key), is_on) {
            (Some(ParsedKey::Tenant(name)), Some(is_on)) => _ = self.tenants.insert(name, is_on),
            (Some(ParsedKey::Tenant(name)), None) => _ = self.tenants.remove(&name),
            (Some(ParsedKey::Namespace(name)), Some(is_on)) => {
                self.namespaces.insert(name, is_on);
            }
            (Some(ParsedKey::Namespace(name)), None) => _ = self.namespaces.remove(&name),
            _ if *key == keys::cluster_policies() => self.cluster = is_on,
            _ => {}
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.cluster.is_none() && self.tenants.is_empty() && self.namespaces.is_empty()
    }

    /// The value that the topics of this namespace inherit.
    pub(crate) fn is_on(&self, namespace: &NamespaceName) -> bool {
        let nearest = self.namespaces.get(namespace).or(self.tenants.get(namespace.tenant()));
        nearest.copied().or(self.cluster) == Some(true)
    }
}

#[cfg(test)]
mod tests {
    use geminga_proto::v1::Policies;
    use proptest::{collection::vec, option, prelude::*};

    use super::*;
    use crate::policies::laid_over;

    proptest! {
        #[test]
        fn a_namespace_inherits_diskless_as_it_does_any_policy(
            changes in vec((0..4usize, option::of(0..2u64)), 0..12),
        ) {
            let name = |text| NamespaceName::parse(text).expect("a name");
            let (ours, other) = (name("acme/eu"), name("acme/us"));
            let keys = [
                keys::namespace(&ours),
                keys::tenant(ours.tenant()),
                keys::cluster_policies(),
                keys::namespace(&other),
            ];
            let (mut scopes, mut levels) = (DisklessScopes::default(), [("", Policies::default()); 4]);
            for (level, policy) in changes {
                scopes.set(&keys[level], policy);
                levels[level].1.diskless = policy;
            }
            let merged = laid_over(Policies::default(), &levels[..3]).0;
            prop_assert_eq!(scopes.is_on(&ours), merged.diskless == Some(1));
            prop_assert_eq!(scopes.is_empty(), levels.iter().all(|(_, own)| own.diskless.is_none()));
        }
    }
}
