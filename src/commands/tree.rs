//! Rules for the whole tree of commands: the usual words for a verb, and a help that is grouped by task. Pure.

use std::{ffi::OsString, fmt::Write};

use clap::{Arg, ArgMatches, Command};

/// The top-level commands by task, in the order of the help. A build without Kubernetes lacks some of them.
const GROUPS: &[(&str, &[&str])] = &[
    ("Send and read messages", &["produce", "consume", "request", "reply", "message"]),
    (
        "Manage topics and subscriptions",
        &["topic", "sub", "policy", "schema", "txn", "amqp", "apply", "namespace", "tenant"],
    ),
    ("Run a server", &["standalone", "demo", "broker", "bookie", "operator", "config"]),
    ("Watch and diagnose", &["top", "doctor", "explain", "client", "du", "health"]),
    ("Operate a cluster", &["cluster", "kube", "backup", "restore", "mirror", "tier", "ledger"]),
    ("Control access", &["auth", "user", "token", "grant", "principal", "tls"]),
    ("Plan and measure", &["size", "bench"]),
    ("Set up this command line", &["context", "completion"]),
];

/// A command that is named by one word of a pair also answers to the other.
const SYNONYMS: [[&str; 2]; 2] = [["delete", "rm"], ["list", "ls"]];

/// The verbs that delete an object or its messages.
const DELETIONS: [&str; 6] = ["delete", "rm", "purge", "discard", "cancel", "skip"];

const SEE_GLOBAL_OPTIONS: &str = "Global options, such as --server and -o: see geminga --help";

/// The names that lead to the command that was called, such as `sub`, `dlq` and `ls`, and its arguments. Aliases are resolved.
pub(super) fn called(root: &ArgMatches) -> (Vec<&str>, &ArgMatches) {
    let (mut path, mut matches) = (Vec::new(), root);
    while let Some((name, below)) = matches.subcommand() {
        path.push(name);
        matches = below;
    }
    (path, matches)
}

pub(super) fn is_deletion(root: &ArgMatches) -> bool {
    let (path, _) = called(root);
    path.last().is_some_and(|verb| DELETIONS.contains(verb))
}

/// Whether the line says `queue create`. clap does not tell which alias was typed.
pub(super) fn creates_queue(arguments: &[OsString]) -> bool {
    let words = Vec::from_iter(arguments.iter().filter_map(|word| word.to_str()));
    let Some(verb) = words.iter().position(|word| *word == "create") else { return false };
    let nouns = ["sub", "subscription", "group", "queue"];
    words[..verb].iter().rfind(|word| nouns.contains(word)) == Some(&"queue")
}

/// Makes `sub create` default to a work queue.
pub(super) fn with_shared_default(root: Command) -> Command {
    let shared = |create: Command| create.mut_arg("kind", |kind| kind.default_value("shared"));
    root.mut_subcommand("sub", |sub| sub.mut_subcommand("create", shared))
}

/// Adds the [`SYNONYMS`] at every level.
pub(super) fn with_synonyms(command: Command) -> Command {
    command.mut_subcommands(|child| {
        let name = child.get_name();
        let pair = SYNONYMS.into_iter().find(|pair| pair.contains(&name));
        let synonym = pair.into_iter().flatten().find(|word| *word != name);
        with_synonyms(child.visible_aliases(synonym))
    })
}

/// Lists the commands by [`GROUPS`], and shows the global options only at the top level.
pub(super) fn with_grouped_help(root: Command) -> Command {
    let global = root.get_arguments().filter(|arg| arg.is_global_set());
    let hidden: Vec<Arg> = global.map(|arg| arg.clone().hide(true)).collect();
    let template = template(&root);
    root.help_template(template).mut_subcommands(|child| {
        // clap passes a global option down only to a command that has none with its id, and then passes that one further.
        let is_missing = |arg: &&Arg| child.get_arguments().all(|own| own.get_id() != arg.get_id());
        let missing: Vec<Arg> = hidden.iter().filter(is_missing).cloned().collect();
        with_pointer(child.args(missing))
    })
}

fn with_pointer(command: Command) -> Command {
    let text = match command.get_after_help() {
        Some(own) => format!("{own}\n\n{SEE_GLOBAL_OPTIONS}"),
        None => SEE_GLOBAL_OPTIONS.to_owned(),
    };
    command.after_help(text).mut_subcommands(with_pointer)
}

/// clap has one heading for all commands, so their list is part of the template.
fn template(root: &Command) -> String {
    let (header, literal) = (root.get_styles().get_header(), root.get_styles().get_literal());
    let width = root.get_subcommands().map(|it| it.get_name().len()).max().unwrap_or_default();
    let mut text = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (heading, names) in GROUPS {
        let _ = writeln!(text, "\n{header}{heading}:{header:#}");
        for command in names.iter().filter_map(|name| root.find_subcommand(name)) {
            let (name, summary) = (command.get_name(), summary(command));
            let _ = writeln!(text, "  {literal}{name:width$}{literal:#}  {summary}");
        }
    }
    text + &format!("\n{header}Global options:{header:#}\n{{options}}{{after-help}}")
}

