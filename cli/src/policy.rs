//! `geminga policy`: shows, sets and checks topic policies at each level.

pub(crate) mod check;
mod retention;

use clap::{
    Arg, ArgMatches, Args, Command, Error, FromArgMatches, Subcommand,
    builder::{PossibleValue, PossibleValuesParser, TypedValueParser},
};
use geminga_client::{Admin, Reason, TopicName, topic_name};
use geminga_proto::{
    admin::v1::{CheckPoliciesRequest, PoliciesResponse},
    policies::{FIELDS, Field, TIME_MAX_MS},
    v1::{BacklogAction, Policies, SchemaValidation},
};
use geminga_runtime::units::{ByteSize, Period};
use serde_json::{Value, json};

pub(crate) use self::retention::Retention;
use super::{Failure, Format, Global, args, output};

#[derive(Debug, Subcommand)]
pub enum PolicyCommand {
    /// Show a scope's own values, its effective values, and the level that each comes from.
    Get {
        /// TENANT, TENANT/NAMESPACE or TENANT/NAMESPACE/TOPIC. Default: the cluster.
        scope: Option<String>,
        /// Show only effective values: those that some level sets, or that have a default.
        #[arg(long)]
        effective: bool,
    },
    /// Change a scope's own values, and say what that deletes.
    ///
    /// Times take a unit (30s, 12h, 7d), mean milliseconds, or are `forever`; sizes take a unit (10MiB, 2GB) or mean bytes.
    Set {
        /// TENANT, TENANT/NAMESPACE or TENANT/NAMESPACE/TOPIC. Default: the cluster.
        scope: Option<String>,
        #[command(flatten)]
        values: Values,
        /// The same as --retention-ms, but the time needs a unit, as in geminga topic create.
        #[arg(long, value_name = "TIME", value_parser = Retention::parse, conflicts_with = "retention_ms")]
        retention: Option<Retention>,
        /// Inherit this value from the level above again; may be repeated.
        #[arg(long, value_name = "NAME", value_parser = field_names(), hide_possible_values = true)]
        unset: Vec<String>,
        /// Only list the topics that would lose messages, and how many.
        #[arg(long)]
        dry_run: bool,
    },
    /// List the topics that keep less or more than their retention suggests, each with the command that changes it.
    ///
    /// A topic that is the scope is always listed, with what keeps its oldest message.
    Check {
        /// TENANT, TENANT/NAMESPACE or TENANT/NAMESPACE/TOPIC. Default: the cluster.
        scope: Option<String>,
    },
}

impl PolicyCommand {
    /// If the scope is a bare name: the topic of that name, and the same command for it.
    fn for_topic(&self) -> Option<(TopicName, String)> {
        let (verb, scope, flags) = match self {
            Self::Check { scope } => ("check", scope, String::new()),
            Self::Get { scope, effective: false } => ("get", scope, String::new()),
            Self::Get { scope, effective: true } => ("get", scope, " --effective".to_owned()),
            Self::Set { scope, values, retention, unset, dry_run } => {
                let policies = values.with(*retention);
                let set = FIELDS.iter().filter_map(|field| {
                    let value = shown(unit(field), (field.get)(&policies)?);
                    Some(format!(" --{} {value}", flag(field)))
                });
                let unset = unset.iter().map(|name| format!(" --unset {name}"));
                let dry_run = dry_run.then(|| " --dry-run".to_owned());
                ("set", scope, set.chain(unset).chain(dry_run).collect::<String>())
            }
        };
        let topic = topic_name(scope.as_deref().filter(|scope| !scope.contains('/'))?).ok()?;
        let command = format!("geminga policy {verb} {topic}{flags}");
        Some((topic, command))
    }
}

/// The values of a scope, as flags made from the table of fields.
#[derive(Clone, Debug, Default)]
pub struct Values(Box<Policies>);

impl Values {
    /// The values, with that of `--retention`.
    fn with(&self, retention: Option<Retention>) -> Policies {
        Policies { retention_ms: retention.map(|it| it.ms).or(self.0.retention_ms), ..*self.0 }
    }
}

