//! A Kafka client that writes a backlog of small batches to the topic `t`, and reads it.

use std::{
    io::{Read, Write},
    net::TcpStream,
};

use bytes::{Buf, BufMut};

use crate::harness::TIMEOUT;

/// More than the catch-up cache keeps for a reader that is alone, so each reading fetches them again.
pub(crate) const BATCHES: i64 = 32 << 10;
const VALUE_BYTES: usize = 950;
const IN_FLIGHT: i64 = 64;

pub(crate) fn connect(address: &str) -> TcpStream {
    let stream = TcpStream::connect(address).expect("it listens");
    stream.set_read_timeout(Some(TIMEOUT)).expect("a socket option");
    stream.set_nodelay(true).expect("a socket option");
    stream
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

pub(crate) fn fill(stream: &mut TcpStream) {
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
pub(crate) fn drain(stream: &mut TcpStream) {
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
