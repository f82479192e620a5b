//! Tips for command lines that newcomers guess, in place of clap's search for a similar spelling. Pure.

use std::ffi::OsString;

use clap::{
    ArgMatches, Error,
    builder::StyledStr,
    error::{ContextKind, ContextValue, ErrorKind},
};
use geminga_cli::output::shell_word;
use geminga_client::topic_name;

use super::{command_line, tree};

/// Words that are no top-level command, each with the commands that are meant.
const GUESSES: &[(&[&str], &[&str])] = &[
    (&["ls", "list"], &["geminga topic ls", "geminga sub ls"]),
    (&["delete", "rm"], &["geminga topic delete TOPIC", "geminga sub delete TOPIC NAME"]),
    (&["dlq"], &["geminga sub dlq ls TOPIC NAME"]),
    (&["publish", "send"], &["echo hello | geminga produce TOPIC"]),
    (&["status"], &["geminga cluster status", "geminga doctor"]),
    (&["version"], &["geminga --version"]),
    (&["lag"], &["geminga sub ls", "geminga top"]),
    (&["acl"], &["geminga grant ls", "geminga grant add PRINCIPAL ROLE SCOPE"]),
];

/// Adds the tips, if any, to the error that parsing these arguments gave.
pub(super) fn with_tips(mut error: Error, arguments: Vec<OsString>) -> Error {
    let creates_queue = tree::creates_queue(&arguments);
    // The error names neither its command nor the arguments that were accepted, so they are parsed again.
    if error.use_stderr()
        && let Ok(accepted) = command_line().ignore_errors(true).try_get_matches_from(arguments)
        && let Some(tips) = tips(&error, &accepted, creates_queue)
    {
        let tips = tips.into_iter().map(StyledStr::from).collect();
        error.remove(ContextKind::SuggestedSubcommand);
        error.remove(ContextKind::SuggestedArg);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(tips));
    }
    error
}

fn tips(error: &Error, accepted: &ArgMatches, creates_queue: bool) -> Option<Vec<String>> {
    let (path, matches) = tree::called(accepted);
    let named = |kind: ContextKind| error.get(kind).map(ToString::to_string);
    let topic = || matches.try_get_one::<String>("topic").ok().flatten().map(String::as_str);
    let is_flag = |flag: &str| named(ContextKind::InvalidArg).is_some_and(|given| given == flag);
    match (error.kind(), path.as_slice()) {
        (ErrorKind::InvalidSubcommand, []) => {
            let word = named(ContextKind::InvalidSubcommand)?;
            let (_, meant) = GUESSES.iter().find(|(words, _)| words.contains(&word.as_str()))?;
            Some(meant.iter().map(|command| format!("try: {command}")).collect())
        }
        (ErrorKind::InvalidSubcommand, ["sub"])
            if named(ContextKind::InvalidSubcommand).is_some_and(|word| word == "lag") =>
        {
            let meant = ["geminga sub ls", "geminga sub describe TOPIC NAME"];
            Some(meant.iter().map(|command| format!("try: {command}")).collect())
        }
        (ErrorKind::UnknownArgument, ["consume"]) if is_flag("--from-beginning") => {
            Some(vec!["try: --from earliest".to_owned()])
        }
        (ErrorKind::UnknownArgument, ["topic", "create" | "update"]) if is_flag("--diskless") => {
            let name = matches.try_get_one::<String>("name").ok().flatten();
            let topic = topic_name(name.map_or("TOPIC", String::as_str)).ok()?;
            Some(vec![format!(
                "it is a policy. Once the topic exists: geminga policy set {topic} --diskless on"
            )])
        }
        (ErrorKind::UnknownArgument, ["produce"]) => {
            let message = named(ContextKind::InvalidArg).filter(|word| !word.starts_with('-'))?;
            let (message, topic) = (shell_word(&message), shell_word(topic()?));
            Some(vec![format!(
                "messages come from standard input, one per line: echo {message} | geminga produce {topic}"
            )])
        }
        (ErrorKind::MissingRequiredArgument, ["sub", ..])
            if named(ContextKind::InvalidArg).is_some_and(|names| names.contains("<NAME>")) =>
        {
            let command = if creates_queue { "queue create".to_owned() } else { path.join(" ") };
            let given = shell_word(topic()?);
            Some(vec![format!(
                "the topic comes first. If {given} is the subscription: geminga {command} TOPIC {given}"
            )])
        }
        _ => None,
    }
}
