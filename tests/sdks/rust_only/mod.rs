//! Tests of the Rust SDK that need a real server and have no operation in the driver.

mod dead_letters;
mod standalone;
mod typed;

use std::time::Duration;

use geminga_client::{
    Client, Consumer, DeadLetter, DeadLetters, Error, Start, SubscriptionSettings,
    SubscriptionType,
    testing::{self, StandaloneBuilder},
};
use libtest_mimic::Trial;
use tokio::time::{sleep, timeout};

use crate::{harness::TIMEOUT, runtime};

type Tested = Result<(), Box<dyn std::error::Error>>;

macro_rules! trial {
    ($module:ident::$test:ident) => {
        Trial::test(concat!("rust::", stringify!($test)), || {
            let test = async { timeout(TIMEOUT, Box::pin($module::$test())).await };
            Ok(runtime().block_on(test)??)
        })
    };
}

pub(crate) fn trials() -> Vec<Trial> {
    vec![
        trial!(dead_letters::dead_letters_are_listed_replayed_and_discarded_over_all_pages),
        trial!(standalone::a_standalone_for_tests_applies_its_resources_and_ends_on_close),
        trial!(standalone::a_standalone_for_tests_that_fails_to_start_says_why),
        trial!(typed::each_format_reads_its_values_and_refuses_those_of_the_others),
        trial!(typed::a_typed_pool_rejects_bad_values_and_handles_the_rest_of_their_batch),
        trial!(typed::an_incompatible_type_fails_before_anything_is_sent),
        trial!(typed::a_typed_handler_gives_a_message_back_while_the_registry_is_silent),
        trial!(typed::avro_resolves_references_aliases_and_defaults),
        trial!(typed::protobuf_registers_imports_and_refuses_another_message_type),
    ]
}

fn server() -> StandaloneBuilder {
    testing::standalone().executable(env!("CARGO_BIN_EXE_geminga"))
}

/// A consumer of the shared subscription `billing`.
async fn billing(client: &Client, topic: &str) -> Result<Consumer, Error> {
    let shared =
        SubscriptionSettings { r#type: SubscriptionType::Shared.into(), ..Default::default() };
    client.consumer(topic, "billing").settings(shared).start(Start::Earliest).build().await
}

/// Waits until there are exactly this many: a rejected message becomes a dead letter a little later.
async fn listed(letters: &DeadLetters, count: usize) -> Result<Vec<DeadLetter>, Error> {
    loop {
        let all = letters.list(count + 1).await?;
        if all.len() == count {
            return Ok(all);
        }
        sleep(Duration::from_millis(20)).await;
    }
}