/// A field's unit, derived from its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Unit {
    Time,
    Size,
    Count,
    /// One of these words, each with its number on the wire.
    Word(Words),
}

type Words = &'static [(&'static str, u64)];

const ACTIONS: Words = &[
    ("reject", BacklogAction::Reject as u64),
    ("hold", BacklogAction::Hold as u64),
    ("evict-oldest", BacklogAction::EvictOldest as u64),
];
const VALIDATIONS: Words = &[
    ("off", SchemaValidation::Unspecified as u64),
    ("id", SchemaValidation::Id as u64),
    ("payload", SchemaValidation::Payload as u64),
];
const SWITCH: Words = &[("off", 0), ("on", 1)];
const FOREVER: &str = "forever";

fn unit(field: &Field) -> Unit {
    match field.name {
        "backlog_action" => Unit::Word(ACTIONS),
        "schema_validation" => Unit::Word(VALIDATIONS),
        _ if field.value_max == 1 => Unit::Word(SWITCH),
        name if name.trim_end_matches("_max").ends_with("_ms") => Unit::Time,
        name if name.contains("_bytes") => Unit::Size,
        _ => Unit::Count,
    }
}

/// The help line of a field.
fn help(name: &str) -> &'static str {
    match name {
        "offload_after_ms" => "Closed ledgers older than this are offloaded",
        "offload_above_bytes" => {
            "Closed ledgers are offloaded, oldest first, while bookies hold more than this"
        }
        "diskless" => "Payloads go straight to object storage: less cost, more latency",
        "delete_lag_ms" => "Delay between offloading a ledger and deleting it from the bookies",
        "retention_ms" => "Messages that every subscription has settled are kept this long",
        "retention_bytes" => {
            "Messages that every subscription has settled are kept up to this size"
        }
        "delete_acknowledged" => "Delete acknowledged messages while no retention applies",
        "retention_expires_groups" => {
            "Kafka groups lose the messages that the retention no longer covers"
        }
        "ttl_ms" => {
            "Time to live: messages older than this count as settled for every subscription"
        }
        "backlog_quota_bytes" => "Maximum backlog size of a segment's slowest subscription",
        "backlog_quota_ms" => "Maximum age of the oldest message in the backlog",
        "backlog_action" => "Action to take when a backlog quota is exceeded",
        "publish_messages_per_s" => {
            "Publish rate limit of a topic, in messages per second; producers are throttled above it"
        }
        "publish_bytes_per_s" => {
            "Publish rate limit of a topic, in payload bytes per second; producers are throttled above it"
        }
        "deliver_messages_per_s" => "Delivery rate limit of a subscription, in messages per second",
        "deliver_bytes_per_s" => {
            "Delivery rate limit of a subscription, in payload bytes per second"
        }
        "publish_rates_per_segment" => {
            "The publish rates of this level count once for each segment"
        }
        "deliver_rates_per_segment" => {
            "The delivery rates of this level count once for each segment"
        }
        "validation_needs_schema" => {
            "The schema validation of this level spares a topic that has no schema"
        }
        "producers_max" => "Maximum concurrent producers per segment",
        "consumers_max" => "Maximum concurrent consumers of a subscription per segment",
        "subscriptions_max" => "Maximum subscriptions per topic",
        "topics_max" => "Maximum topics per namespace",
        "transaction_timeout_ms_max" => "Longest timeout that a transaction may ask for",
        "transactions_max" => "Maximum open transactions per tenant",
        "tenant_stored_bytes_max" => {
            "Maximum bytes that a tenant's topics store together; publishes are refused above it"
        }
        "tenant_segments_max" => "Maximum segments of a tenant's topics together",
        "tenant_namespaces_max" => "Maximum namespaces of a tenant",
        "tenant_connections_max" => "Maximum client connections of a tenant",
        "tenant_publish_messages_per_s" => {
            "Publish rate limit of a whole tenant, in messages per second"
        }
        "tenant_publish_bytes_per_s" => {
            "Publish rate limit of a whole tenant, in payload bytes per second"
        }
        "tenant_deliver_messages_per_s" => {
            "Delivery rate limit of a whole tenant, in messages per second"
        }
        "tenant_deliver_bytes_per_s" => {
            "Delivery rate limit of a whole tenant, in payload bytes per second"
        }
        "compact_after_bytes" => {
            "A segment is compacted when this much has been published since its last compaction"
        }
        "schema_validation" => {
            "Refuse messages whose value does not name a version of the subject TOPIC-value (id), or does not match it (payload)"
        }
        "deduplication" => "Store a Pulsar producer's message only once for each sequence id",
        _ => "",
    }
}

