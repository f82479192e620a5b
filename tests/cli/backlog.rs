//! The work of a standalone for a Kafka consumer that reads a backlog of small batches.

use std::{
    io::{Read, Write},
    net::TcpStream,
    path::Path,
};

use bytes::{Buf, BufMut};

use crate::{
    harness::{Standalone, TIMEOUT},
    work::{ALLOCATIONS, metric},
};

/// More than the catch-up cache keeps for a reader that is alone, so each reading fetches them again.
const BATCHES: i64 = 32 << 10;
const VALUE_BYTES: usize = 950;
const IN_FLIGHT: i64 = 64;

fn start(data: &Path) -> (Standalone, TcpStream) {
    let listen = [("GEMINGA_KAFKA_LISTEN", "127.0.0.1:0")];
    let server = Standalone::try_start_at(data, 1, "127.0.0.1:0", &listen).expect("it gets ready");
    let stream = TcpStream::connect(server.kafka.as_ref().expect("named")).expect("it listens");
    stream.set_read_timeout(Some(TIMEOUT)).expect("a socket option");
    stream.set_nodelay(true).expect("a socket option");
    (server, stream)
}

/// A batch of one record, as a consumer gets it at this offset.
fn batch(offset: i64) -> Vec<u8> {
    // A zigzag varint of two bytes.
    let length = |bytes: usize| [(2 * bytes) as u8 | 0x80, ((2 * bytes) >> 7) as u8];
    let mut checked: Vec<u8> = vec![0; 22]; // attributes, last offset and timestamps
    checked.put_bytes(0xff, 14); // no producer
    checked.put_i32(1);
    checked.put_slice(&length(VALUE_BYTES + 7));
    checked.put_slice(&[0, 0, 0, 1]); // attributes, time, offset, no key
    checked.put_slice(&length(VALUE_BYTES));
    checked.put_bytes(offset as u8, VALUE_BYTES);
    checked.put_u8(0);
    let mut batch = offset.to_be_bytes().to_vec();
    batch.put_u32(checked.len() as u32 + 9);
    batch.put_i32(-1);
    batch.put_u8(2);
    batch.put_u32(crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32Iscsi, &checked) as u32);
    [batch, checked].concat()
}

/// Sends a request with the correlation id 7 and no client id.
fn send(stream: &mut TcpStream, (key, version): (u8, u8), body: &[u8]) {
    let mut request = (body.len() as u32 + 10).to_be_bytes().to_vec();
    request.put_slice(&[0, key, 0, version, 0, 0, 0, 7, 0xff, 0xff]);
    request.put_slice(body);
    stream.write_all(&request).expect("writable");
}

fn receive(stream: &mut TcpStream) -> Vec<u8> {
    let mut length = [0; 4];
    stream.read_exact(&mut length).expect("an answer");
    let mut answer = vec![0; u32::from_be_bytes(length) as usize];
    stream.read_exact(&mut answer).expect("an answer");
    answer
}

/// One topic, `t`, with one partition, 0.
const PARTITION: [u8; 15] = [0, 0, 0, 1, 0, 1, b't', 0, 0, 0, 1, 0, 0, 0, 0];

fn fill(stream: &mut TcpStream) {
    for first in (0..BATCHES).step_by(IN_FLIGHT as usize) {
        for offset in first..first + IN_FLIGHT {
            let mut body: Vec<u8> = vec![0xff; 4]; // no transactional id, all acks
            body.put_i32(30_000);
            body.put_slice(&PARTITION);
            let mut batch = batch(offset);
            batch[..8].fill(0);
            body.put_u32(batch.len() as u32);
            body.put_slice(&batch);
            send(stream, (0, 3), &body);
        }
        for offset in first..first + IN_FLIGHT {
            let answer = receive(stream);
            let mut fields = &answer[4 + PARTITION.len()..];
            assert_eq!(
                (fields.get_i16(), fields.get_i64()),
                (0, offset),
                "no error, and its offset"
            );
        }
    }
}

/// Fetches all batches, a MiB at a time, and compares their bytes.
fn drain(stream: &mut TcpStream) {
    let (mut next, length) = (0_i64, batch(0).len());
    while next < BATCHES {
        let mut body: Vec<u8> = Vec::new();
        for field in [-1, 500, 1, 16 << 20] {
            body.put_i32(field); // replica, wait, fewest and most bytes
        }
        body.put_u8(0);
        body.put_slice(&PARTITION);
        body.put_i64(next);
        body.put_i32(1 << 20);
        send(stream, (1, 4), &body);
        let answer = receive(stream);
        let mut fields = &answer[8 + PARTITION.len()..];
        assert_eq!(fields.get_i16(), 0, "no error");
        fields.advance(20); // two ends, and no aborted transactions
        assert_eq!(fields.get_i32() as usize, fields.len());
        for found in fields.chunks(length) {
            assert!(found == batch(next), "the batch at {next} differs");
            next += 1;
        }
    }
}

/// The page faults that needed no disk; 0 where the system does not show them.
fn page_faults(server: &Standalone) -> f64 {
    let status =
        std::fs::read_to_string(format!("/proc/{}/stat", server.pid())).unwrap_or_default();
    let after_name = status.rsplit(')').next().unwrap_or_default();
    after_name.split_whitespace().nth(7).map_or(0.0, |count| count.parse().expect("a number"))
}

/// The broker and the bookie may each take a fifth of an allocation.
#[test]
fn a_batch_of_a_backlog_takes_two_fifths_of_an_allocation_and_no_new_memory() {
    let data = tempfile::tempdir().expect("a temporary directory");
    let (server, mut stream) = start(data.path());
    server.ok(&["topic", "create", "t", "--segments", "1"]);
    fill(&mut stream);
    drop(stream);
    assert_eq!(server.terminate(), Some(0));

    let (server, mut stream) = start(data.path());
    server.ok(&["topic", "peek", "t", "-o", "json"]); // loads the segment
    let readings = [(); 3].map(|()| {
        let (first, before, faults) = (server.metrics(), server.metrics(), page_faults(&server));
        drain(&mut stream);
        let (faults, after) = (page_faults(&server) - faults, server.metrics());
        let of_a_scrape = metric(&before, ALLOCATIONS) - metric(&first, ALLOCATIONS);
        let allocations = metric(&after, ALLOCATIONS) - metric(&before, ALLOCATIONS) - of_a_scrape;
        (allocations / BATCHES as f64, faults * 1_024.0 / BATCHES as f64)
    });
    println!("allocations for each batch, and page faults for each MiB: {readings:.2?}");
    assert!(readings.iter().all(|(allocations, _)| *allocations <= 0.4), "{readings:.2?}");
    assert!(readings[2].1 <= 20.0, "{readings:.2?}");
}
