//! Each side reads what the other writes, in every version that is announced.

use bytes::{Buf, Bytes};
use geminga_kafka_protocol::{Kind, RequestHeader, messages::*, wire::Records};
use kafka_protocol::{
    messages::{self as theirs, ApiKey, ResponseHeader},
    protocol::{Decodable, StrBytes},
};

use crate::{
    made::{Made, Rng},
    printed::Tree,
    sides::{SIDES, Side, unknown_tags, written},
};

const SEEDS: u64 = 60;

fn their_key(kind: Kind) -> ApiKey {
    ApiKey::try_from(kind as i16).expect("they know the key")
}

/// Produce below 3 is announced, and refused when it comes. The crate lacks the latest versions of three kinds: Java's client tests those.
fn versions(kind: Kind) -> impl Iterator<Item = i16> {
    kind.versions().filter(move |version| match kind {
        Kind::Produce => *version >= 3,
        Kind::ShareFetch | Kind::ShareAcknowledge => *version < 2,
        Kind::DescribeShareGroupOffsets => *version < 1,
        _ => true,
    })
}

fn agree(side: &Side, version: i16, seed: u64) -> Result<(), String> {
    let (message, bytes) = (side.make)(side.kind, &mut Rng(seed), version);
    let (printed, echo) = (format!("{message:?}"), (side.they_read)(bytes.clone(), version)?);
    Tree::of(&printed).is_within(&Tree::of(&echo.printed))?;
    if echo.plain != bytes {
        return Err(format!("we write {bytes:?}, they {:?}", echo.plain));
    }
    for bytes in [echo.plain, echo.tagged] {
        let read = format!(
            "{:?}",
            (side.we_read)(side.kind, bytes, version).map_err(|why| why.to_string())?
        );
        if read != printed {
            return Err(format!("we read {read} for {printed}"));
        }
    }
    Ok(())
}

#[test]
fn every_kind_is_compared_and_has_its_key() {
    for kind in Kind::ALL {
        assert_eq!(SIDES.iter().filter(|side| side.kind == *kind).count(), 2, "{kind:?}");
        assert_eq!(format!("{:?}", their_key(*kind)), kind.name());
    }
}

#[test]
fn both_write_the_same_bytes_and_read_them_into_fields_of_the_same_names() {
    let mut quarrels = Vec::new();
    for side in SIDES {
        for version in versions(side.kind) {
            let quarrel =
                (0..SEEDS).find_map(|seed| Some((seed, agree(side, version, seed).err()?)));
            let what = if side.is_request { "request" } else { "answer" };
            quarrels.extend(quarrel.map(|(seed, why)| {
                format!("{:?} {what} v{version}, seed {seed}: {why:.300}", side.kind)
            }));
        }
    }
    assert!(quarrels.is_empty(), "{}", quarrels.join("\n"));
}

#[test]
fn headers_of_requests_and_answers_agree() {
    let mut rng = Rng(1);
    for (kind, version) in
        Kind::ALL.iter().flat_map(|kind| versions(*kind).map(|version| (*kind, version)))
    {
        let (correlation_id, client_id) =
            (i32::made(&mut rng, 0), Option::<String>::made(&mut rng, 0));
        let sent = theirs::RequestHeader::default()
            .with_request_api_key(kind as i16)
            .with_request_api_version(version)
            .with_correlation_id(correlation_id)
            .with_client_id(client_id.clone().map(StrBytes::from))
            .with_unknown_tagged_fields(unknown_tags());
        let frame = [&written(&sent, their_key(kind).request_header_version(version))[..], b"body"]
            .concat();
        let (header, body) = RequestHeader::split(frame.into()).expect("a header");
        assert_eq!(
            header,
            RequestHeader {
                key: kind as i16,
                version,
                correlation_id,
                client_id: client_id.unwrap_or_default()
            }
        );
        assert_eq!((header.kind(), &body[..]), (Some(kind), &b"body"[..]), "v{version}");

        let mut answer = header.answer(body.into()).into_bytes();
        assert_eq!(answer.get_u32() as usize, answer.len());
        let read =
            ResponseHeader::decode(&mut answer, their_key(kind).response_header_version(version))
                .expect("a header");
        assert_eq!(
            (read.correlation_id, &answer[..]),
            (correlation_id, &b"body"[..]),
            "{kind:?} v{version}"
        );
    }
}

#[test]
fn tagged_fields_inside_of_lists_are_skipped_whether_kafka_knows_them_or_not() {
    use theirs::fetch_request as fetch;
    let partition = |number| {
        fetch::FetchPartition::default()
            .with_partition(number)
            .with_unknown_tagged_fields(unknown_tags())
    };
    let topic = fetch::FetchTopic::default()
        .with_partitions(vec![partition(4), partition(5)])
        .with_unknown_tagged_fields(unknown_tags());
    let sent = theirs::FetchRequest::default()
        .with_cluster_id(Some("tagged".into()))
        .with_topics(vec![topic])
        .with_rack_id("last".into());
    let read: FetchRequest = Kind::Fetch.decode(written(&sent, 12), 12).expect("readable");
    let partitions: Vec<_> =
        read.topics[0].partitions.iter().map(|partition| partition.partition).collect();
    assert_eq!((partitions, read.rack_id.as_str()), (vec![4, 5], "last"));
}

#[test]
fn records_in_pieces_arrive_as_one_and_large_pieces_are_not_copied() {
    let pieces =
        [16, 5_000, 0, 16, 100, 9_000].map(|length| Bytes::from(vec![length as u8; length]));
    let partitions = vec![
        FetchedPartition {
            records: Records(pieces.iter().cloned().collect()),
            ..FetchedPartition::default()
        };
        2
    ];
    let answer = FetchResponse {
        responses: vec![FetchedTopic { topic: "t".into(), partitions }],
        ..FetchResponse::default()
    };
    for version in Kind::Fetch.versions() {
        let (mut encoded, mut sent, mut is_shared) =
            (Kind::Fetch.encode(&answer, version), Vec::new(), false);
        while encoded.has_remaining() {
            is_shared |= encoded.chunk().as_ptr() == pieces[1].as_ptr();
            let taken = encoded.chunk().len().min(777);
            sent.extend_from_slice(&encoded.chunk()[..taken]);
            encoded.advance(taken);
        }
        let read =
            theirs::FetchResponse::decode(&mut Bytes::from(sent), version).expect("readable");
        assert_eq!(read.responses[0].partitions[1].records.as_deref(), Some(&pieces.concat()[..]));
        assert!(is_shared);
    }
}
