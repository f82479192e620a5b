//! The turn that a compressed batch needs before it is opened, if its messages are large.

use std::task::{Context, Poll};

use futures::{FutureExt, future::BoxFuture};
use geminga_proto::v1::Record;
use geminga_subscriptions::conversion::LargeReadTurn;

pub(super) enum OpeningTurn {
    Needless,
    /// It is requested only when the client can take the batch's first message.
    Needed,
    Awaited(BoxFuture<'static, LargeReadTurn>),
    Granted(LargeReadTurn),
}

impl OpeningTurn {
    pub(super) fn is_awaited(&self) -> bool {
        matches!(self, Self::Awaited(_))
    }

    /// Whether the batch may be opened now. Otherwise [`Self::poll`] must follow.
    pub(super) fn allows(
        &mut self,
        request: impl FnOnce() -> BoxFuture<'static, LargeReadTurn>,
    ) -> bool {
        if matches!(self, Self::Needed) {
            *self = Self::Awaited(request());
        }
        !self.is_awaited()
    }

    /// Wakes the task when the turn is granted.
    pub(super) fn poll(&mut self, context: &mut Context<'_>) {
        if let Self::Awaited(turn) = self
            && let Poll::Ready(turn) = turn.poll_unpin(context)
        {
            *self = Self::Granted(turn);
            context.waker().wake_by_ref();
        }
    }

    /// Makes the turn last until the message is written.
    pub(super) fn attach(&self, record: &mut Record) {
        if let (Self::Granted(turn), Some(value)) = (self, &mut record.value) {
            turn.attach(value);
        }
    }
}
