//! The text that a standalone prints for a person when it is ready: its addresses and the next step. Pure.

use std::{fmt::Write, net::SocketAddr, path::Path};

use geminga_cli::output::shell_word;

pub(super) struct Greeting<'a> {
    pub(super) listen: SocketAddr,
    /// The URL of the gRPC port.
    pub(super) url: &'a str,
    /// Whether a command without `--server` goes to that URL.
    pub(super) is_default_server: bool,
    pub(super) protocols: &'a [(&'static str, Option<SocketAddr>)],
    pub(super) health: Option<SocketAddr>,
    pub(super) data_dir: &'a Path,
    pub(super) admin_token_file: Option<&'a Path>,
}

impl Greeting<'_> {
    pub(super) fn text(&self) -> String {
        let url = self.url;
        let mut rows =
            vec![("SDKs and REST", url.to_owned()), ("Console", format!("{url}/console/"))];
        let ports = self.protocols.iter().copied().chain([("Metrics, health", self.health)]);
        rows.extend(ports.filter_map(|(name, address)| Some((name, address?.to_string()))));
        rows.push(("Data", self.data_dir.display().to_string()));
        rows.extend(self.admin_token_file.map(|it| ("Admin's token", it.display().to_string())));
        let width = rows.iter().map(|(name, _)| name.len()).max().unwrap_or_default();
        let mut text = format!("geminga is ready on {}\n\n", self.listen);
        for (name, value) in rows {
            let _ = writeln!(text, "  {name:width$}  {value}");
        }
        let options = self.options();
        let _ = write!(
            text,
            "\nNext, in another terminal:\n  echo hello | geminga produce orders{options}\n  geminga consume orders -n 1{options}\n"
        );
        text
    }

    /// The options that a command needs to reach this standalone.
    fn options(&self) -> String {
        let mut options = String::new();
        if !self.is_default_server {
            let _ = write!(options, " --server {}", shell_word(self.url));
        }
        if self.url.starts_with("https:") {
            options += " --ca-file CA-FILE";
        }
        if let Some(file) = self.admin_token_file {
            let _ = write!(options, " --token-file {}", shell_word(&file.to_string_lossy()));
        }
        options
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_step_has_only_the_options_that_this_standalone_needs() {
        let plain = Greeting {
            listen: "127.0.0.1:8650".parse().unwrap(),
            url: "http://127.0.0.1:8650",
            is_default_server: true,
            protocols: &[("Kafka", "127.0.0.1:9092".parse().ok()), ("Pulsar", None)],
            health: None,
            data_dir: Path::new("data"),
            admin_token_file: None,
        };
        let text = plain.text();
        assert!(text.contains("127.0.0.1:9092") && !text.contains("Pulsar"), "{text}");
        assert!(text.ends_with("geminga consume orders -n 1\n"), "{text}");
        let secured = Greeting {
            url: "https://localhost:1",
            is_default_server: false,
            admin_token_file: Some(Path::new("Ann's data/admin-token")),
            ..plain
        };
        assert_eq!(
            secured.options(),
            r" --server https://localhost:1 --ca-file CA-FILE --token-file 'Ann'\''s data/admin-token'"
        );
    }
}
