//! Charges the bodies of responses to their tenants, for as long as they are in memory.

use std::{
    io::IoSlice,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    task::{Context, Poll},
};

use bytes::Buf;
use geminga_core::UnsentBytes;
use geminga_runtime::pieces::Pieces;
use hyper::body::{Body, Frame, SizeHint};
use tonic::Status;

use crate::calls::Answer;

/// The body of a response.
pub(crate) struct ChargedAnswer {
    pub(crate) answer: Answer,
    pub(crate) unsent: UnsentBytes,
    /// Only a consume stream has it.
    pub(crate) progress: Option<Arc<Progress>>,
}

/// The bytes of a response that the connection has taken, and those that it has written.
#[derive(Default)]
pub(crate) struct Progress {
    taken: AtomicU64,
    written: AtomicU64,
}

impl Progress {
    /// The written bytes, while more of them wait.
    pub(crate) fn position(&self) -> Option<u64> {
        Some(self.written.load(Relaxed)).filter(|written| *written < self.taken.load(Relaxed))
    }
}

/// A frame of it, which the connection drops once it is written.
pub(crate) struct ChargedFrame {
    pieces: Pieces,
    _unsent: UnsentBytes,
    progress: Option<Arc<Progress>>,
}

impl Body for ChargedAnswer {
    type Data = ChargedFrame;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<ChargedFrame>, Status>>> {
        let Self { answer, unsent, progress } = self.get_mut();
        let charged = |pieces: Pieces| {
            let (bytes, progress) = (pieces.remaining(), progress.clone());
            if let Some(progress) = &progress {
                progress.taken.fetch_add(bytes as u64, Relaxed);
            }
            ChargedFrame { _unsent: unsent.another(bytes), pieces, progress }
        };
        Pin::new(answer).poll_frame(context).map_ok(|frame| frame.map_data(charged))
    }

    fn is_end_stream(&self) -> bool {
        self.answer.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.answer.size_hint()
    }
}

impl Buf for ChargedFrame {
    fn remaining(&self) -> usize {
        self.pieces.remaining()
    }

    fn chunk(&self) -> &[u8] {
        self.pieces.chunk()
    }

    fn chunks_vectored<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        self.pieces.chunks_vectored(slices)
    }

    fn advance(&mut self, count: usize) {
        self.pieces.advance(count);
        if let Some(progress) = &self.progress {
            progress.written.fetch_add(count as u64, Relaxed);
        }
    }
}
