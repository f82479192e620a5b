//! A real etcd with one or three members.

use std::{path::Path, process::Command, time::Duration};

use serde_json::Value;

use super::{Process, eventually, network::Host, tool};

#[derive(Debug)]
struct Member {
    host: Host,
    client: String,
    peer: String,
    /// None while it is down.
    process: Option<Process>,
}

/// The members.
#[derive(Debug)]
pub struct Etcd {
    members: Vec<Member>,
    directory: std::path::PathBuf,
}

impl Etcd {
    /// The path of the etcd binary.
    pub fn binary() -> &'static str {
        tool("etcd")
    }

    pub async fn start(directory: &Path, count: usize) -> Self {
        Self::start_on(directory, &vec![Host::LOCAL; count]).await
    }

    pub(crate) async fn start_on(directory: &Path, hosts: &[Host]) -> Self {
        let member = |&host: &Host| Member {
            host,
            client: host.free_address(),
            peer: host.free_address(),
            process: None,
        };
        let members = hosts.iter().map(member).collect();
        let mut etcd = Self { members, directory: directory.to_owned() };
        for member in 0..hosts.len() {
            etcd.start_member(member);
        }
        etcd.healthy().await;
        etcd
    }

    /// URLs of all members, separated by commas.
    pub fn endpoints(&self) -> String {
        let urls: Vec<String> = self.members.iter().map(|member| url(&member.client)).collect();
        urls.join(",")
    }

    /// `host:port` of one member.
    pub fn address(&self, member: usize) -> String {
        self.members[member].client.clone()
    }

    pub fn start_member(&mut self, number: usize) {
        let peers: Vec<String> = self
            .members
            .iter()
            .enumerate()
            .map(|(number, member)| format!("m{number}={}", url(&member.peer)))
            .collect();
        let member = &mut self.members[number];
        let mut command = Command::new(Self::binary());
        command.args([
            "--name",
            &format!("m{number}"),
            "--data-dir",
            &self.directory.join(format!("etcd-{number}")).to_string_lossy(),
            "--listen-client-urls",
            &url(&member.client),
            "--advertise-client-urls",
            &url(&member.client),
            "--listen-peer-urls",
            &url(&member.peer),
            "--initial-advertise-peer-urls",
            &url(&member.peer),
            "--initial-cluster",
            &peers.join(","),
            "--heartbeat-interval",
            "100",
            "--election-timeout",
            "1000",
            "--log-level",
            "warn",
        ]);
        let command = member.host.place(command);
        member.process = Some(Process::start(&format!("etcd-{number}"), command, &self.directory));
    }

    pub fn kill_member(&mut self, number: usize) {
        if let Some(mut process) = self.members[number].process.take() {
            process.kill();
        }
    }

    pub fn stop_all(&mut self) {
        for number in 0..self.members.len() {
            self.kill_member(number);
        }
    }

    pub async fn start_all(&mut self) {
        for number in 0..self.members.len() {
            if self.members[number].process.is_none() {
                self.start_member(number);
            }
        }
        self.healthy().await;
    }

    /// Every member loses its data, and starts as a new one.
    pub async fn wipe(&mut self) {
        self.stop_all();
        for number in 0..self.members.len() {
            let data = self.directory.join(format!("etcd-{number}"));
            std::fs::remove_dir_all(data).expect("it was there");
        }
        self.start_all().await;
    }

    /// Copies the data of the only member, which is down.
    pub fn copy_to(&self, copy: &Path) {
        copy_all(&self.directory.join("etcd-0"), copy);
    }

    /// The only member, which is down, gets what was copied.
    pub fn put_back(&self, copy: &Path) {
        let data = self.directory.join("etcd-0");
        std::fs::remove_dir_all(&data).expect("it was there");
        copy_all(copy, &data);
    }

    /// Another user of this etcd writes a key so many times, which raises the revision.
    pub async fn write_as_neighbour(&self, times: u64) {
        let put = r#"{"key":"bmVpZ2hib3Vy","value":"eA=="}"#;
        for _ in 0..times {
            let answer = super::cluster::http_post(&self.address(0), "/v3/kv/put", put).await;
            answer.expect("etcd answers");
        }
    }

    /// Revokes every lease, as a frozen leader may do when it wakes. Returns their number.
    pub async fn revoke_all_leases(&self) -> usize {
        let call = async |path: &str, body: &str| {
            eventually("etcd answers", async || {
                let answer = super::cluster::http_post(&self.address(0), path, body).await?;
                let answer: Value = serde_json::from_str(&answer).ok()?;
                // The code is gRPC's NOT_FOUND: the lease has ended already.
                (answer["header"].is_object() || answer["code"] == 5).then_some(answer)
            })
            .await
        };
        let listed = call("/v3/lease/leases", "{}").await;
        let leases = listed["leases"].as_array().expect("there are leases");
        for lease in leases {
            call("/v3/lease/revoke", &lease.to_string()).await;
        }
        leases.len()
    }

    /// Waits until every running member is healthy.
    pub async fn healthy(&self) {
        for member in self.members.iter().filter(|member| member.process.is_some()) {
            eventually("etcd is healthy", async || {
                let answer = super::cluster::http_get(&member.client, "/health").await?;
                answer.contains("\"true\"").then_some(())
            })
            .await;
        }
    }

    /// The number of all keys, and the bytes of keys and values.
    pub async fn size(&self) -> (u64, u64) {
        let address = self.address(0);
        // "\0" to "\0": all keys.
        let all = r#"{"key":"AA==","range_end":"AA=="}"#;
        let answer = super::cluster::http_post(&address, "/v3/kv/range", all).await;
        let range: Value = serde_json::from_str(&answer.expect("etcd answers")).expect("JSON");
        let kvs = range["kvs"].as_array().expect("keys");
        let decoded = |text: &Value| text.as_str().map_or(0, |text| text.len() as u64 / 4 * 3);
        let bytes = kvs.iter().map(|kv| decoded(&kv["key"]) + decoded(&kv["value"])).sum();
        (kvs.len() as u64, bytes)
    }

    /// One value of the first member's `/metrics`.
    pub async fn metric(&self, name: &str) -> f64 {
        eventually(name, async || super::cluster::metric(&self.address(0), name).await).await
    }

    /// The member that leads at this moment.
    pub async fn leader(&self) -> usize {
        eventually("etcd has a leader", async || {
            for (number, member) in self.members.iter().enumerate() {
                if member.process.is_none() {
                    continue;
                }
                let answer =
                    super::cluster::http_post(&member.client, "/v3/maintenance/status", "{}").await;
                let Some(Ok(status)) = answer.map(|text| serde_json::from_str::<Value>(&text))
                else {
                    continue;
                };
                if status["leader"].is_string() && status["leader"] == status["header"]["member_id"]
                {
                    return Some(number);
                }
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
            None
        })
        .await
    }
}

fn url(address: &str) -> String {
    format!("http://{address}")
}

fn copy_all(from: &Path, to: &Path) {
    let status = std::process::Command::new("cp").arg("-a").args([from, to]).status();
    assert!(status.expect("cp runs").success());
}