fn summary(command: &Command) -> String {
    let about = command.get_about().map(ToString::to_string).unwrap_or_default();
    match Vec::from_iter(command.get_visible_aliases()).as_slice() {
        [] => about,
        aliases => format!("{about} [also: {}]", aliases.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::{
        super::{Cli, command_line, parse},
        *,
    };

    const NEED_KUBERNETES: [&str; 3] = ["apply", "kube", "operator"];

    /// Every command below this one, with the words that lead to it.
    fn descendants(command: &Command) -> Vec<(Vec<&str>, &Command)> {
        let mut all = Vec::new();
        for child in command.get_subcommands() {
            all.push((vec![child.get_name()], child));
            for (path, below) in descendants(child) {
                all.push(([vec![child.get_name()], path].concat(), below));
            }
        }
        all
    }

    fn help(words: &[&str]) -> String {
        let shown = command_line().try_get_matches_from([&["geminga"], words].concat());
        shown.expect_err("the help ends the parsing").to_string()
    }

    /// The debug text of what a line means.
    fn meaning(line: &str) -> String {
        let words = ["geminga"].into_iter().chain(line.split(' '));
        let parsed = parse(words.map(Into::into).collect());
        format!("{:?}", parsed.unwrap_or_else(|error| panic!("{line}: {error}")))
    }

    #[test]
    fn every_visible_command_is_in_exactly_one_group() {
        let root = Cli::command();
        let visible = root.get_subcommands().filter(|command| !command.is_hide_set());
        let mut expected: Vec<&str> = visible.map(Command::get_name).collect();
        if cfg!(not(feature = "kubernetes")) {
            expected.extend(NEED_KUBERNETES);
        }
        let mut grouped: Vec<&str> = GROUPS.iter().flat_map(|group| group.1).copied().collect();
        expected.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, expected);
    }

    #[test]
    fn without_kubernetes_the_help_lists_each_other_command_once_and_no_empty_group() {
        let full = Cli::command();
        let kept = full.get_subcommands().filter(|it| !NEED_KUBERNETES.contains(&it.get_name()));
        let root = Command::new("geminga").subcommands(kept.cloned());
        let help = with_grouped_help(root).render_help().to_string();
        for name in full.get_subcommands().map(Command::get_name) {
            let lines = help.matches(&format!("\n  {name} ")).count();
            assert_eq!(lines, usize::from(!NEED_KUBERNETES.contains(&name)), "{name}: {help}");
        }
        assert!(!help.contains(":\n\n"), "{help}");
    }

    #[test]
    fn a_command_s_help_points_to_the_global_options_and_does_not_list_them() {
        let root = Cli::command();
        let options =
            root.get_arguments().map(|arg| format!("--{} <", arg.get_long().expect("a name")));
        let (options, top) = (Vec::from_iter(options), help(&["-h"]));
        assert!(options.iter().all(|text| top.matches(text.as_str()).count() == 1), "{top}");
        for (path, command) in descendants(&root) {
            let help = help(&[&path[..], &["-h"]].concat());
            assert_eq!(help.matches(SEE_GLOBAL_OPTIONS).count(), 1, "{help}");
            assert!(!options.iter().any(|text| help.contains(text.as_str())), "{help}");
            let own = command.get_after_help().map(ToString::to_string).unwrap_or_default();
            assert!(help.contains(&own), "{help}");
        }
    }

    #[test]
    fn global_options_mean_the_same_at_every_level() {
        let options = "-o yaml --server http://there:1 --token-file ours";
        let first = meaning(&format!("{options} sub dlq ls orders billing"));
        assert!(["Yaml", "http://there:1", "ours"].iter().all(|it| first.contains(it)), "{first}");
        for line in [
            format!("sub {options} dlq ls orders billing"),
            format!("sub dlq {options} ls orders billing"),
            format!("sub dlq ls orders billing {options}"),
        ] {
            assert_eq!(meaning(&line), first, "{line}");
        }
    }

    #[test]
    fn delete_and_rm_and_list_and_ls_lead_to_the_same_command_everywhere() {
        let root = command_line();
        for pair in [["delete", "rm"], ["list", "ls"]] {
            let mut found = 0;
            for (path, parent) in descendants(&root) {
                let [one, other] =
                    pair.map(|word| parent.find_subcommand(word).map(Command::get_name));
                assert_eq!(one, other, "{path:?}");
                found += usize::from(one.is_some());
            }
            assert!(found > 10, "{pair:?}: {found}");
        }
        assert_eq!(meaning("topic rm orders"), meaning("topic delete orders"));
        assert_eq!(meaning("context delete prod"), meaning("context rm prod"));
        assert_eq!(meaning("broker list"), meaning("broker ls"));
    }

    #[test]
    fn only_queue_create_defaults_to_a_shared_subscription() {
        for (line, kind) in [
            ("queue create orders a", "shared"),
            ("queue create orders a --type failover", "failover"),
            ("group create orders a", "exclusive"),
            ("sub create orders a", "exclusive"),
        ] {
            let meant = meaning(&format!("sub create orders a --type {kind} -o json"));
            assert_eq!(meaning(&format!("-o json {line}")), meant, "{line}");
        }
        assert!(meaning("sub create queue create").contains("Exclusive"));
    }

    #[test]
    fn group_and_queue_lead_to_sub() {
        for noun in ["group", "queue", "subscription"] {
            assert_eq!(meaning(&format!("{noun} list")), meaning("sub ls"));
            assert_eq!(meaning(&format!("{noun} rm orders a")), meaning("sub delete orders a"));
        }
    }
}
