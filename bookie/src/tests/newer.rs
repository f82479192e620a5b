//! A directory that a newer version wrote is refused with the number of its format, and left as it is.

use geminga_proto::storage::v1 as wire;
use geminga_runtime::disk::{Disk, OpenMode};
use prost::Message;

use super::harness::*;
use crate::{StartError, journal::format::crc32c};

/// Every file with its bytes.
fn contents(world: &World) -> Vec<(String, Vec<u8>)> {
    let content = |name: String| {
        let file = world.disk.open(&name, OpenMode::Read).expect("there");
        let mut bytes = vec![0; file.len().expect("known") as usize];
        file.read_at(&mut bytes, 0).expect("readable");
        (name, bytes)
    };
    world.names("").into_iter().map(content).collect()
}

/// Changes the bytes of the newest file of a kind.
fn rewrite(world: &World, prefix: &str, change: impl FnOnce(&mut Vec<u8>)) {
    let name = world.names(prefix).pop().expect("there");
    let file = world.disk.open(&name, OpenMode::ReadWrite).expect("there");
    let mut bytes = vec![0; file.len().expect("known") as usize];
    file.read_at(&mut bytes, 0).expect("readable");
    change(&mut bytes);
    file.write_all_at(&bytes, 0).expect("capacity");
    file.sync().expect("synced");
}

/// The last group of a journal file that has records, as if a newer version had written it.
fn newest_group(bytes: &mut [u8], change: impl FnOnce(&mut [u8])) {
    let length = |at: usize| u32::from_le_bytes(bytes[at + 48..at + 52].try_into().expect("four"));
    let blocks = (0..bytes.len()).step_by(4096).rev();
    let at = blocks.into_iter().find(|at| bytes[*at..*at + 4] == *b"GMJ1" && length(*at) > 0);
    let at = at.expect("a group with records");
    let end = at + 64 + length(at) as usize;
    change(&mut bytes[at..end]);
    let crc = crc32c(&bytes[at + 8..end]);
    bytes[at + 4..at + 8].copy_from_slice(&crc.to_le_bytes());
}

type Change = fn(&World);

#[tokio::test(start_paused = true)]
async fn a_directory_of_a_newer_version_is_refused_by_its_number_and_not_touched() {
    let changes: [(&str, Change); 6] = [
        ("a kind of journal record has the number 9", |world| {
            rewrite(world, "journal-", |bytes| newest_group(bytes, |group| group[64] = 9));
        }),
        ("a flag of a journal record has the number 4", |world| {
            rewrite(world, "journal-", |bytes| newest_group(bytes, |group| group[65] = 4));
        }),
        ("a journal group has the number 2", |world| {
            rewrite(world, "journal-", |bytes| newest_group(bytes, |group| group[3] = b'2'));
        }),
        ("a checkpoint has the number 2", |world| {
            rewrite(world, "checkpoint-", |bytes| bytes[7] = b'2');
        }),
        ("a table of extents has the number 4", |world| {
            rewrite(world, "extents-", |bytes| {
                let trailer = bytes.len() - 32;
                bytes[trailer + 7] = b'4';
            });
        }),
        ("the cookie has the number 3", |world| {
            rewrite(world, "cookie", |bytes| {
                assert_eq!(bytes[8..10], [8, 1], "the format comes first");
                bytes[9] = 3;
                let crc = crc32c(&bytes[8..]);
                bytes[..4].copy_from_slice(&crc.to_le_bytes());
            });
        }),
    ];
    for (seed, (expected, change)) in (0..).zip(changes) {
        let mut world = World::new(seed);
        let bookie = world.started().await;
        for id in 0..20 {
            add(&bookie, 1, id).await;
        }
        assert!(bookie.checkpoint().await.expect("capacity"));
        add(&bookie, 1, 20).await;
        bookie.kill();
        change(&world);
        let before = contents(&world);
        for repair in [false, true] {
            world.config.take_new_incarnation = repair;
            let refused = world.start().await;
            let Err(StartError::Newer(why)) = refused else { panic!("{expected}: {refused:?}") };
            assert!(why.to_string().contains(expected), "{why}");
            assert!(contents(&world) == before, "{expected}: nothing was changed");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_cookie_of_a_newer_version_in_the_store_is_refused_by_its_number() {
    use geminga_metadata::{MetadataStore, Op, Txn, keys};
    let mut world = World::new(9);
    world.started().await.stop().await;
    let key = keys::cookie("b1");
    let (_, found) = world.store.get(&key).await.expect("the store answers");
    let value = wire::Cookie::decode(&found.expect("there").value[..]).expect("a cookie");
    let value = wire::Cookie { format: 5, ..value }.encode_to_vec();
    world.store.txn(Txn::new().then(Op::put(key, value))).await.expect("the store answers");
    for repair in [false, true] {
        world.config.take_new_incarnation = repair;
        let refused = world.start().await.expect_err("newer").to_string();
        assert!(refused.contains("the store's cookie has the number 5"), "{refused}");
    }
}
