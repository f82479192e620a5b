//! A transactional Kafka producer: franz-go, in the driver of the conformance suite.

use base64::{Engine, prelude::BASE64_STANDARD};
use serde_json::{Value, json};
use tokio::process::Command;

use crate::{
    driver::Driver,
    harness::{Network, eventually, program},
};

const SCRIPT: &str = "tests/conformance/kafka/driver";

/// As [`Network::enter`], for a test with a [`Holder`].
pub(crate) fn enter_network() -> Option<Network> {
    program(SCRIPT);
    Network::enter()
}

/// The options of a [`Holder`].
#[derive(Clone, Copy)]
pub(crate) struct Holding<'a> {
    pub(crate) seeds: &'a [String],
    pub(crate) transactional_id: &'a str,
    /// The topic whose offsets its transactions commit, as the group of that name; empty for none.
    pub(crate) input: &'a str,
    pub(crate) output: &'a str,
    /// Whether it gets an epoch for each transaction (KIP-890). Otherwise it speaks the protocol of Kafka 3.7.
    pub(crate) kip890: bool,
}

/// The holder of a transactional id. Its process is killed when it is dropped.
pub(crate) struct Holder(Driver);

impl Holder {
    pub(crate) async fn start(how: Holding<'_>) -> Self {
        let mut driver = Driver::start(Command::new(program(SCRIPT)).args(how.seeds), how.output);
        let fields =
            json!({"member": how.transactional_id, "input": how.input, "kip890": how.kip890});
        driver.order::<()>("hold", fields).await;
        Self(driver)
    }

    /// `host:port` of the coordinator of a transactional id.
    pub(crate) async fn coordinator(&mut self, id: &str) -> String {
        const FIND_COORDINATOR: i16 = 10;
        let body = json!({"CoordinatorType": 1, "CoordinatorKeys": [id]});
        eventually("the id has a coordinator", async || {
            let fields = json!({"key": FIND_COORDINATOR, "body": body});
            let answer = self.0.try_order("request", fields).await.ok()?;
            let found = answer["Coordinators"].get(0).filter(|found| found["ErrorCode"] == 0)?;
            Some(format!("{}:{}", found["Host"].as_str()?, found["Port"]))
        })
        .await
    }

    /// The next few records of the input, or none, each as its partition and its value.
    pub(crate) async fn poll(&mut self) -> Result<Vec<(u32, Vec<u8>)>, String> {
        let parse = |record: &Value| {
            let value = BASE64_STANDARD.decode(record["value"].as_str()?).ok()?;
            Some((u32::try_from(record["partition"].as_u64()?).ok()?, value))
        };
        let polled = self.0.try_order("poll", json!({})).await?;
        let records = polled.as_array().expect("records");
        Ok(records.iter().map(|record| parse(record).expect("a record")).collect())
    }

    pub(crate) async fn begin(&mut self) -> Result<(), String> {
        self.0.try_order("begin", json!({})).await.map(drop)
    }

    /// Returns once the record is stored.
    pub(crate) async fn send(&mut self, partition: u32, value: &[u8]) -> Result<(), String> {
        let record = json!({"partition": partition, "value": BASE64_STANDARD.encode(value)});
        self.0.try_order("send", json!({"records": [record]})).await.map(drop)
    }

    /// Returns whether it committed.
    pub(crate) async fn end(&mut self, commits: bool) -> Result<bool, String> {
        Ok(self.0.try_order("end", json!({"commits": commits})).await? == true)
    }
}
