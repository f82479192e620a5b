//! The languages that have an SDK, and how their drivers are started.

use std::{process::Stdio, sync::OnceLock};

use tokio::process::Command;

use crate::rust;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Language {
    Rust,
    Python,
    Go,
    Java,
    TypeScript,
}

impl Language {
    pub(crate) const ALL: [Self; 5] =
        [Self::Rust, Self::Python, Self::Go, Self::Java, Self::TypeScript];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Rust => "rust",
            Self::Python => "python",
            Self::Go => "go",
            Self::Java => "java",
            Self::TypeScript => "typescript",
        }
    }

    /// Whether its SDK watches layouts and has a stream to each segment. The others leave that to the broker that they call.
    pub(crate) fn has_segment_streams(self) -> bool {
        matches!(self, Self::Rust | Self::Python | Self::Go)
    }

    /// The driver; the first call of a language may build it.
    pub(crate) fn driver(self) -> Command {
        static WORDS: [OnceLock<Vec<String>>; 5] = [const { OnceLock::new() }; 5];
        let words = WORDS[self as usize].get_or_init(|| self.words());
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]);
        command
    }

    fn words(self) -> Vec<String> {
        if self == Self::Rust {
            let own = std::env::current_exe().expect("the suite is an executable");
            return vec![own.display().to_string(), rust::FLAG.to_owned()];
        }
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/scripts/sdks/driver");
        let mut made = std::process::Command::new(script);
        let made = made.arg(self.name()).stderr(Stdio::inherit()).output().expect("it runs");
        assert!(made.status.success(), "{script} {} fails", self.name());
        String::from_utf8(made.stdout).expect("text").lines().map(str::to_owned).collect()
    }
}
