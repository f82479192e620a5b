//! Checks a mirror's spec, and selects topics by it. Pure.

use geminga_core::Refusal;
use geminga_proto::{
    admin::v1::{KafkaSource, MirrorSpec, mirror_spec::Source},
    names::SubscriptionName,
};
use reqwest::Url;

const BYTES_PER_SECOND_MIN: u64 = 1_024;

pub(crate) fn check_name(name: &str) -> Result<(), Refusal> {
    let wrong = "a mirror's name has 1 to 200 characters of A-Z a-z 0-9 . _ ~ -";
    SubscriptionName::parse(name).map(drop).map_err(|_| Refusal::request(wrong))
}

/// The source of a valid spec. A spec is shown and audited, so one that holds a secret is not valid, and no error quotes it.
pub(crate) fn source_of(spec: Option<&MirrorSpec>) -> Result<&KafkaSource, Refusal> {
    let Some(MirrorSpec { source: Some(Source::Kafka(source)), bytes_per_second }) = spec else {
        return Err(Refusal::request("the mirror has no source: set spec.kafka"));
    };
    let is_address = |address: &String| {
        address.rsplit_once(':').is_some_and(|(host, port)| {
            !host.is_empty() && !host.contains(['/', '@', ',', ' ']) && port.parse::<u16>().is_ok()
        })
    };
    let is_plain_url = |url: Url| {
        matches!(url.scheme(), "http" | "https")
            && !url.authority().contains('@')
            && url.query().is_none()
    };
    let (servers, registry) = (&source.bootstrap_servers, &source.schema_registry_url);
    let flaws = [
        (
            servers.is_empty() || !servers.iter().all(is_address),
            "bootstrap_servers must be a list of host:port",
        ),
        (
            !registry.is_empty() && !Url::parse(registry).is_ok_and(is_plain_url),
            "schema_registry_url must be an http or https URL without a user or a query: put the login into the credentials",
        ),
        (source.ca_pem.contains("PRIVATE KEY"), "ca_pem has a private key: give only certificates"),
        (
            (1..BYTES_PER_SECOND_MIN).contains(bytes_per_second),
            "bytes_per_second must be at least 1024, or 0 for no limit",
        ),
    ];
    if let Some((_, why)) = flaws.iter().find(|(has_it, _)| *has_it) {
        return Err(Refusal::request(*why));
    }
    check_patterns(&source.topics)?;
    check_patterns(&source.exclude_topics)?;
    Ok(source)
}

pub(crate) fn check_patterns(patterns: &[String]) -> Result<(), Refusal> {
    let is_valid = |pattern: &String| {
        let name = pattern.strip_suffix('*').unwrap_or(pattern);
        !pattern.is_empty()
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
    };
    if patterns.iter().all(is_valid) {
        return Ok(());
    }
    Err(Refusal::request(
        "select topics by their names at the source, or by prefixes such as orders*",
    ))
}

pub(crate) fn matches(pattern: &str, name: &str) -> bool {
    pattern.strip_suffix('*').map_or(pattern == name, |prefix| name.starts_with(prefix))
}

/// By convention a name that begins with `_` belongs to Kafka's tools, so it must be asked for.
pub(crate) fn selects(source: &KafkaSource, name: &str) -> bool {
    let includes =
        |pattern: &str| matches(pattern, name) && pattern.starts_with('_') == name.starts_with('_');
    let is_included = match &source.topics[..] {
        [] => includes("*"),
        patterns => patterns.iter().any(|pattern| includes(pattern)),
    };
    is_included && !source.exclude_topics.iter().any(|pattern| matches(pattern, name))
}

/// Whether credentials go to the same servers in the same way.
pub(crate) fn connects_alike(old: &KafkaSource, new: &KafkaSource) -> bool {
    let connection = |source: &KafkaSource| KafkaSource {
        topics: Vec::new(),
        exclude_topics: Vec::new(),
        skip_acls: false,
        ..source.clone()
    };
    connection(old) == connection(new)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_of_kafkas_tools_is_selected_only_on_request() {
        let selected = |topics: &[&str]| {
            let topics = topics.iter().map(ToString::to_string).collect();
            let source =
                KafkaSource { topics, exclude_topics: vec!["ab*".into()], ..Default::default() };
            ["a", "a2", "abc", "_schemas"].map(|name| selects(&source, name))
        };
        assert_eq!(selected(&[]), [true, true, false, false]);
        assert_eq!(selected(&["*"]), [true, true, false, false]);
        assert_eq!(selected(&["a", "_s*"]), [true, false, false, true]);
    }

    #[test]
    fn a_spec_that_holds_a_secret_is_refused_without_quoting_it() {
        let good =
            || KafkaSource { bootstrap_servers: vec!["[::1]:9092".into()], ..Default::default() };
        let check = |source| {
            let spec = MirrorSpec { source: Some(Source::Kafka(source)), bytes_per_second: 0 };
            source_of(Some(&spec)).err()
        };
        assert_eq!(check(good()), None);
        for source in [
            KafkaSource { bootstrap_servers: vec!["u:hunter2@localhost:9092".into()], ..good() },
            KafkaSource { schema_registry_url: "https://u:hunter2@localhost".into(), ..good() },
            KafkaSource { ca_pem: "PRIVATE KEY hunter2".into(), ..good() },
        ] {
            assert!(!check(source).expect("refused").message.contains("hunter2"));
        }
    }
}
