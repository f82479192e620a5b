//! Reads request bodies within a budget. A body reserves memory as its bytes arrive, and waits while the budget is used up.
//!
//! Half-read bodies cannot block each other, because one body at a time may finish beyond the budget. Small bodies have a reserve,
//! so that they do not wait behind large ones.

use std::{future::poll_fn, pin::Pin, time::Duration};

use axum::body::{Body, HttpBody};
use bytes::Bytes;
use geminga_core::{Session, Share, config::HTTP_BODY_BYTES_MAX};
use geminga_proto::reason::Reason;
use geminga_runtime::budget::{ByteBudget, Permit};
use tokio::time::sleep;

use crate::answer::Refused;

const SMALL_BYTES_MAX: usize = 64 << 10;
/// The reserve for small bodies is this part of the budget, in addition to it.
const RESERVE_PART: u64 = 8;
/// The longest wait for memory. On HTTP/2 a waiting body may hold the window that the others of its connection need.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// The memory for the bodies of all requests.
#[derive(Clone, Debug)]
pub(crate) struct Bodies {
    budget: ByteBudget,
    reserve: ByteBudget,
    /// The one permit to exceed the budget.
    overdraft: ByteBudget,
}

/// The memory of one body, released when dropped.
#[derive(Default)]
pub(crate) struct Held {
    parts: Vec<(Share, Permit)>,
    reserve: Option<Permit>,
    overdraft: Option<Permit>,
}

impl Bodies {
    pub(crate) fn new(bytes_max: u64) -> Self {
        Self {
            budget: ByteBudget::new(bytes_max),
            reserve: ByteBudget::new(bytes_max / RESERVE_PART),
            overdraft: ByteBudget::new(1),
        }
    }

    /// # Errors
    /// MESSAGE_TOO_LARGE, BUSY.
    pub(crate) async fn read(
        &self,
        session: &Session,
        mut body: Body,
    ) -> Result<(Bytes, Held), Refused> {
        let bytes_max = match body.size_hint().exact() {
            Some(announced) if announced > HTTP_BODY_BYTES_MAX as u64 => return Err(too_large()),
            Some(announced) => announced as usize,
            None => HTTP_BODY_BYTES_MAX,
        };
        let (mut bytes, mut held) = (Vec::<u8>::new(), Held::default());
        while let Some(frame) = poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await {
            let Ok(data) = frame.map_err(|_| too_large())?.into_data() else { continue };
            let length = bytes.len() + data.len();
            if length > bytes_max {
                return Err(too_large());
            }
            if length > bytes.capacity() {
                let capacity = length.next_power_of_two().min(bytes_max);
                self.grow(session, &mut held, capacity).await?;
                bytes.reserve_exact(capacity - bytes.len());
            }
            bytes.extend_from_slice(&data);
        }
        Ok((bytes.into(), held))
    }

    /// Reserves the memory for a buffer of this capacity.
    async fn grow(
        &self,
        session: &Session,
        held: &mut Held,
        capacity: usize,
    ) -> Result<(), Refused> {
        if held.overdraft.is_some() {
            return Ok(());
        }
        // A body that turns out to be large must not keep the reserve while it waits.
        held.reserve = None;
        let bytes = capacity as u64 - held.parts.iter().map(|part| part.1.bytes()).sum::<u64>();
        let within_budget =
            async { (session.reserve_body(bytes).await, self.budget.acquire(bytes).await) };
        tokio::select! {
            biased;
            part = within_budget => held.parts.push(part),
            permit = self.reserve.acquire(bytes), if capacity <= SMALL_BYTES_MAX => {
                held.reserve = Some(permit);
            }
            permit = self.overdraft.acquire(1) => held.overdraft = Some(permit),
            () = sleep(WAIT_MAX) => {
                let message = "too many request bodies are in flight; try again";
                return Err(Refused::new(Reason::Busy, message));
            }
        }
        Ok(())
    }
}

fn too_large() -> Refused {
    let message = format!("the body has more than {HTTP_BODY_BYTES_MAX} bytes, or was cut off");
    Refused::new(Reason::MessageTooLarge, message)
}
