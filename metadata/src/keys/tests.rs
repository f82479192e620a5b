//! Keys come back as they went in, and nothing escapes its part.

use proptest::prelude::*;

use super::*;

fn name() -> impl Strategy<Value = String> {
    "[A-Za-z0-9._~-]{1,12}".prop_filter("dots are no name", |name| name != "." && name != "..")
}

fn any_key() -> impl Strategy<Value = (Key, ParsedKey)> {
    let topic = |name: &str| TopicName::parse(name).expect("valid");
    prop_oneof![
        any::<u64>().prop_map(|id| (ledger(LedgerId(id)), ParsedKey::Ledger(LedgerId(id)))),
        any::<u64>().prop_map(|id| (
            under_replicated(LedgerId(id)),
            ParsedKey::UnderReplicated(LedgerId(id))
        )),
        any::<u64>().prop_map(|id| (super::topic(TopicId(id)), ParsedKey::Topic(TopicId(id)))),
        (any::<u64>(), any::<u32>()).prop_map(|(id, segment)| {
            let segment = SegmentId { topic: TopicId(id), segment };
            (segment_list(segment), ParsedKey::SegmentList(segment))
        }),
        any::<u32>().prop_map(|id| (lost(Incarnation(id)), ParsedKey::Lost(Incarnation(id)))),
        any::<u32>().prop_map(|id| {
            let incarnation = Incarnation(id);
            (journal_mark(incarnation), ParsedKey::JournalMark(incarnation))
        }),
        any::<u32>().prop_map(|id| (owner(Bundle(id)), ParsedKey::Owner(Bundle(id)))),
        any::<String>().prop_map(|id| (cookie(&id), ParsedKey::Cookie(id))),
        any::<String>().prop_map(|id| (available(&id), ParsedKey::Available(id))),
        any::<String>().prop_map(|id| (broker(&id), ParsedKey::Broker(id))),
        any::<String>().prop_map(|id| (counter(&id), ParsedKey::Counter(id))),
        name().prop_map(|name| {
            let name = TenantName::parse(&name).expect("valid");
            (tenant(&name), ParsedKey::Tenant(name))
        }),
        (name(), name()).prop_map(|(a, b)| {
            let name = NamespaceName::parse(&format!("{a}/{b}")).expect("valid");
            (namespace(&name), ParsedKey::Namespace(name))
        }),
        (name(), name(), name()).prop_map(move |(a, b, c)| {
            let name = topic(&format!("{a}/{b}/{c}"));
            (topic_name(&name), ParsedKey::TopicName(name))
        }),
        (any::<u64>(), name()).prop_map(|(id, name)| {
            let name = SubscriptionName::parse(&name).expect("valid");
            (subscription(TopicId(id), &name), ParsedKey::Subscription(TopicId(id), name))
        }),
        (name(), name(), any::<String>()).prop_map(|(a, b, id)| {
            let name = NamespaceName::parse(&format!("{a}/{b}")).expect("valid");
            (kafka_group(&name, &id), ParsedKey::KafkaGroup(name, id))
        }),
        (name(), name(), name()).prop_map(|(a, b, group)| {
            let name = NamespaceName::parse(&format!("{a}/{b}")).expect("valid");
            let group = SubscriptionName::parse(&group).expect("valid");
            (roster(&name, &group), ParsedKey::Roster(name, group))
        }),
        (any::<String>(), any::<String>())
            .prop_map(|(name, part)| (mirror_part(&name, &part), ParsedKey::Mirror(name, part))),
        (name(), name(), 0..5usize, any::<String>()).prop_map(|(a, b, entry, id)| {
            let name = NamespaceName::parse(&format!("{a}/{b}")).expect("valid");
            let entry = AmqpEntry::ALL[entry];
            (amqp_entry(&name, entry, &id), ParsedKey::Amqp(name, entry, id))
        }),
        Just((amqp_routers(), ParsedKey::AmqpRouters)),
        any::<String>().prop_map(|id| (changes(&id), ParsedKey::Changes(id))),
        any::<(u8, String)>()
            .prop_map(|(at, note)| (restore_note(at, &note), ParsedKey::RestoreNote(at, note))),
        any::<u32>()
            .prop_map(Incarnation)
            .prop_map(|id| (settled_limbo(id), ParsedKey::SettledLimbo(id))),
        Just((cluster(), ParsedKey::Cluster)),
        Just((clock(), ParsedKey::Clock)),
        Just((paired(), ParsedKey::Paired)),
        Just((pins(), ParsedKey::Pins)),
        Just((staging_state(), ParsedKey::StagingState)),
        any::<u64>().prop_map(LedgerId).prop_map(|id| (staging_pin(id), ParsedKey::StagingPin(id))),
        Just((amqp_global_parameters(), ParsedKey::AmqpGlobalParameters)),
        any::<u64>()
            .prop_map(TopicId)
            .prop_map(|id| (active_topic(id), ParsedKey::ActiveTopic(id))),
        any::<String>().prop_map(|of| (object_store(&of), ParsedKey::ObjectStore(of))),
        any::<(String, String)>()
            .prop_map(|(of, id)| (object_store_vote(&of, &id), ParsedKey::ObjectStoreVote(of, id))),
    ]
}

proptest! {
    #[test]
    fn every_key_parses_back_to_what_it_was_made_of((key, parsed) in any_key()) {
        prop_assert_eq!(parse(&key), Some(parsed));
    }

    #[test]
    fn any_bytes_are_parsed_without_a_panic_and_only_canonically(bytes in "[a-z]{3,9}/[%0-9a-f/]{0,20}") {
        let key = Key(Bytes::from(bytes));
        if let Some(ParsedKey::Cookie(id)) = parse(&key) {
            prop_assert_eq!(cookie(&id), key);
        }
    }

    #[test]
    fn the_order_of_ledger_keys_is_the_order_of_ids(a: u64, b: u64) {
        prop_assert_eq!(a.cmp(&b), ledger(LedgerId(a)).cmp(&ledger(LedgerId(b))));
    }

    #[test]
    fn the_prefix_of_one_tenant_never_matches_the_key_of_another(a in name(), b in name(), c in name()) {
        prop_assume!(a != b);
        let other = NamespaceName::parse(&format!("{b}/{c}")).expect("valid");
        let a = TenantName::parse(&a).expect("valid");
        prop_assert!(!namespace(&other).0.starts_with(&namespaces_of(&a).0));
    }
}
