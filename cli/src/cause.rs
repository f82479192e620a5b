//! Asks the cluster why a command got no answer. A broker that cannot load a segment keeps its clients waiting, and tells them nothing.

use std::time::Duration;

use geminga_proto::admin::v1::Cluster;
use tokio::time::timeout;

use crate::{Code, Failure, Global};

const CONNECT_MAX: Duration = Duration::from_millis(500);
const ASK_MAX: Duration = Duration::from_secs(2);

/// Adds the cluster's unavailable segments to a failure that they may have caused, if the caller may see them.
pub(crate) async fn with_cause(failure: Failure, global: &Global) -> Failure {
    if failure.code != Code::Unavailable && !failure.is_uncertain {
        return failure;
    }
    let ask = async {
        let builder = global.builder_for(&global.server().ok()?).ok()?;
        let client = builder.wait_for_server(CONNECT_MAX).build().await.ok()?;
        client.admin().cluster().await.ok()
    };
    match timeout(ASK_MAX, ask).await {
        Ok(Some(cluster)) => explained(failure, &cluster),
        Ok(None) | Err(_) => failure,
    }
}

fn explained(mut failure: Failure, cluster: &Cluster) -> Failure {
    failure.is_answered = true;
    if cluster.segments_unavailable > 0 && !failure.message.is_empty() {
        failure.message += &format!(
            "\n  The cluster has unavailable segments ({}): {}",
            cluster.segments_unavailable, cluster.unavailable_cause
        );
        failure.next = "geminga doctor".to_owned();
    }
    failure
}

#[cfg(test)]
mod tests {
    use geminga_client::Error;

    use super::*;

    #[test]
    fn a_timeout_names_the_segments_that_cannot_be_loaded_and_keeps_its_exit_code() {
        let late = Failure::from(Error::NotSent { within: ASK_MAX, trouble: None });
        let unexplained = explained(late.clone(), &Cluster::default());
        assert_eq!(
            (&unexplained.message, &*unexplained.next),
            (&late.message, "geminga cluster status")
        );
        let unavailable_cause = "segment 1 of a/n/t: why. Next: start b1".to_owned();
        let cluster = Cluster { segments_unavailable: 2, unavailable_cause, ..Cluster::default() };
        let failure = explained(late, &cluster);
        assert!(failure.message.ends_with("segments (2): segment 1 of a/n/t: why. Next: start b1"));
        assert_eq!((failure.code, &*failure.next), (Code::Unavailable, "geminga doctor"));
    }
}
