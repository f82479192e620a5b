//! Tests of the Rust SDK that need a real server and have no operation in the driver.

mod standalone;

use geminga_client::testing::{self, StandaloneBuilder};
use libtest_mimic::Trial;
use tokio::time::timeout;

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
        trial!(standalone::a_standalone_for_tests_applies_its_resources_and_ends_on_close),
        trial!(standalone::a_standalone_for_tests_that_fails_to_start_says_why),
    ]
}

fn server() -> StandaloneBuilder {
    testing::standalone().executable(env!("CARGO_BIN_EXE_geminga"))
}
