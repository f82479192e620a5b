//! Producer names that belong to a subscription. They are remembered as long as it exists, because its next output or dead letter
//! may come at any time (DD4).
//!
//! ```text
//! PREFIX~TOPIC~SEGMENT             outputs of a processor of this input (TX8)
//! NAME~SUBSCRIPTION~SEGMENT~dlq    dead letters of this subscription (L1)
//! ```

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use geminga_metadata::{
    RangeRequest, SharedStore, StoreError,
    keys::{self, ParsedKey},
};
use geminga_proto::storage::v1::SubscriptionValue;
use prost::Message;
use tokio::{sync::Mutex, time::Instant};

use crate::dedup::ProducerId;

/// The owner of a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Owner {
    /// Any subscription of this topic, because a job may have chosen its own name prefix.
    OfTopic(u64),
    Subscription(u64),
}

fn owner(name: &[u8]) -> Option<Owner> {
    let name = str::from_utf8(name).ok()?;
    let (name, of_subscription) = match name.strip_suffix("~dlq") {
        Some(name) => (name, true),
        None => (name, false),
    };
    let mut parts = name.rsplitn(3, '~');
    parts.next()?.parse::<u32>().ok()?;
    let id = parts.next()?.parse().ok()?;
    parts.next()?;
    Some(if of_subscription { Owner::Subscription(id) } else { Owner::OfTopic(id) })
}

/// Whether the name belongs to a subscription, if that still exists.
pub(crate) fn is_owned(name: &ProducerId) -> bool {
    owner(name).is_some()
}

/// The owners that exist, as one walk through all subscriptions found them.
#[derive(Debug, Default)]
pub(crate) struct Owners(Mutex<Option<(Instant, Arc<BTreeSet<Owner>>)>>);

/// One scan serves all segments of a broker for this long. A subscription created since then has no name that was idle for days.
const WALK_EVERY: Duration = Duration::from_secs(6 * 3600);

impl Owners {
    /// Those of these names that belong to nobody, or to a subscription that is gone.
    pub(crate) async fn without_owner(
        &self,
        store: &SharedStore,
        mut names: Vec<ProducerId>,
    ) -> Result<Vec<ProducerId>, StoreError> {
        if names.iter().any(is_owned) {
            let owners = self.owners(store).await?;
            names.retain(|name| owner(name).is_none_or(|owner| !owners.contains(&owner)));
        }
        Ok(names)
    }

    async fn owners(&self, store: &SharedStore) -> Result<Arc<BTreeSet<Owner>>, StoreError> {
        let mut walked = self.0.lock().await;
        if let Some((at, owners)) = &*walked
            && at.elapsed() < WALK_EVERY
        {
            return Ok(Arc::clone(owners));
        }
        let (mut owners, mut after, mut at) = (BTreeSet::new(), None, None);
        loop {
            let request = RangeRequest { prefix: keys::subscriptions(), after, limit: 0, at };
            let page = store.range(request).await?;
            for item in &page.items {
                if let Some(ParsedKey::Subscription(topic, _)) = keys::parse(&item.key) {
                    owners.insert(Owner::OfTopic(topic.0));
                }
                if let Ok(value) = SubscriptionValue::decode(&item.value[..]) {
                    owners.insert(Owner::Subscription(value.id));
                }
            }
            (after, at) = (page.items.last().map(|item| item.key.clone()), Some(page.revision));
            if !page.more {
                break;
            }
        }
        let owners = Arc::new(owners);
        *walked = Some((Instant::now(), Arc::clone(&owners)));
        Ok(owners)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_tells_whose_it_is() {
        let of = |name: &str| owner(name.as_bytes());
        assert_eq!(of("billing~17~3"), Some(Owner::OfTopic(17)));
        assert_eq!(of("with~more~17~3"), Some(Owner::OfTopic(17)));
        assert_eq!(of("billing~17~3~dlq"), Some(Owner::Subscription(17)));
        for own in ["orders-7f9c-1", "a~b", "17~3", "a~17~x", "a~~3", "a~17~3~", "dlq"] {
            assert_eq!(of(own), None, "{own}");
        }
    }
}
