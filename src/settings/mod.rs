//! The settings of the roles, merged from four layers: default, file, environment, flags. Later layers take precedence.

mod flags;
#[cfg(test)]
mod reference;
mod table;

use std::{
    collections::BTreeMap,
    fmt, fs,
    path::{Path, PathBuf},
    str::FromStr,
    time::Duration,
};

pub(crate) use flags::{AllFlags, BookieFlags, BrokerFlags, Flags, OperatorFlags, StandaloneFlags};
use geminga_cli::{
    args::bare,
    exit::{Code, Failure},
};
use geminga_runtime::units::ByteSize;
pub(crate) use table::{Reader, SETTINGS, Setting};

/// The source of a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    Default,
    File(PathBuf),
    Variable(String),
    Flag(String),
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Default => f.write_str("default"),
            Self::File(path) => write!(f, "file {}", path.display()),
            Self::Variable(name) => write!(f, "environment {name}"),
            Self::Flag(name) => write!(f, "flag --{name}"),
        }
    }
}

/// A value with its source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Value {
    /// The key as it was spelled.
    key: &'static str,
    pub(crate) text: String,
    pub(crate) source: Source,
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} = {:?} ({})", self.key, self.text, self.source)
    }
}

/// The settings in force for one role.
#[derive(Clone, Debug)]
pub(crate) struct Effective {
    role: Reader,
    values: BTreeMap<&'static str, Value>,
}

/// Settings that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SettingsError {
    #[error("the configuration file {} cannot be read: {why}", path.display())]
    Unreadable { path: PathBuf, why: String },
    #[error("the configuration file {} has {key:?}, which is not a known setting{near}", path.display())]
    Unknown { path: PathBuf, key: String, near: String },
    #[error("{key} = {text:?} ({from}): {why}")]
    Invalid { key: &'static str, text: String, from: String, why: String },
    #[error("{first} and {second} are two spellings of one setting, and they differ: remove one")]
    Conflict { first: String, second: String },
}

impl From<SettingsError> for Failure {
    fn from(error: SettingsError) -> Self {
        Self::new(Code::Usage, error.to_string(), "geminga config show")
    }
}

impl Effective {
    /// Merges the layers. `environment` looks a variable up.
    ///
    /// # Errors
    /// The file cannot be read or has an unknown key, or two spellings of a setting have different values.
    pub(crate) fn load(
        role: Reader,
        flags: &Flags,
        environment: impl Fn(&str) -> Option<String>,
    ) -> Result<Self, SettingsError> {
        let file = match &flags.file {
            Some(path) => read_file(path)?,
            None => BTreeMap::new(),
        };
        let given = |setting: Setting| {
            let (key, variable) = (setting.key, setting.variable());
            let (text, source) = if let Some(text) = flags.values.get(key) {
                (text.clone(), Source::Flag(setting.flag()))
            } else if let Some(text) = environment(&variable) {
                (bare(&text).to_owned(), Source::Variable(variable))
            } else {
                (file.get(key)?.clone(), Source::File(flags.file.clone()?))
            };
            Some(Value { key, text, source })
        };
        let mut values = BTreeMap::new();
        for &setting in SETTINGS.iter().filter(|setting| setting.is_for(role)) {
            let alias = setting.alias(role);
            let value = match (given(setting), alias.and_then(given)) {
                (Some(first), Some(second)) if first.text != second.text => {
                    let (first, second) = (first.to_string(), second.to_string());
                    return Err(SettingsError::Conflict { first, second });
                }
                (first, second) => first.or(second).unwrap_or_else(|| Value {
                    key: setting.key,
                    text: setting.default.to_owned(),
                    source: Source::Default,
                }),
            };
            values.extend(alias.map(|alias| (alias.key, value.clone())));
            values.insert(setting.key, value);
        }
        Ok(Self { role, values })
    }

