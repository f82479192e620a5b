//! A diskless namespace with a standby. Each cluster has an object store of its own.

use super::{
    LOG_LEVEL, QUICK_ROUNDS, assert_equal_logs,
    regions::{Front, Region},
};
use crate::{
    diskless::{Bucket, POLICY, TOPIC, load_by},
    harness::diskless::{all_are_collected, stages_payloads},
};

#[tokio::test(flavor = "multi_thread")]
async fn every_receipt_holds_through_a_switch_and_no_staging_object_is_left() {
    let (of_east, of_west) = (Bucket::start().await, Bucket::start().await);
    let (east, west) = Box::pin(Region::start_both_with(2, LOG_LEVEL, |name, spec| match name {
        "east" => of_east.configure(spec),
        _ => of_west.configure(spec),
    }))
    .await;
    let token = east.user("user:app", "manage").await;
    for region in [&east, &west] {
        region.cli(POLICY).await;
    }
    let front = Front::start([&east, &west]).await;
    west.stand_by(&east, QUICK_ROUNDS).await;
    west.catches_up().await;
    let load = load_by(front.client(&token).await, 2, 40).await;
    stages_payloads(of_east.files(), "east takes the load").await;
    west.catches_up().await;

    west.switch().await;
    load.goes_on("the SDK follows the switch").await;
    stages_payloads(of_west.files(), "west takes the load").await;
    assert_eq!(load.failed(), 0, "no producer sees an error");
    let collect = async {
        east.catches_up().await;
        all_are_collected(of_east.files()).await;
        all_are_collected(of_west.files()).await;
    };
    Box::pin(load.finish_around(front.client(&token).await, collect)).await;
    assert_equal_logs(&west, &east, &[TOPIC]).await;
}
