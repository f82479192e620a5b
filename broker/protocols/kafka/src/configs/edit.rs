//! Changes the configuration of an existing topic, for Kafka's clients and for the admin API.

use geminga_admin::{Admin, ConfigVerdict, KafkaTopicConfigurator, SourceConfigs};
use geminga_core::{BoxedCall, CoreHandle, Refusal, Session, Topic};
use geminga_proto::{
    Feature,
    admin::v1::{ConfigureKafkaTopicRequest, ConfigureKafkaTopicResponse},
    names::TopicName,
    reason::Reason,
    storage::v1::KafkaTopic,
    v1::Policies,
};
use geminga_runtime::boxed;

use super::{
    Changes, Kept, Said, Surroundings, abilities, apply, check_diskless_store, check_honoured,
    check_level,
    defaults::{Defaults, following, over_defaults},
    shown, surroundings,
    table::checked,
};
use crate::{Kafka, failure::Failure};

pub(super) struct Edit<'a> {
    topic: &'a Topic,
    changes: Changes,
    around: Surroundings,
    /// A mirror's change replaces the topic's defaults with these.
    copied: Option<Defaults>,
}

impl<'a> Edit<'a> {
    pub(super) async fn new(
        core: &CoreHandle,
        session: &Session,
        topic: &'a Topic,
        changes: Changes,
    ) -> Result<Self, Refusal> {
        let mut around = surroundings(core, session, &topic.name, Some(topic)).await?;
        around.has_native_backlog =
            !around.expires_groups && session.has_native_subscriptions(topic).await?;
        Ok(Self { topic, changes, around, copied: None })
    }

    fn apply_to(&self, kafka: &mut KafkaTopic, own: &mut Policies) -> Result<(), Failure> {
        let changes = match &self.copied {
            Some(defaults) => {
                kafka.defaults.clone_from(defaults);
                self.changes.clone()
            }
            None => over_defaults(&self.changes, &mut kafka.defaults),
        };
        apply(&changes, (&mut kafka.configs, own), &self.around)
    }

    /// The configuration and the policies that the topic would have.
    pub(super) fn tried(&self) -> Result<(Said, Policies), Failure> {
        let (mut kafka, mut own) =
            (KafkaTopic::clone(&self.topic.kafka), self.topic.own_policies());
        self.apply_to(&mut kafka, &mut own)?;
        Ok((kafka.configs, own))
    }

    pub(super) async fn store(&self, admin: &Admin, session: &Session) -> Result<(), Refusal> {
        let edit = |kafka: &mut KafkaTopic, own: &mut Policies| -> Result<(), Refusal> {
            let before = Kept::by(&kafka.configs);
            let (did_compact, did_delete) = (before.compacts(), before.deletes());
            self.apply_to(kafka, own).map_err(|why| Refusal::request(why.message))?;
            let after = Kept::by(&kafka.configs);
            kafka.was_compacted |=
                did_compact && (!after.compacts() || after.deletes() && !did_delete);
            Ok(())
        };
        admin.configure_topic(session, self.topic, &self.changes, edit).await.map(drop)
    }
}

fn effective(said: &Said, own: &Policies, around: &Surroundings) -> Said {
    let all = shown(said, own, around).into_iter();
    all.map(|config| (config.name, config.value.unwrap_or_default())).collect()
}