    /// All values, in the order of the table.
    pub(crate) fn rows(&self) -> impl Iterator<Item = (Setting, &Value)> + '_ {
        table::spellings(self.role).map(|setting| (setting, self.value(setting.key)))
    }

    pub(crate) fn is_standalone(&self) -> bool {
        self.role == Reader::Standalone
    }

    /// The key of a setting as the user spelled it, for advice that must not add a second spelling.
    pub(crate) fn spelling(&self, key: &str) -> &'static str {
        self.value(key).key
    }

    /// The text of a setting; none if it is empty.
    ///
    /// # Panics
    /// For a key that the role does not read: a defect.
    pub(crate) fn text(&self, key: &str) -> Option<&str> {
        Some(self.value(key).text.as_str()).filter(|text| !text.is_empty())
    }

    /// As [`Self::text`], also for a key that the role does not read.
    pub(crate) fn path(&self, key: &str) -> Option<PathBuf> {
        self.values.get(key).and_then(|_| self.text(key)).map(PathBuf::from)
    }

    /// The items between its commas.
    pub(crate) fn list(&self, key: &str) -> impl Iterator<Item = &str> {
        self.value(key).text.split(',').map(str::trim).filter(|item| !item.is_empty())
    }

    /// Whether somebody has set it.
    pub(crate) fn is_given(&self, key: &str) -> bool {
        self.values.get(key).is_some_and(|value| value.source != Source::Default)
    }

    fn value(&self, key: &str) -> &Value {
        let role = self.role;
        self.values.get(key).unwrap_or_else(|| panic!("{role:?} does not read {key}"))
    }

    /// The value, parsed.
    ///
    /// # Errors
    /// [`SettingsError::Invalid`] with the key, the value and its source.
    pub(crate) fn parse<T: FromStr<Err: fmt::Display>>(
        &self,
        key: &str,
    ) -> Result<T, SettingsError> {
        self.value(key).text.parse().map_err(|error: T::Err| self.invalid(key, error.to_string()))
    }

    /// A time: `5s`, or a number of milliseconds.
    ///
    /// # Errors
    /// As [`Self::parse`].
    pub(crate) fn time(&self, key: &str) -> Result<Duration, SettingsError> {
        table::time(&self.value(key).text).map_err(|error| self.invalid(key, error.to_string()))
    }

    /// A size: `256MiB`, or a number of bytes.
    ///
    /// # Errors
    /// As [`Self::parse`].
    pub(crate) fn bytes(&self, key: &str) -> Result<u64, SettingsError> {
        self.parse::<ByteSize>(key).map(|size| size.0)
    }

    /// The error for a value that cannot be used.
    pub(crate) fn invalid(&self, key: &str, why: impl Into<String>) -> SettingsError {
        let Value { key, text, source } = self.value(key).clone();
        SettingsError::Invalid { key, text, from: source.to_string(), why: why.into() }
    }
}

/// Flattens a TOML file to `section.name` -> text.
fn read_file(path: &Path) -> Result<BTreeMap<String, String>, SettingsError> {
    let unreadable = |why: String| SettingsError::Unreadable { path: path.to_owned(), why };
    let bytes = fs::read(path).map_err(|error| unreadable(error.to_string()))?;
    if bytes.starts_with(&[0xff, 0xfe]) || bytes.starts_with(&[0xfe, 0xff]) {
        return Err(unreadable("it is UTF-16; save it as UTF-8".to_owned()));
    }
    let text = std::str::from_utf8(&bytes).map_err(|error| unreadable(error.to_string()))?;
    let text = text.trim_start_matches('\u{feff}');
    let table: toml::Table = toml::from_str(text).map_err(|error| unreadable(error.to_string()))?;
    let mut flat = BTreeMap::new();
    for (section, value) in &table {
        match value.as_table() {
            Some(entries) => {
                for (name, value) in entries {
                    let key = format!("{section}.{name}");
                    let text = plain(value).ok_or_else(|| {
                        unreadable(format!(
                            "{key} must be a string, a number, a boolean or a list of strings"
                        ))
                    })?;
                    flat.insert(key, text);
                }
            }
            None => drop(flat.insert(section.clone(), String::new())),
        }
    }
    match flat.keys().find(|key| table::find(key).is_none()) {
        None => Ok(flat),
        Some(key) => {
            Err(SettingsError::Unknown { path: path.to_owned(), near: near(key), key: key.clone() })
        }
    }
}

