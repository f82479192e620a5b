//! `geminga context`: named server connections, saved in a file, so that users need not type addresses.

use std::{
    collections::BTreeMap,
    fs,
    io::Write,
    path::{Path, PathBuf},
};

use clap::Subcommand;
use geminga_runtime::{private, reread::read_text};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{Code, Failure, Global, credentials::Credentials, output};

#[derive(Debug, Subcommand)]
pub enum ContextCommand {
    /// Save a server and its credential files under a name, or change them. The first context becomes the current one.
    Set {
        name: String,
        /// http://host:port or https://host:port of any broker; several are separated by commas.
        #[arg(value_name = "URLS")]
        servers: String,
    },
    /// Make this context the current one.
    Use { name: String },
    /// List contexts.
    Ls,
    /// Delete a context.
    Rm { name: String },
}

/// The contents of the contexts file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Contexts {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    current: Option<String>,
    #[serde(default)]
    contexts: BTreeMap<String, Context>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Context {
    pub(super) server: String,
    #[serde(default, skip_serializing_if = "Credentials::is_empty")]
    pub(super) credentials: Credentials,
}

/// The current context with its name, if there is one.
///
/// # Errors
/// The file cannot be read, is no file of contexts, or names a current context that it does not have.
pub(super) fn current() -> Result<Option<(String, Context)>, Failure> {
    let Some(file) = file_name(|name| std::env::var_os(name).map(PathBuf::from)) else {
        return Ok(None);
    };
    let mut known = load(&file)?;
    let Some(current) = known.current else { return Ok(None) };
    // Without an error the command would go to the default server, which the user did not choose.
    let context = known.contexts.remove(&current).ok_or_else(|| {
        let words =
            format!("{} names the current context {current}, which does not exist", file.display());
        Failure::new(Code::NotFound, words, "geminga context ls, then geminga context use NAME")
    })?;
    Ok(Some((current, context)))
}

pub(crate) fn run(command: ContextCommand, global: &Global) -> Result<(), Failure> {
    let file = file_name(|name| std::env::var_os(name).map(PathBuf::from)).ok_or_else(|| {
        let words = "cannot locate the contexts file: neither XDG_CONFIG_HOME nor HOME is set";
        Failure::new(Code::Failed, words, "export XDG_CONFIG_HOME=...")
    })?;
    let mut known = load(&file)?;
    match command {
        ContextCommand::Set { name, servers } => {
            // An invalid address is refused here, not by the first command that uses it.
            geminga_client::Client::check_server(&servers)?;
            known.contexts.insert(
                name.clone(),
                Context { server: servers, credentials: global.credentials.clone().absolute()? },
            );
            known.current.get_or_insert_with(|| name.clone());
            save(&file, &known)?;
            output::note(&format!("context {name} is saved in {}", file.display()));
        }
        ContextCommand::Use { name } => {
            if !known.contexts.contains_key(&name) {
                return Err(missing(&name));
            }
            known.current = Some(name.clone());
            save(&file, &known)?;
            output::note(&format!("using context {name}"));
        }
        ContextCommand::Ls => {
            let row = |(name, context): (&String, &Context)| {
                json!({
                    "current": if known.current.as_ref() == Some(name) { "*" } else { "" },
                    "name": name,
                    "server": context.server,
                })
            };
            let rows = known.contexts.iter().map(row);
            output::list(global.output, &["current", "name", "server"], rows)?;
            if known.contexts.is_empty() {
                output::note("no contexts; add one: geminga context set NAME URL");
            }
        }
        ContextCommand::Rm { name } => {
            known.contexts.remove(&name).ok_or_else(|| missing(&name))?;
            if known.current.as_ref() == Some(&name) {
                known.current = None;
            }
            save(&file, &known)?;
            output::note(&format!("deleted context {name}"));
        }
    }
    Ok(())
}

fn missing(name: &str) -> Failure {
    Failure::new(Code::NotFound, format!("there is no context {name}"), "geminga context ls")
}

fn file_name(variable: impl Fn(&str) -> Option<PathBuf>) -> Option<PathBuf> {
    let set = |name| variable(name).filter(|path| path.is_absolute());
    let home = set("XDG_CONFIG_HOME").or_else(|| Some(set("HOME")?.join(".config")))?;
    Some(home.join("geminga").join("contexts.yaml"))
}

fn load(file: &Path) -> Result<Contexts, Failure> {
    if !fs::exists(file).map_err(|error| unusable(file, &error))? {
        return Ok(Contexts::default());
    }
    let text = read_text(file).map_err(|error| unusable(file, &error.why))?;
    if text.trim().is_empty() {
        return Ok(Contexts::default());
    }
    serde_saphyr::from_str(&text).map_err(|error| unusable(file, &error))
}

/// Writes the file whole or not at all: after a crash it is either the earlier one or the new one.
fn save(file: &Path, known: &Contexts) -> Result<(), Failure> {
    let text = serde_saphyr::to_string(known).map_err(|error| unusable(file, &error))?;
    let part = file.with_extension("yaml.part");
    let write = || {
        if let Some(directory) = file.parent() {
            private::create_directory(directory)?;
        }
        private::create_file(&part)?.write_all(text.as_bytes())?;
        fs::rename(&part, file)
    };
    write().map_err(|error| unusable(file, &error))
}

fn unusable(file: &Path, error: &dyn std::fmt::Display) -> Failure {
    let words = format!("contexts are kept in {}, which cannot be used: {error}", file.display());
    Failure::new(Code::Failed, words, "geminga --server http://127.0.0.1:8650 topic ls")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_lies_where_the_desktop_standard_says() {
        let of = |name: &'static str, path: &'static str| {
            file_name(move |asked| (asked == name).then(|| PathBuf::from(path)))
        };
        let expected = |path: &str| Some(PathBuf::from(path));
        assert_eq!(of("XDG_CONFIG_HOME", "/x"), expected("/x/geminga/contexts.yaml"));
        assert_eq!(of("HOME", "/home/a"), expected("/home/a/.config/geminga/contexts.yaml"));
        assert_eq!(of("HOME", "relative"), None);
    }

    #[test]
    fn saved_contexts_are_loaded_and_a_foreign_file_is_an_error() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let file = directory.path().join("deep").join("contexts.yaml");
        assert_eq!(load(&file).expect("missing is empty"), Contexts::default());
        let server = "http://a:1,http://b:2".to_owned();
        let contexts = BTreeMap::from([(
            "prod: 1".to_owned(),
            Context { server, credentials: Credentials::default() },
        )]);
        let known = Contexts { current: Some("prod: 1".into()), contexts };
        save(&file, &known).expect("saved");
        assert_eq!(load(&file).expect("loaded"), known);
        for bad in ["[1, 2", "contexts: 7", "surprise: 1"] {
            fs::write(&file, bad).expect("written");
            assert!(load(&file).is_err(), "{bad:?}");
        }
    }
}