impl KafkaTopicConfigurator for Kafka {
    fn configure_kafka_topic<'a>(
        &'a self,
        session: &'a Session,
        request: ConfigureKafkaTopicRequest,
    ) -> BoxedCall<'a, ConfigureKafkaTopicResponse> {
        // The change takes a turn of the tenant itself, so this one must have ended.
        let admitted = session.administer(&request, std::future::ready(Ok(())));
        Box::pin(async move {
            admitted.await?;
            configure(self, session, request).await
        })
    }

    fn copy_kafka_configs<'a>(
        &'a self,
        session: &'a Session,
        topic: &'a Topic,
        source: &'a SourceConfigs,
    ) -> BoxedCall<'a, ()> {
        Box::pin(async move {
            let (changes, mut defaults) = following(source, &topic.kafka);
            // An older broker would drop them. Until the upgrade their values count as settings of the topic.
            if self.core.feature_level() < Feature::MirroredLevels.level() {
                defaults.clear();
            }
            let has_defaults = defaults == topic.kafka.defaults;
            let mut edit = Edit::new(&self.core, session, topic, changes).await?;
            edit.copied = Some(defaults);
            let (said, own) = edit.tried().map_err(|why| Refusal::request(why.message))?;
            if has_defaults && said == topic.kafka.configs && own == topic.own_policies() {
                return Ok(());
            }
            check_level(&self.core, &topic.kafka.configs, &said).await?;
            edit.store(&self.services.admin, session).await
        })
    }

    fn judge_kafka_config(&self, name: &str, value: &str) -> ConfigVerdict {
        let said = match checked(name, value) {
            Ok(value) => Said::from([(name.to_owned(), value)]),
            Err(why) => return ConfigVerdict::Refused(why.message),
        };
        match abilities(&self.core).check(&Said::new(), &said) {
            Ok(()) => ConfigVerdict::Honoured,
            Err(why) => ConfigVerdict::NotHonoured(why.message),
        }
    }

    fn new_kafka_configs<'a>(
        &'a self,
        session: &'a Session,
        name: &'a TopicName,
    ) -> BoxedCall<'a, Said> {
        Box::pin(async move {
            let around = surroundings(&self.core, session, name, None).await?;
            let (mut said, mut own) = (Said::new(), Policies::default());
            apply(&Changes::new(), (&mut said, &mut own), &around)
                .map_err(|why| Refusal::request(why.message))?;
            Ok(effective(&said, &own, &around))
        })
    }
}

/// Serves `Admin.ConfigureKafkaTopic` once the call is admitted.
fn configure<'a>(
    kafka: &'a Kafka,
    session: &'a Session,
    request: ConfigureKafkaTopicRequest,
) -> BoxedCall<'a, ConfigureKafkaTopicResponse> {
    Box::pin(async move {
        let ConfigureKafkaTopicRequest { name, set, unset, validate_only } = request;
        if unset.iter().any(|name| set.contains_key(name)) {
            return Err(Refusal::request("a name is in both set and unset: remove one"));
        }
        let mut changes: Changes = unset.into_iter().map(|name| (name, None)).collect();
        changes.extend(set.into_iter().map(|(name, value)| (name, Some(value))));
        let name = TopicName::parse(&name)?;
        let topic = match session.stored_topic(&name).await {
            Err(missing) if validate_only && missing.reason == Reason::TopicNotFound => {
                check_for_new_topic(&kafka.core, session, &name, &changes).await?;
                return Err(missing);
            }
            found => found?,
        };
        let edit = Edit::new(&kafka.core, session, &topic, changes).await?;
        let (said, own) = edit.tried().map_err(|why| Refusal::request(why.message))?;
        let before = &topic.kafka.configs;
        check_honoured(&kafka.core, session, before, &said)
            .and_then(|()| {
                check_diskless_store(kafka.core.has_object_store(), &topic.own_policies(), &own)
            })
            .map_err(|why| Refusal::request(why.message))?;
        check_level(&kafka.core, before, &said).await?;
        if !validate_only {
            edit.store(&kafka.services.admin, session).await?;
        }
        let (old, new) = (
            effective(before, &topic.own_policies(), &edit.around),
            effective(&said, &own, &edit.around),
        );
        let mut changed: Vec<String> = edit.changes.into_keys().collect();
        changed.retain(|name| before.get(name) != said.get(name) || old.get(name) != new.get(name));
        Ok(ConfigureKafkaTopicResponse { configs: new.into_iter().collect(), changed })
    })
}

/// Refuses a configuration that a new topic could not have, so that a caller learns of a mistake before it creates the topic.
#[boxed]
async fn check_for_new_topic(
    core: &CoreHandle,
    session: &Session,
    name: &TopicName,
    changes: &Changes,
) -> Result<(), Refusal> {
    // Without its namespace the topic is just missing.
    let Ok(around) = surroundings(core, session, name, None).await else { return Ok(()) };
    let (mut said, mut own) = (Said::new(), Policies::default());
    apply(changes, (&mut said, &mut own), &around)
        .and_then(|()| check_diskless_store(core.has_object_store(), &Policies::default(), &own))
        .and_then(|()| check_honoured(core, session, &Said::new(), &said))
        .map_err(|why| Refusal::request(why.message))?;
    check_level(core, &Said::new(), &said).await
}
