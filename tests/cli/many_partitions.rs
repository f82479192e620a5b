//! A Kafka client whose requests name many partitions of the topic `t`.

use std::{
    io::{Read, Write},
    net::TcpStream,
};

use bytes::BufMut;

pub(crate) const PARTITIONS: i32 = 100;

/// One record of an idempotent producer.
pub(crate) fn batch(sequence: i32) -> Vec<u8> {
    let mut checked: Vec<u8> = vec![0; 22]; // attributes, last offset and timestamps
    checked.put_i64(7);
    checked.put_i16(0);
    checked.put_i32(sequence);
    checked.put_i32(1);
    checked.put_slice(&[14, 0, 0, 0, 1, 2, b'v', 0]);
    let mut batch: Vec<u8> = vec![0; 8];
    batch.put_u32(checked.len() as u32 + 9);
    batch.put_i32(-1);
    batch.put_u8(2);
    batch.put_u32(crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32Iscsi, &checked) as u32);
    [batch, checked].concat()
}

/// Stores a batch in each of these partitions of the topic `t`, with one request.
pub(crate) fn produce(stream: &mut TcpStream, indexes: &[i32], sequence: i32) {
    // Produce, version 3, correlation id 7, no client id, no transactional id, all acks.
    let mut request: Vec<u8> = vec![0, 0, 0, 3, 0, 0, 0, 7, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff];
    request.put_i32(30_000);
    request.put_slice(&[0, 0, 0, 1, 0, 1, b't']);
    request.put_i32(indexes.len() as i32);
    let batch = batch(sequence);
    for &index in indexes {
        request.put_i32(index);
        request.put_u32(batch.len() as u32);
        request.put_slice(&batch);
    }
    send(stream, &request);
    let mut answer: Vec<u8> = vec![0; 19 + 22 * indexes.len() + 4];
    stream.read_exact(&mut answer).expect("an answer");
    for (index, partition) in indexes.iter().zip(answer[19..].chunks(22)) {
        let mut expected = index.to_be_bytes().to_vec();
        expected.put_i16(0);
        expected.put_i64(i64::from(sequence));
        assert_eq!(partition[..14], expected[..], "its index, no error, and its offset");
    }
}

/// Commits this offset of the group `g` for each partition of the topic `t`, with metadata as franz-go does. Returns whether all are stored.
pub(crate) fn commit(stream: &mut TcpStream, offset: i32) -> bool {
    commit_first(stream, PARTITIONS, offset)
}

/// As [`commit`], for only this number of partitions.
pub(crate) fn commit_first(stream: &mut TcpStream, partitions: i32, offset: i32) -> bool {
    // OffsetCommit, version 2, correlation id 7, no client id, the group, no generation, no member.
    let mut request: Vec<u8> = vec![0, 8, 0, 2, 0, 0, 0, 7, 0xff, 0xff, 0, 1, b'g'];
    request.put_i32(-1);
    request.put_i16(0);
    request.put_i64(-1);
    request.put_slice(&[0, 0, 0, 1, 0, 1, b't']);
    request.put_i32(partitions);
    for index in 0..partitions {
        request.put_i32(index);
        request.put_i64(offset.into());
        request.put_slice(b"\0\x06member");
    }
    send(stream, &request);
    receive(stream)[15..].chunks(6).all(|partition| partition[4..] == [0, 0])
}

pub(crate) fn send(stream: &mut TcpStream, request: &[u8]) {
    let length = (request.len() as u32).to_be_bytes();
    stream.write_all(&[&length[..], request].concat()).expect("writable");
}

/// The next answer, from its correlation id on.
pub(crate) fn receive(stream: &mut TcpStream) -> Vec<u8> {
    let mut length = [0; 4];
    stream.read_exact(&mut length).expect("an answer");
    let mut answer = vec![0; u32::from_be_bytes(length) as usize];
    stream.read_exact(&mut answer).expect("an answer");
    answer
}

/// Sends a Fetch without a session for these partitions of the topic `t`, which waits until each has a batch at this offset.
pub(crate) fn begin_fetch(stream: &mut TcpStream, indexes: &[i32], offset: i32) {
    // Fetch, version 4, correlation id 7, no client id, no replica.
    let mut request: Vec<u8> = vec![0, 1, 0, 4, 0, 0, 0, 7, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff];
    request.put_i32(30_000);
    request.put_i32((indexes.len() * batch(0).len()) as i32);
    request.put_i32(50 << 20);
    request.put_slice(&[0, 0, 0, 0, 1, 0, 1, b't']);
    request.put_i32(indexes.len() as i32);
    for &index in indexes {
        request.put_i32(index);
        request.put_i64(offset.into());
        request.put_i32(1 << 20);
    }
    send(stream, &request);
}
