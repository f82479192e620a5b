//! The configuration of Kafka groups. It lies in their namespace's value, and goes with the namespace.

use std::collections::BTreeMap;

use geminga_metadata::{Compare, Revision, Txn, keys};
use geminga_proto::{
    names::NamespaceName,
    reason::Reason,
    storage::v1::{GroupConfigs, NamespaceValue},
};
use prost::Message as _;

use super::{Catalog, TRIES_MAX, contended, put};
use crate::errors::Refusal;

/// Of a namespace's value: enough for some thousand groups.
const VALUE_BYTES_MAX: usize = 256 << 10;

fn take(value: &mut NamespaceValue, group: &str) -> BTreeMap<String, String> {
    value.group_configs.remove(group).unwrap_or_default().configs.into_iter().collect()
}

impl Catalog {
    async fn namespace_value(
        &self,
        name: &NamespaceName,
    ) -> Result<(NamespaceValue, Revision), Refusal> {
        self.get(&keys::namespace(name)).await?.ok_or_else(|| {
            Refusal::new(Reason::NamespaceNotFound, format!("namespace {name} does not exist"))
        })
    }

    /// The values that were set for a group.
    ///
    /// # Errors
    /// NAMESPACE_NOT_FOUND; what the store answers.
    pub(crate) async fn group_configs(
        &self,
        namespace: &NamespaceName,
        group: &str,
    ) -> Result<BTreeMap<String, String>, Refusal> {
        let (mut value, _) = self.namespace_value(namespace).await?;
        Ok(take(&mut value, group))
    }

    /// Changes them. A group without any takes no room.
    ///
    /// # Errors
    /// INVALID_REQUEST if the namespace has no room; as [`Self::group_configs`].
    pub(crate) async fn change_group_configs(
        &self,
        namespace: &NamespaceName,
        group: &str,
        edit: impl Fn(&mut BTreeMap<String, String>),
    ) -> Result<(), Refusal> {
        let key = keys::namespace(namespace);
        for _ in 0..TRIES_MAX {
            let (mut value, revision) = self.namespace_value(namespace).await?;
            let before = value.encoded_len();
            let mut configs = take(&mut value, group);
            edit(&mut configs);
            if !configs.is_empty() {
                let configs = configs.into_iter().collect();
                value.group_configs.insert(group.to_owned(), GroupConfigs { configs });
            }
            if value.encoded_len() > VALUE_BYTES_MAX.max(before) {
                return Err(Refusal::request(format!(
                    "the groups of {namespace} have {VALUE_BYTES_MAX} bytes of configuration; delete that of unused ones"
                )));
            }
            let txn = Txn::new().when(Compare::ModRevision(key.clone(), revision));
            if self.commit(&txn.then(put(key.clone(), &value))).await? {
                return Ok(());
            }
        }
        Err(contended("the namespace"))
    }
}
