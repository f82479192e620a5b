//! Says why the server could not convert a Pulsar batch for this client, by the metadata in the batch. Pure.

use geminga_proto::records::{BATCH_BYTES_MAX, Damaged};
use prost::Message;

/// A batch begins with two magic bytes and a checksum.
const METADATA_SIZE_AT: usize = 6;

/// Some fields of Pulsar's `MessageMetadata`.
#[derive(Clone, PartialEq, Message)]
struct Metadata {
    #[prost(uint32, tag = "9")]
    uncompressed_size: u32,
    /// One of the encryption keys.
    #[prost(bytes = "vec", optional, tag = "13")]
    encryption_key: Option<Vec<u8>>,
    #[prost(int32, tag = "27")]
    chunks: i32,
}

fn metadata_of(payload: &[u8]) -> Option<Metadata> {
    let (size, rest) = payload.get(METADATA_SIZE_AT..)?.split_first_chunk()?;
    Metadata::decode(rest.get(..u32::from_be_bytes(*size) as usize)?).ok()
}

pub(super) fn why_unconverted(payload: &[u8]) -> Damaged {
    Damaged(match metadata_of(payload) {
        Some(head) if head.encryption_key.is_some() => {
            "a Pulsar batch that is encrypted; read it with a Pulsar client that has the key".into()
        }
        Some(head) if head.chunks > 1 => {
            "a chunk of a Pulsar message whose other chunks were not found; publish the message again".into()
        }
        Some(head) if head.uncompressed_size as usize > BATCH_BYTES_MAX => format!(
            "a Pulsar message that is too large: its batch has {} bytes once decompressed, and a message may have {BATCH_BYTES_MAX} here; read it with a Pulsar or Kafka client, or publish smaller messages",
            head.uncompressed_size
        ),
        _ => "a Pulsar batch that is not valid".into(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn why(metadata: &Metadata) -> String {
        let encoded = metadata.encode_to_vec();
        let size = (encoded.len() as u32).to_be_bytes();
        why_unconverted(&[&[0x0e, 1, 0, 0, 0, 0][..], &size, &encoded, b"body"].concat()).0
    }

    #[test]
    fn an_unconverted_pulsar_batch_names_its_cause() {
        let large = Metadata { uncompressed_size: 50 << 20, ..Metadata::default() };
        assert!(why(&large).contains("52428800 bytes") && !why(&large).contains("encrypted"));
        assert!(why(&Metadata { chunks: 2, ..Metadata::default() }).contains("other chunks"));
        let secret = Metadata { encryption_key: Some(Vec::new()), ..large };
        assert!(why(&secret).contains("is encrypted"));
        assert!(why(&Metadata::default()).ends_with("not valid"));
        assert!(why_unconverted(b"junk").0.ends_with("not valid"));
    }
}
