//! Pulsar's commands and frames. Pure.

mod frame;
#[cfg(test)]
mod tests;

pub use self::frame::{COMMAND_BYTES_MAX, Frame, Malformed, frame_bytes, put};

#[allow(clippy::all, clippy::pedantic, missing_docs, unreachable_pub)]
pub mod pb {
    //! Generated from `commands.proto`.
    include!(concat!(env!("OUT_DIR"), "/pulsar.rs"));
}

macro_rules! kinds {
    ($($kind:ident = $number:literal,)*) => {
        /// The type of a command. Its number is also that of the command's field in the frame.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Kind {
            $($kind = $number,)*
        }

        impl Kind {
            pub const ALL: &[Self] = &[$(Self::$kind,)*];

            #[must_use]
            pub fn of(number: u64) -> Option<Self> {
                match number {
                    $($number => Some(Self::$kind),)*
                    _ => None,
                }
            }

            #[must_use]
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$kind => stringify!($kind),)*
                }
            }
        }
    };
}

kinds! {
    Connect = 2, Connected = 3, Subscribe = 4, Producer = 5, Send = 6, SendReceipt = 7, SendError = 8, Message = 9, Ack = 10, Flow = 11,
    Unsubscribe = 12, Success = 13, Error = 14, CloseProducer = 15, CloseConsumer = 16, ProducerSuccess = 17, Ping = 18, Pong = 19,
    Redeliver = 20, Partitions = 21, PartitionsResponse = 22, Lookup = 23, LookupResponse = 24, ConsumerStats = 25,
    ConsumerStatsResponse = 26, ReachedEndOfTopic = 27, Seek = 28, LastId = 29, LastIdResponse = 30, ActiveConsumerChange = 31,
    Topics = 32, TopicsResponse = 33,
    GetSchema = 34, GetSchemaResponse = 35, AuthChallenge = 36, AuthResponse = 37, AckResponse = 38, RegisterSchema = 39,
    RegisterSchemaResponse = 40, NewTxn = 50, NewTxnResponse = 51, AddPartitionToTxn = 52, AddPartitionToTxnResponse = 53,
    AddSubscriptionToTxn = 54, AddSubscriptionToTxnResponse = 55, EndTxn = 56, EndTxnResponse = 57, CoordinatorConnect = 62,
    CoordinatorConnected = 63, WatchTopics = 64, CloseTopicsWatch = 67,
}
