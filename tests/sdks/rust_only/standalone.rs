//! The server that applications start for their own tests.

use geminga_client::topic_name;
use tokio::net::TcpStream;

use super::{Tested, server};

pub(super) async fn a_standalone_for_tests_applies_its_resources_and_ends_on_close() -> Tested {
    let resources = "kind: Topic\nmetadata: {name: orders}\nspec: {segments: 2}\n";
    let (first, second) = (server().resources(resources).start().await?, server().start().await?);
    let orders = topic_name("orders")?;
    first.client().admin().describe_topic(&orders).await?;
    assert!(
        second.client().admin().describe_topic(&orders).await.is_err(),
        "each has its own data"
    );

    let mut connection = TcpStream::connect(first.address().trim_start_matches("http://")).await?;
    first.close()?;
    // It ends, cleanly or with a reset, once the process is gone.
    let _ended = tokio::io::copy(&mut connection, &mut tokio::io::sink()).await;
    Ok(())
}

pub(super) async fn a_standalone_for_tests_that_fails_to_start_says_why() -> Tested {
    let error = server().resources("kind: Nonsense").start().await.expect_err("it is invalid");
    assert!(error.to_string().contains("kind is Nonsense"), "{error}");
    let error = server().executable("/no/such/geminga").start().await.expect_err("it is missing");
    assert!(error.to_string().contains("/no/such/geminga cannot be started"), "{error}");
    Ok(())
}
