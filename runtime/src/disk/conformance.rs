//! The conformance suite for every implementation of [`Disk`]. It runs on an empty disk with a few kilobytes of free space. It has
//! no power cuts, because only the in-memory disk supports them.

use std::io::ErrorKind;

use super::{BLOCK_BYTES, BlockBuffer, OpenMode, SharedDisk};

/// Runs the whole suite.
///
/// # Panics
/// When an answer is wrong; the message says which.
pub fn run_suite(disk: &SharedDisk) {
    files_keep_bytes(disk);
    holes_read_as_zeros(disk);
    modes_are_kept(disk);
    journal_files_take_blocks_and_all_else(disk);
    names_change(disk);
    removed_files_stay_open(disk);
    locks_exclude(disk);
    bad_names_are_refused(disk);
    let space = disk.space().expect("space is reported");
    assert!(space.free > 0 && space.free <= space.total, "free is a part of total");
}

fn files_keep_bytes(disk: &SharedDisk) {
    let file = disk.open("kept", OpenMode::CreateNew).expect("a new file opens");
    assert_eq!(file.len().expect("length is reported"), 0, "a new file is empty");
    file.write_all_at(b"hello world", 0).expect("a write succeeds");
    file.write_all_at(b"W", 6).expect("an overwrite succeeds");
    file.write_all_at(b"", 500).expect("an empty write succeeds");
    file.sync().expect("a sync succeeds");
    disk.sync_dir().expect("a directory sync succeeds");
    file.evict().expect("an evict succeeds");
    assert_eq!(file.len().expect("length is reported"), 11, "an empty write does not extend");
    let again = disk.open("kept", OpenMode::Read).expect("it opens again");
    let mut buffer = [0; 32];
    assert_eq!(
        again.read_at(&mut buffer, 0).expect("a read succeeds"),
        11,
        "a read is short only at the end"
    );
    assert_eq!(&buffer[..11], b"hello World");
    assert_eq!(again.read_at(&mut buffer[..3], 9).expect("a read succeeds"), 2);
    assert_eq!(again.read_at(&mut buffer, 11).expect("a read succeeds"), 0, "nothing at the end");
    assert_eq!(
        again.read_at(&mut buffer, 1 << 40).expect("a read succeeds"),
        0,
        "nothing far past it"
    );
}

fn holes_read_as_zeros(disk: &SharedDisk) {
    let file = disk.open("hole", OpenMode::CreateNew).expect("a new file opens");
    file.write_all_at(&[1; 4], 3000).expect("a write past the end succeeds");
    let mut buffer = [9; 3004];
    assert_eq!(file.read_at(&mut buffer, 0).expect("a read succeeds"), 3004);
    assert!(buffer[..3000].iter().all(|byte| *byte == 0), "what was never written is zero");
    assert_eq!(buffer[3000..], [1; 4]);
}

fn modes_are_kept(disk: &SharedDisk) {
    let missing = disk.open("missing", OpenMode::ReadWrite).expect_err("it must exist");
    assert_eq!(missing.kind(), ErrorKind::NotFound);
    let missing = disk.open("missing", OpenMode::Read).expect_err("it must exist");
    assert_eq!(missing.kind(), ErrorKind::NotFound);
    let taken = disk.open("kept", OpenMode::CreateNew).expect_err("it must not exist");
    assert_eq!(taken.kind(), ErrorKind::AlreadyExists);
    let read_only = disk.open("kept", OpenMode::Read).expect("it opens");
    assert!(read_only.write_all_at(b"x", 0).is_err(), "a read handle does not write");
    let both = disk.open("kept", OpenMode::ReadWrite).expect("it opens");
    both.write_all_at(b"H", 0).expect("a write succeeds");
    let mut first = [0];
    read_only.read_at(&mut first, 0).expect("a read succeeds");
    assert_eq!(&first, b"H", "handles see each other's writes at once");
}