fn flag(field: &Field) -> String {
    field.name.replace('_', "-")
}

/// The names of all fields, as flags and as requests write them.
fn field_names() -> impl TypedValueParser<Value = String> {
    let name = |field: &Field| PossibleValue::new(flag(field)).alias(field.name);
    PossibleValuesParser::new(FIELDS.iter().map(name))
}

/// A value with its unit, or as the bare number that the server takes.
fn parse(unit: Unit, text: &str, value_max: u64) -> Result<u64, String> {
    let value = match (text.parse(), unit) {
        (Ok(number), _) => number,
        (Err(_), Unit::Time) if text == FOREVER => TIME_MAX_MS,
        (Err(_), Unit::Time) => {
            let time: Period = text.parse().map_err(|error| format!("{error}"))?;
            args::millis(time)
        }
        (Err(_), Unit::Size) => text.parse::<ByteSize>().map_err(|error| error.to_string())?.0,
        (Err(_), Unit::Count | Unit::Word(_)) => return Err("expected a whole number".into()),
    };
    if value > value_max {
        return Err(match (unit, value_max) {
            (Unit::Time, TIME_MAX_MS) => format!("less than ten years, or {FOREVER}"),
            _ => format!("at most {}", shown(unit, value_max)),
        });
    }
    Ok(value)
}

/// A value for people.
fn shown(unit: Unit, value: u64) -> String {
    match unit {
        Unit::Time if value == TIME_MAX_MS => FOREVER.to_owned(),
        Unit::Time => output::period(value),
        Unit::Size => ByteSize(value).to_string(),
        Unit::Count => value.to_string(),
        // A newer server's number has no word here, and is shown as the default.
        Unit::Word(words) => {
            words.iter().find(|(_, number)| *number == value).unwrap_or(&words[0]).0.to_owned()
        }
    }
}

/// A value of this policy for people. A size is rounded.
pub(crate) fn amount(policy: &str, value: u64) -> String {
    match FIELDS.iter().find(|field| field.name == policy).map(unit) {
        Some(Unit::Size) => output::size(value),
        _ => value.to_string(),
    }
}

