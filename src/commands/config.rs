//! `geminga config show`: the effective settings, and the source of each value.

use clap::{Subcommand, ValueEnum};
use geminga_cli::{Failure, Format, Global, output};
use serde_json::json;

use crate::roles;
use crate::settings::{AllFlags, Effective, Reader};

#[derive(Debug, Subcommand)]
pub(crate) enum ConfigCommand {
    /// Print every setting with its value and its source.
    Show {
        /// Only the settings of this role.
        #[arg(value_enum)]
        role: Option<Role>,
        #[command(flatten)]
        flags: AllFlags,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Role {
    Broker,
    Bookie,
    Operator,
}

pub(crate) fn run(command: ConfigCommand, global: &Global) -> Result<(), Failure> {
    let ConfigCommand::Show { role, flags } = command;
    let role = match role {
        None => Reader::All,
        Some(Role::Broker) => Reader::Broker,
        Some(Role::Bookie) => Reader::Bookie,
        Some(Role::Operator) => Reader::Operator,
    };
    let settings = Effective::load(role, &flags.0, |name| std::env::var(name).ok())?;
    roles::check(role, &settings)?;
    let rows = settings.rows().map(|(setting, value)| {
        let shown = match global.output {
            Format::Table => setting.shown(&value.text),
            Format::Json | Format::Yaml => setting.plain(&value.text),
        };
        json!({
            "key": setting.key,
            "value": shown,
            "source": value.source.to_string(),
            "variable": setting.variable(),
            "meaning": setting.help,
        })
    });
    output::list(global.output, &["key", "value", "source"], rows)
}
