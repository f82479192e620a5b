//! Generates `docs/reference/configuration.md` from the settings table, and checks that the page is current.

use super::table::{Reader, SETTINGS, Setting};

const INTRODUCTION: &str = r#"# Configuration reference

<!-- Generated from src/settings/table.rs. To update it: UPDATE_DOCS=1 cargo test --workspace --bins configuration_page -->

This page lists every setting of `geminga broker`, `geminga bookie` and `geminga operator`. A flag overrides the environment
variable, which overrides the configuration file, which overrides the default. A changed setting takes effect at the next start.

The configuration file is TOML, named by `--config FILE` or `GEMINGA_CONFIG`. One file can serve all roles. An unknown key is an error.

```toml
[metadata]
endpoints = ["http://etcd-0:2379", "http://etcd-1:2379"]

[kafka]
listen = "0.0.0.0:9092"
```

- `geminga config show [ROLE]` validates the settings, and prints each value with its source.
- A time is a number with a unit, such as `5s`, or a plain number of milliseconds. A size is `256MiB`, or a plain number of bytes.
- `geminga standalone` reads the settings marked standalone from flags and the environment; it has no configuration file.
  `geminga standalone --help` lists its other flags.
- On Kubernetes the operator derives the settings from the [cluster's resource](../operate/kubernetes.md). Retention and quotas are
  [policies](../operate/policies.md), not settings.

## Listeners

A broker has one listener for each protocol that is on. `PROTOCOL.listen` is the address that it binds, and `PROTOCOL.advertise` is
the address that is advertised to clients. For Kafka and Pulsar, `PROTOCOL.addressing` says whether clients reach each broker or
one address for all. In a GemingaCluster and in the Helm chart the same listener is `listeners.PROTOCOL`.

These aliases have flags and variables like any setting. Giving both names with different values is an error.

"#;

const ROLES: [(Reader, &str); 4] = [
    (Reader::Broker, "broker"),
    (Reader::Bookie, "bookie"),
    (Reader::Operator, "operator"),
    (Reader::Standalone, "standalone"),
];

fn names(setting: &Setting) -> String {
    format!("`{}` | `--{}` | `{}`", setting.key, setting.flag(), setting.variable())
}

fn markdown() -> String {
    let mut page = INTRODUCTION.to_owned();
    let roles = |setting: &'static Setting| ROLES.iter().filter(|(role, _)| setting.is_for(*role));
    for setting in SETTINGS {
        for (role, name) in roles(setting) {
            let Some(alias) = setting.alias(*role) else { continue };
            page += &format!("- `{}` is `{}` for a {name}.\n", alias.key, setting.key);
        }
    }
    let section = |setting: &Setting| setting.key.split('.').next().unwrap_or_default();
    for settings in SETTINGS.chunk_by(|one, next| section(one) == section(next)) {
        page += &format!("\n## `{}`\n\n", section(&settings[0]));
        page += "| Setting | Flag | Environment variable | Default | Roles | Meaning |\n";
        page += "|---|---|---|---|---|---|\n";
        for setting in settings {
            let default = match setting.default {
                "" => "empty".to_owned(),
                text => format!("`{}`", setting.shown(text)),
            };
            let roles: Vec<&str> = roles(setting).map(|(_, name)| *name).collect();
            let (roles, help) = (roles.join(", "), setting.help);
            page += &format!("| {} | {default} | {roles} | {help} |\n", names(setting));
        }
    }
    page
}

#[test]
fn the_configuration_page_is_generated_from_the_settings_table() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/reference/configuration.md");
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(path, markdown()).expect("the page can be written");
    }
    let page = std::fs::read_to_string(path).unwrap_or_default();
    assert!(
        page == markdown(),
        "run: UPDATE_DOCS=1 cargo test --workspace --bins configuration_page"
    );
}