impl Args for Values {
    fn augment_args(command: Command) -> Command {
        FIELDS.iter().fold(command, |command, field| {
            let arg = Arg::new(field.name).long(flag(field)).help(help(field.name));
            let value_max = field.value_max;
            command.arg(match unit(field) {
                Unit::Word(words) => {
                    let names = PossibleValuesParser::new(words.iter().map(|(word, _)| *word));
                    arg.value_parser(names.map(move |name| {
                        words
                            .iter()
                            .find(|(word, _)| *word == name)
                            .map_or(0, |(_, number)| *number)
                    }))
                }
                unit => {
                    let kind = match unit {
                        Unit::Time => "TIME",
                        Unit::Size => "SIZE",
                        Unit::Count | Unit::Word(_) => "COUNT",
                    };
                    arg.value_name(kind)
                        .value_parser(move |text: &str| parse(unit, text, value_max))
                }
            })
        })
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for Values {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, Error> {
        let mut values = Self::default();
        values.update_from_arg_matches(matches)?;
        Ok(values)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), Error> {
        for field in FIELDS {
            if let Some(value) = matches.get_one::<u64>(field.name) {
                (field.set)(&mut self.0, Some(*value));
            }
        }
        Ok(())
    }
}

pub(crate) async fn policy(command: PolicyCommand, global: &Global) -> Result<(), Failure> {
    let meant = command.for_topic();
    Box::pin(run(command, global)).await.map_err(|failure| match meant {
        Some((topic, next)) if failure.reason == Some(Reason::TenantNotFound) => {
            let mut failure = failure.without_advice_to_create();
            failure.message = format!("{}\n  {}", failure.message, bare_name_hint(&topic));
            failure.next = next;
            failure
        }
        _ => failure,
    })
}

async fn run(command: PolicyCommand, global: &Global) -> Result<(), Failure> {
    let admin = global.client().await?.admin();
    let (answer, effective, set) = match command {
        PolicyCommand::Get { scope, effective } => {
            (admin.policies(&scope.unwrap_or_default()).await?, effective, Policies::default())
        }
        PolicyCommand::Set { scope, values, retention, unset, dry_run } => {
            let set = values.with(retention);
            let change = CheckPoliciesRequest {
                scope: scope.unwrap_or_default(),
                policies: Some(set),
                unset: unset.iter().map(|name| name.replace('-', "_")).collect(),
                ..CheckPoliciesRequest::default()
            };
            if dry_run {
                if unset.is_empty() && set == Policies::default() {
                    return Err(Failure::usage("nothing is set or unset", "policy set"));
                }
                return check::dry_run(&admin, change, global.output).await;
            }
            (apply(&admin, change).await?, false, set)
        }
        PolicyCommand::Check { scope } => {
            return check::check(&admin, scope.unwrap_or_default(), global.output).await;
        }
    };
    let rows = rows(&answer, effective, global.output);
    let columns = ["policy", "effective", "source", "own"];
    let columns = if effective { &columns[..3] } else { &columns[..] };
    output::list(global.output, columns, rows)?;
    note_limits_above_retention(&set, &answer.effective.unwrap_or_default());
    Ok(())
}

/// Makes a change, and says what it deletes.
async fn apply(admin: &Admin, change: CheckPoliciesRequest) -> Result<PoliciesResponse, Failure> {
    let effect = check::effect(admin, change.clone()).await;
    let set = change.policies.unwrap_or_default();
    let answer = admin.set_policies(&change.scope, set, change.unset).await?;
    if let Some(effect) = effect {
        output::note(&effect);
    }
    Ok(answer)
}

/// A lower retention leaves the TTL and an evicting quota unchanged, because lowering them would cost subscriptions messages.
fn note_limits_above_retention(set: &Policies, effective: &Policies) {
    let note = |name: &str, unit: Unit, retention: Option<u64>, limit: Option<u64>| {
        if let Some((retention, limit)) = retention.zip(limit)
            && limit > retention
        {
            let (limit, flag) = (shown(unit, limit), name.replace('_', "-"));
            output::note(&format!(
                "{name} is still {limit}, so messages can stay beyond the retention. To delete them sooner, also lower --{flag}, which drops unacknowledged messages too."
            ));
        }
    };
    if set.ttl_ms.is_none() {
        note("ttl_ms", Unit::Time, set.retention_ms, effective.ttl_ms);
    }
    if set.backlog_quota_bytes.is_none() && effective.backlog_action() == BacklogAction::EvictOldest
    {
        note("backlog_quota_bytes", Unit::Size, set.retention_bytes, effective.backlog_quota_bytes);
    }
}

/// In other commands a bare name is a topic, in a scope it is a tenant. The hint is for users who meant the topic.
pub(crate) fn bare_name_hint(topic: &TopicName) -> String {
    format!("Here a name alone is a tenant; the topic is {topic}.")
}

fn rows(answer: &PoliciesResponse, only_effective: bool, format: Format) -> Vec<Value> {
    let own = answer.own.unwrap_or_default();
    let effective = answer.effective.unwrap_or_default();
    let value = |field: &Field, policies: &Policies| {
        let unit = unit(field);
        (field.get)(policies).map(|value| match (format, unit) {
            (Format::Table, _) | (_, Unit::Word(_)) => Value::from(shown(unit, value)),
            _ => Value::from(value),
        })
    };
    FIELDS
        .iter()
        .filter(|field| !only_effective || (field.get)(&effective).is_some())
        .map(|field| {
            let source = answer.sources.get(field.name).map_or("default", String::as_str);
            let mut row = json!({
                "policy": field.name,
                "effective": value(field, &effective),
                "source": source,
            });
            if !only_effective {
                row["own"] = value(field, &own).into();
            }
            row
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(args: &[&str]) -> Result<Policies, Error> {
        let command = Values::augment_args(Command::new("set"));
        let matches = command.try_get_matches_from([&["set"], args].concat())?;
        Ok(*Values::from_arg_matches(&matches)?.0)
    }

    #[test]
    fn every_field_has_a_flag_and_says_what_it_does() {
        for field in FIELDS {
            assert!(!help(field.name).is_empty(), "{}", field.name);
            let (text, value) = match unit(field) {
                Unit::Word(words) => words[1],
                _ => ("2", 2),
            };
            let policies = set(&[&format!("--{}", flag(field)), text]).expect("taken");
            assert_eq!((field.get)(&policies), Some(value), "{}", field.name);
            let set: usize = FIELDS.iter().filter(|of| (of.get)(&policies).is_some()).count();
            assert_eq!(set, 1, "{} and nothing else", field.name);
        }
    }

    #[test]
    fn values_have_units_or_are_what_the_server_counts_in() {
        for (flag, text, value) in [
            ("--retention-ms", "7d", 604_800_000),
            ("--retention-ms", "1500", 1_500),
            ("--retention-bytes", "10MiB", 10 << 20),
            ("--publish-bytes-per-s", "2MB", 2_000_000),
            ("--compact-after-bytes", "77", 77),
            ("--topics-max", "12", 12),
            ("--ttl-ms", "0", 0),
            ("--retention-ms", "forever", TIME_MAX_MS),
        ] {
            let policies = set(&[flag, text]).expect(text);
            let values: Vec<u64> = FIELDS.iter().filter_map(|of| (of.get)(&policies)).collect();
            assert_eq!(values, [value], "{flag} {text}");
        }
        for (flag, text) in [
            ("--retention-ms", "7 weeks"),
            ("--retention-ms", "10MiB"),
            ("--retention-ms", "-1"),
            ("--retention-ms", "999999d"),
            ("--retention-bytes", "7d"),
            ("--topics-max", "1MiB"),
            ("--topics-max", ""),
            ("--backlog-action", "2"),
        ] {
            assert!(set(&[&format!("{flag}={text}")]).is_err(), "{flag} {text}");
        }
    }

    #[test]
    fn rows_name_the_source_of_each_value_and_leave_out_what_does_not_hold() {
        let effective = Policies {
            retention_ms: Some(604_800_000),
            backlog_action: Some(BacklogAction::EvictOldest.into()),
            ..Policies::default()
        };
        let own = Policies { retention_ms: Some(604_800_000), ..Policies::default() };
        let sources = [("retention_ms".to_owned(), "tenant".to_owned())].into();
        let answer = PoliciesResponse { own: Some(own), effective: Some(effective), sources };
        let shown = rows(&answer, true, Format::Table);
        assert_eq!(
            shown,
            [
                json!({"policy": "retention_ms", "effective": "7d", "source": "tenant"}),
                json!({"policy": "backlog_action", "effective": "evict-oldest", "source": "default"}),
            ]
        );
        let all = rows(&answer, false, Format::Json);
        assert_eq!(all.len(), FIELDS.len());
        let kept = all.iter().find(|row| row["policy"] == "retention_ms").expect("there");
        assert_eq!((&kept["own"], &kept["effective"]), (&604_800_000.into(), &604_800_000.into()));
    }
}
