//! Asks a person before a command destroys data. Scripts are never asked.

use std::io::{self, IsTerminal};

use rustix::{
    process::{getpgrp, getpid, setpgid},
    termios::tcgetpgrp,
};

use super::{Code, Failure, output};

/// Whether a person typed this command. An interactive shell makes it the leader of a process group; a script, even one that runs
/// on a terminal, does not. `ssh -t` and `kubectl exec -t`, which scripts also use, make it the leader of a session.
///
/// A group or session from outside this PID namespace has the id 0, for which only `tcgetpgrp` returns an error. `setpgid` changes
/// nothing for a group's leader, and fails for a session's.
pub fn is_typed() -> bool {
    let is_on_terminal = tcgetpgrp(io::stdin()).is_ok() && io::stderr().is_terminal();
    is_on_terminal && getpgrp() == getpid() && setpgid(None, None).is_ok()
}

/// Asks `question` if a person typed the command, and has not said `yes` with a flag.
///
/// # Errors
/// The answer was not yes; `next` is the command that does not ask.
pub(super) fn confirm(yes: bool, question: &str, next: &str) -> Result<(), Failure> {
    if yes || !is_typed() {
        return Ok(());
    }
    output::note(&format!("{question} [y/N]"));
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    match answer.trim().to_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(Failure::new(Code::Failed, "not confirmed: nothing was changed", next)),
    }
}
