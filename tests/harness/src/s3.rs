//! An S3 server as a process.

use std::{fs, path::PathBuf, process::Command};

use futures::{StreamExt, TryStreamExt};
use object_store::{ObjectStore, ObjectStoreExt, aws::AmazonS3Builder};

use super::{Process, eventually, free_port, tool};

/// A real S3 server over a directory, with one bucket: `geminga`.
pub struct S3 {
    pub process: Process,
    directory: PathBuf,
    port: u16,
    /// The port that clients use. A test may put a proxy there.
    pub client_port: u16,
}

const ACCESS_KEY: &str = "geminga-test";
const SECRET_KEY: &str = "geminga-test-secret";

impl S3 {
    pub async fn start(directory: &std::path::Path) -> Self {
        let port = free_port();
        fs::create_dir_all(directory.join("s3/geminga")).expect("a bucket");
        let process = Self::spawn(directory, port);
        let s3 = Self { process, directory: directory.to_owned(), port, client_port: port };
        s3.answers().await;
        s3
    }

    fn spawn(directory: &std::path::Path, port: u16) -> Process {
        let mut command = Command::new(tool("versitygw"));
        command
            .env("ROOT_ACCESS_KEY", ACCESS_KEY)
            .env("ROOT_SECRET_KEY", SECRET_KEY)
            .args(["--port", &format!("127.0.0.1:{port}"), "posix"])
            .arg(directory.join("s3"));
        Process::start("s3", command, directory)
    }

    pub async fn restart(&mut self) {
        self.process = Self::spawn(&self.directory, self.port);
        self.answers().await;
    }

    async fn answers(&self) {
        let address = format!("127.0.0.1:{}", self.port);
        eventually("the S3 server answers", async || {
            tokio::net::TcpStream::connect(&address).await.is_ok().then_some(())
        })
        .await;
    }

    pub fn environment(&self) -> Vec<(&'static str, String)> {
        vec![
            ("AWS_ACCESS_KEY_ID", ACCESS_KEY.to_owned()),
            ("AWS_SECRET_ACCESS_KEY", SECRET_KEY.to_owned()),
            ("AWS_REGION", "us-east-1".to_owned()),
            ("AWS_ENDPOINT", format!("http://127.0.0.1:{}", self.client_port)),
            ("AWS_ALLOW_HTTP", "true".to_owned()),
        ]
    }

    /// Gets every object in ranges of 8 MiB, 16 at a time; returns bytes and seconds.
    pub async fn get_all(&self) -> (u64, f64) {
        let store = AmazonS3Builder::new()
            .with_bucket_name("geminga")
            .with_access_key_id(ACCESS_KEY)
            .with_secret_access_key(SECRET_KEY)
            .with_region("us-east-1")
            .with_endpoint(format!("http://127.0.0.1:{}", self.client_port))
            .with_allow_http(true)
            .build()
            .expect("a valid description");
        let objects: Vec<_> = store.list(None).try_collect().await.expect("listed");
        let (begun, mut bytes) = (tokio::time::Instant::now(), 0);
        let mut gets = Vec::new();
        for object in &objects {
            for start in (0..object.size).step_by(8 << 20) {
                let range = start..object.size.min(start + (8 << 20));
                gets.push(store.get_range(&object.location, range));
            }
        }
        let mut bodies = futures::stream::iter(gets).buffer_unordered(16);
        while let Some(body) = bodies.next().await {
            bytes += body.expect("read").len() as u64;
        }
        (bytes, begun.elapsed().as_secs_f64())
    }
}
