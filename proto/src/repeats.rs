//! The fields that a stream with `short_deliveries` does not repeat: a delivery's handle and its producer's name.

use bytes::Bytes;

use crate::v1::Delivery;

/// The fields of a stream's previous delivery. Each end of the stream has one, which must see every delivery in order. The first
/// delivery of a stream leaves nothing out, so a client may keep its own for the next stream.
#[derive(Debug, Default)]
pub struct Repeats {
    handle: Bytes,
    producer_name: String,
}

impl Repeats {
    /// For the server, just before it sends the delivery.
    pub fn leave_out(&mut self, delivery: &mut Delivery) {
        delivery.same_handle = !self.handle.is_empty() && delivery.handle == self.handle;
        delivery.same_producer =
            !self.producer_name.is_empty() && delivery.producer_name == self.producer_name;
        self.remember(delivery);
        if delivery.same_handle {
            delivery.handle = Bytes::new();
        }
        if delivery.same_producer {
            delivery.producer_name = String::new();
        }
    }

    /// For the client, as soon as the delivery has arrived.
    pub fn restore(&mut self, delivery: &mut Delivery) {
        self.remember(delivery);
        if std::mem::take(&mut delivery.same_handle) {
            delivery.handle.clone_from(&self.handle);
        }
        if std::mem::take(&mut delivery.same_producer) {
            delivery.producer_name.clone_from(&self.producer_name);
        }
    }

    fn remember(&mut self, delivery: &Delivery) {
        if !delivery.same_handle && delivery.handle != self.handle {
            // A slice would keep its whole frame in memory.
            self.handle = Bytes::copy_from_slice(&delivery.handle);
        }
        if !delivery.same_producer {
            self.producer_name.clone_from(&delivery.producer_name);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_client_restores_each_delivery_of_its_streams_and_no_field_is_sent_twice_in_a_row(
            streams in prop::collection::vec(prop::collection::vec((0..3_usize, 0..3_usize), 0..20), 1..4),
        ) {
            let mut client = Repeats::default();
            for stream in streams {
                let (mut server, mut previous) = (Repeats::default(), (0_usize, 0_usize));
                for (handle, name) in stream {
                    let whole = Delivery {
                        handle: "h".repeat(handle).into(),
                        producer_name: "p".repeat(name),
                        ..Delivery::default()
                    };
                    let mut sent = whole.clone();
                    server.leave_out(&mut sent);
                    prop_assert!(handle != previous.0 || sent.handle.is_empty());
                    prop_assert!(name != previous.1 || sent.producer_name.is_empty());
                    client.restore(&mut sent);
                    prop_assert_eq!(sent, whole);
                    previous = (handle, name);
                }
            }
        }
    }
}