fn plain(value: &toml::Value) -> Option<String> {
    match value {
        toml::Value::String(text) => Some(text.clone()),
        toml::Value::Integer(number) => Some(number.to_string()),
        toml::Value::Float(number) => Some(number.to_string()),
        toml::Value::Boolean(truth) => Some(truth.to_string()),
        toml::Value::Array(items) => {
            let texts: Option<Vec<&str>> = items.iter().map(toml::Value::as_str).collect();
            texts.map(|texts| texts.join(","))
        }
        toml::Value::Datetime(_) | toml::Value::Table(_) => None,
    }
}

/// Settings of the same name or section, for a hint.
fn near(key: &str) -> String {
    let (section, name) = key.split_once('.').unwrap_or(("", key));
    let like = |setting: &Setting| {
        setting.key.split_once('.').is_some_and(|(s, n)| n == name || s == section)
    };
    let found: Vec<&str> =
        table::spellings(Reader::All).filter(like).map(|setting| setting.key).collect();
    if found.is_empty() { String::new() } else { format!("; there are {}", found.join(", ")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn flags(file: Option<PathBuf>, values: &[(&'static str, &str)]) -> Flags {
        let values = values.iter().map(|(key, text)| (*key, (*text).to_owned())).collect();
        Flags { file, values }
    }

    #[test]
    fn a_flag_wins_over_the_environment_that_over_the_file_and_that_over_the_default() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let file = directory.path().join("geminga.toml");
        fs::write(
            &file,
            "[metadata]\nendpoints = [\"http://a:1\", \"http://b:2\"]\nlease_ttl_ms = 7000\nprefix = \"/file/\"\n",
        )
        .expect("written");
        let environment = |name: &str| match name {
            "GEMINGA_METADATA_PREFIX" => Some("/environment/".to_owned()),
            "GEMINGA_METADATA_LEASE_TTL_MS" => Some("8000".to_owned()),
            _ => None,
        };
        let flags = flags(Some(file.clone()), &[("metadata.lease_ttl_ms", "9000")]);
        let settings = Effective::load(Reader::Broker, &flags, environment).expect("sound");
        let of = |key| settings.value(key).clone();
        assert_eq!(settings.time("metadata.lease_ttl_ms"), Ok(Duration::from_secs(9)));
        assert_eq!(of("metadata.lease_ttl_ms").source.to_string(), "flag --metadata-lease-ttl-ms");
        assert_eq!(of("metadata.prefix").text, "/environment/");
        assert_eq!(of("metadata.endpoints").text, "http://a:1,http://b:2");
        assert_eq!(of("metadata.endpoints").source, Source::File(file));
        assert_eq!(of("broker.listen").source, Source::Default);
    }

    #[test]
    fn an_unknown_setting_is_refused_with_similar_ones_suggested() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let file = directory.path().join("geminga.toml");
        fs::write(&file, "[broker]\nlisten_address = \"127.0.0.1:1\"\n").expect("written");
        let refused = Effective::load(Reader::Broker, &flags(Some(file), &[]), |_| None)
            .expect_err("unknown")
            .to_string();
        assert!(refused.contains("broker.listen_address"), "{refused}");
        assert!(refused.contains("broker.listen,"), "{refused}");
    }

    #[test]
    fn a_file_of_another_editor_is_read_or_named() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let file = directory.path().join("geminga.toml");
        let load = |bytes: &[u8]| {
            fs::write(&file, bytes).expect("written");
            Effective::load(Reader::Broker, &flags(Some(file.clone()), &[]), |_| None)
        };
        let marked = load(b"\xef\xbb\xbf[broker]\r\nlisten = \"127.0.0.1:9\"\r\n").expect("read");
        assert_eq!(marked.value("broker.listen").text, "127.0.0.1:9");
        let wide: Vec<u8> = "\u{feff}[broker]".encode_utf16().flat_map(u16::to_le_bytes).collect();
        let refused = load(&wide).expect_err("UTF-16").to_string();
        assert!(refused.contains("UTF-16"), "{refused}");
    }

    #[test]
    fn a_variable_means_what_stands_between_its_quotes() {
        for text in ["127.0.0.1:9", "127.0.0.1:9\r", "\"127.0.0.1:9\"", "'127.0.0.1:9'\r"] {
            let settings = Effective::load(Reader::Broker, &flags(None, &[]), |name| {
                (name == "GEMINGA_BROKER_LISTEN").then(|| text.to_owned())
            });
            assert_eq!(settings.expect("sound").value("broker.listen").text, "127.0.0.1:9");
        }
    }

    #[test]
    fn times_and_sizes_have_units_and_bare_numbers_mean_milliseconds_and_bytes() {
        let given = |ttl: &str, roll: &str| {
            let flags = flags(None, &[("metadata.lease_ttl_ms", ttl), ("ledger.roll_bytes", roll)]);
            Effective::load(Reader::Broker, &flags, |_| None).expect("sound")
        };
        for settings in [given("7s", "64MiB"), given("7000", "67108864")] {
            assert_eq!(settings.time("metadata.lease_ttl_ms"), Ok(Duration::from_secs(7)));
            assert_eq!(settings.bytes("ledger.roll_bytes"), Ok(64 << 20));
            let shown = |key| table::find(key).expect("there").shown(&settings.value(key).text);
            assert_eq!(shown("metadata.lease_ttl_ms"), "7s");
            assert_eq!(shown("ledger.roll_bytes"), "64MiB");
        }
        let wrong = given("7 weeks", "7 apples");
        assert!(wrong.time("metadata.lease_ttl_ms").is_err());
        assert!(wrong.bytes("ledger.roll_bytes").is_err());
    }

    #[test]
    fn a_wrong_value_names_its_key_and_source() {
        let flags = flags(None, &[("ledger.ensemble", "three")]);
        let settings = Effective::load(Reader::Bookie, &flags, |_| None).expect("sound");
        let wrong = settings.parse::<u32>("ledger.ensemble").expect_err("no number").to_string();
        assert!(wrong.contains("ledger.ensemble = \"three\" (flag --ledger-ensemble)"), "{wrong}");
    }

    #[test]
    fn a_role_reads_its_own_settings_and_those_of_every_role() {
        let keys = |role| -> Vec<&str> {
            SETTINGS.iter().filter(|setting| setting.is_for(role)).map(|s| s.key).collect()
        };
        let operator = keys(Reader::Operator);
        assert!(operator.contains(&"operator.resync_ms") && operator.contains(&"log.level"));
        assert!(!operator.iter().any(|key| key.starts_with("metadata.")), "{operator:?}");
        for role in [Reader::Broker, Reader::Bookie] {
            assert!(!keys(role).iter().any(|key| key.starts_with("operator.")));
            assert!(keys(role).contains(&"metadata.prefix") && keys(role).contains(&"log.level"));
        }
        assert_eq!(keys(Reader::All).len(), SETTINGS.len());
    }

    #[test]
    fn two_spellings_set_one_setting_and_must_agree() {
        let load = |given: &[(&'static str, &str)], variable: Option<&str>| {
            Effective::load(Reader::Broker, &flags(None, given), |name| {
                variable.filter(|_| name == "GEMINGA_BROKER_LISTEN").map(str::to_owned)
            })
        };
        let (old, new) = (("broker.listen", "a:1"), ("grpc.listen", "a:1"));
        for given in [&[old][..], &[new], &[old, new]] {
            let settings = load(given, None).expect("sound");
            assert_eq!([settings.text(old.0), settings.text(new.0)], [Some("a:1"); 2]);
            assert_eq!(settings.spelling(new.0), given[given.len() - 1].0);
        }
        assert_eq!(load(&[old], Some("b:2")).expect("a flag wins").text(new.0), Some("a:1"));
        assert_eq!(
            load(&[new], Some("b:2")).expect_err("a conflict").to_string(),
            "grpc.listen = \"a:1\" (flag --grpc-listen) and broker.listen = \"b:2\" (environment GEMINGA_BROKER_LISTEN) \
             are two spellings of one setting, and they differ: remove one"
        );
    }

    #[test]
    fn keys_flags_and_variables_are_unique() {
        let all: Vec<Setting> = table::spellings(Reader::All).collect();
        for (at, setting) in all.iter().enumerate() {
            assert!(setting.key.split_once('.').is_some(), "{}", setting.key);
            for other in &all[at + 1..] {
                assert_ne!(setting.flag(), other.flag());
                assert_ne!(setting.variable(), other.variable());
            }
        }
    }
}