fn journal_files_take_blocks_and_all_else(disk: &SharedDisk) {
    let missing =
        disk.open("missing", OpenMode::Journal { new: false }).expect_err("it must exist");
    assert_eq!(missing.kind(), ErrorKind::NotFound);
    let new = OpenMode::Journal { new: true };
    let file = disk.open("journal", new).expect("a new file opens");
    let taken = disk.open("journal", new).expect_err("it must not exist");
    assert_eq!(taken.kind(), ErrorKind::AlreadyExists);
    let mut blocks = BlockBuffer::default();
    blocks.resize(2 * BLOCK_BYTES);
    blocks.fill(1);
    file.write_all_at(&blocks, 0).expect("blocks are written");
    file.write_all_at(b"odd", 5).expect("so are bytes that are no block");
    blocks.fill(2);
    file.write_all_at(&blocks, BLOCK_BYTES as u64).expect("blocks go on behind them");
    file.sync().expect("a sync succeeds");
    let mut all = vec![0; 3 * BLOCK_BYTES + 1];
    let reader = disk.open("journal", OpenMode::Read).expect("it opens again");
    for file in [&file, &reader] {
        assert_eq!(file.read_at(&mut all, 0).expect("a read succeeds"), 3 * BLOCK_BYTES);
        assert_eq!(&all[4..9], b"\x01odd\x01", "both kinds of writes are seen");
        assert!(all[BLOCK_BYTES..3 * BLOCK_BYTES].iter().all(|byte| *byte == 2));
    }
    // In a used file, short writes go past the page cache too.
    let used = disk.open("journal", OpenMode::Journal { new: false }).expect("it opens");
    blocks.fill(3);
    used.write_all_at(&blocks, BLOCK_BYTES as u64).expect("blocks are written over");
    used.write_all_at(b"even", 1).expect("so are bytes that are no block");
    used.write_all_at(&blocks, 3 * BLOCK_BYTES as u64).expect("blocks go on behind them");
    used.sync().expect("a sync succeeds");
    let mut all = vec![0; 5 * BLOCK_BYTES + 1];
    for file in [&file, &reader, &used] {
        assert_eq!(file.read_at(&mut all, 0).expect("a read succeeds"), 5 * BLOCK_BYTES);
        assert_eq!(&all[..9], b"\x01evenodd\x01", "both kinds of writes are seen");
        assert!(all[BLOCK_BYTES..5 * BLOCK_BYTES].iter().all(|byte| *byte == 3));
    }
    disk.remove("journal").expect("a removal succeeds");
    long_reads_see_short_and_long_writes(disk);
}

fn long_reads_see_short_and_long_writes(disk: &SharedDisk) {
    let file = disk.open("long", OpenMode::Journal { new: true }).expect("a new file opens");
    let (mut blocks, mut written) = (BlockBuffer::default(), Vec::new());
    for (byte, length) in [(1, BLOCK_BYTES), (2, 20 * BLOCK_BYTES), (3, BLOCK_BYTES), (4, 100)] {
        blocks.resize(length);
        blocks.fill(byte);
        let at = written.len() as u64;
        let grown = if byte == 3 {
            file.write_unsynced_at(&blocks, at)
        } else {
            file.write_all_at(&blocks, at)
        };
        grown.expect("the file grows");
        written.extend_from_slice(&blocks);
    }
    let reader = disk.open("long", OpenMode::ReadJournal).expect("it opens again");
    reader.write_all_at(&blocks, 0).expect_err("it only reads");
    for file in [&file, &reader] {
        file.prefetch(0..1 << 20);
        let mut all = super::Buffers::default().take(2 * super::DIRECT_READ_BYTES_MIN);
        let filled = file.read_at(&mut all, 0).expect("a read succeeds");
        assert!(all[..filled] == written, "every write is seen, also before a sync");
    }
    disk.remove("long").expect("a removal succeeds");
}

fn names_change(disk: &SharedDisk) {
    assert_eq!(disk.list().expect("names are listed"), ["hole", "kept"], "names are sorted");
    disk.rename("hole", "kept").expect("a rename replaces");
    assert_eq!(disk.list().expect("names are listed"), ["kept"]);
    let file = disk.open("kept", OpenMode::Read).expect("it opens");
    assert_eq!(file.len().expect("length is reported"), 3004, "it is the other file now");
    assert_eq!(disk.rename("missing", "x").expect_err("it must exist").kind(), ErrorKind::NotFound);
    assert_eq!(disk.remove("missing").expect_err("it must exist").kind(), ErrorKind::NotFound);
}

fn removed_files_stay_open(disk: &SharedDisk) {
    let file = disk.open("kept", OpenMode::ReadWrite).expect("it opens");
    disk.remove("kept").expect("a removal succeeds");
    disk.sync_dir().expect("a directory sync succeeds");
    assert!(disk.list().expect("names are listed").is_empty());
    file.write_all_at(&[7], 0).expect("an open handle still writes");
    let mut first = [0];
    file.read_at(&mut first, 0).expect("an open handle still reads");
    assert_eq!(first, [7]);
    drop(disk.open("kept", OpenMode::CreateNew).expect("the name is free"));
    disk.remove("kept").expect("a removal succeeds");
}

fn locks_exclude(disk: &SharedDisk) {
    let lock = disk.lock("LOCK").expect("a free lock is taken");
    let held = disk.lock("LOCK").map(drop).expect_err("it is held");
    assert_eq!(held.kind(), ErrorKind::WouldBlock);
    drop(disk.lock("OTHER").expect("another lock is free"));
    drop(lock);
    drop(disk.lock("LOCK").expect("a dropped lock is free"));
    assert_eq!(
        disk.list().expect("names are listed"),
        ["LOCK", "OTHER"],
        "a lock is a file that stays"
    );
}

fn bad_names_are_refused(disk: &SharedDisk) {
    for name in ["", ".", "..", "a/b", "/etc", "nul\0"] {
        assert!(disk.open(name, OpenMode::CreateNew).is_err(), "{name:?} is not a file name");
        assert!(disk.rename("LOCK", name).is_err(), "{name:?} is not a file name");
        assert!(disk.lock(name).is_err(), "{name:?} is not a file name");
    }
}
