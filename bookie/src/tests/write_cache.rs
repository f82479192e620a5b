//! Reads of entries that were just written.

use geminga_ledger::bookie_rpc::{BookieRpc, EntryAnswer, EntryRange, ReadRequest};
use geminga_proto::ids::{EntryId, LedgerId};

use super::harness::*;
use crate::Bookie;

async fn read_unverified(bookie: &Bookie, id: u64) -> Vec<EntryAnswer> {
    let request = ReadRequest {
        to: bookie.incarnation(),
        ledger: LedgerId(1),
        range: EntryRange { first: EntryId(id), last: EntryId(id) },
        fence: false,
        verify: false,
        bytes_max: 1 << 20,
        deadline: deadline(),
    };
    bookie.read(request).await.entries
}

#[tokio::test(start_paused = true)]
async fn a_reader_that_follows_a_ledger_reads_no_file() {
    let mut world = World::quiet(1);
    world.config.write_cache_bytes = 16 << 10;
    let (bookie, metrics) = (world.started().await, &world.metrics);
    for id in 0..40 {
        fill(&bookie, 1, id..id + 1).await;
        assert_eq!(read_unverified(&bookie, id).await, [EntryAnswer::Held(entry(1, id))]);
    }
    assert_eq!((metrics.read_bytes.get(), metrics.write_cache_bytes.get()), (0, 16 << 10));
    assert_eq!(read_unverified(&bookie, 35).await, [EntryAnswer::Held(entry(1, 35))]);
    assert_eq!(read(&bookie, 1, 39).await, EntryAnswer::Held(entry(1, 39)));
    assert_eq!(metrics.reads_cached.get(), 40, "older and verified entries come from the disk");
}
