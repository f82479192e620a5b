//! Certificates and the admin's token of a cluster, and rolls that change how strict it is.

use geminga_client::{Client, ClientBuilder};
use tempfile::TempDir;

use super::{Cluster, geminga};

pub struct Access(TempDir);

impl Access {
    #[expect(clippy::new_without_default, reason = "it writes files")]
    pub fn new() -> Self {
        let access = Self(tempfile::tempdir().expect("a directory"));
        assert!(
            geminga()
                .args(["tls", "issue", &access.path("")])
                .output()
                .expect("it runs")
                .status
                .success()
        );
        access
    }

    pub fn path(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    /// Starts these members again, one after the other. `tls` is empty for none; `more` is for brokers.
    pub async fn roll(
        &self,
        cluster: &mut Cluster,
        members: Vec<String>,
        tls: &str,
        more: &[(&str, &str)],
    ) {
        for id in members {
            let role = id.split('-').next().expect("a role");
            let [cert, key, ca, token] =
                [&format!("{role}.crt"), &format!("{role}.key"), "ca.crt", "token"]
                    .map(|name| self.path(name));
            let mut flags = Vec::new();
            if !tls.is_empty() {
                flags.extend([
                    ("tls-internal", tls),
                    ("tls-clients", tls),
                    ("tls-cert-file", &cert),
                    ("tls-key-file", &key),
                    ("tls-ca-file", &ca),
                ]);
            }
            if role == "broker" {
                flags.extend(more.iter().copied().chain([("auth-admin-token-file", &*token)]));
            }
            cluster.terminate(&id).await;
            cluster.start_member_with(&id, &flags);
            cluster.ready(&id).await;
        }
    }

    pub fn https(&self, cluster: &Cluster) -> ClientBuilder {
        Client::builder()
            .server(cluster.servers().replace("http:", "https:"))
            .ca_file(self.path("ca.crt"))
    }
}
