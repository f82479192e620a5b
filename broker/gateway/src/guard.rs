//! Checks a request before it is parsed: its origin, its size, and that its body arrives in time.

use std::time::Duration;

use axum::{
    body::HttpBody,
    extract::Request,
    http::{header::CONTENT_LENGTH, request::Parts},
};
use bytes::Bytes;
use geminga_core::{Session, Share, config::HTTP_BODY_BYTES_MAX};
use geminga_proto::reason::Reason;
use geminga_runtime::budget::Permit;
use tokio::time::timeout;

use crate::{Gateway, answer::Refused, origin};

/// Time for a body to arrive.
pub(crate) const BODY_DEADLINE: Duration = Duration::from_secs(30);

/// A request with its body. The body's bytes count against the budget until this is dropped.
pub(crate) struct Taken {
    pub(crate) parts: Parts,
    pub(crate) body: Bytes,
    pub(crate) session: Session,
    _held: (Share, Permit),
}

/// Checks a request and reads its body.
///
/// # Errors
/// PERMISSION_DENIED for a request from a page of another site: a browser that can reach a broker without authentication would
/// otherwise publish for any site. MESSAGE_TOO_LARGE, BUSY, DEADLINE_EXCEEDED, INVALID_REQUEST for its body.
pub(crate) async fn take(gateway: &Gateway, request: Request) -> Result<Taken, Refused> {
    let (parts, body) = request.into_parts();
    let (session, body_bytes_max) =
        (gateway.core.session_of(&parts.extensions), HTTP_BODY_BYTES_MAX);
    let share = session
        .reserve_body(body.size_hint().upper().unwrap_or(u64::MAX).min(body_bytes_max as u64))?;
    origin::allowed(&parts, &gateway.hosts)?;
    let announced = parts.headers.get(CONTENT_LENGTH).and_then(|length| length.to_str().ok());
    let announced = match announced.map(str::parse::<u64>) {
        None if body.is_end_stream() => 0,
        None => body_bytes_max as u64, // chunked, so its size is unknown
        Some(Ok(length)) if length <= body_bytes_max as u64 => length,
        Some(_) => return Err(too_large(body_bytes_max)),
    };
    let Some(mut held) = gateway.bodies.try_acquire(announced.max(1)) else {
        return Err(Refused::new(Reason::Busy, "too many request bodies are in flight; try again"));
    };
    let read = axum::body::to_bytes(body, body_bytes_max);
    let body = match timeout(BODY_DEADLINE, read).await {
        Ok(Ok(body)) => body,
        Ok(Err(_)) => return Err(too_large(body_bytes_max)),
        Err(_) => {
            let message = format!("the body did not arrive within {BODY_DEADLINE:?}");
            return Err(Refused::new(Reason::DeadlineExceeded, message));
        }
    };
    held.shrink_to(body.len() as u64);
    Ok(Taken { parts, body, session, _held: (share, held) })
}

fn too_large(body_bytes_max: usize) -> Refused {
    let message = format!("the body has more than {body_bytes_max} bytes, or was cut off");
    Refused::new(Reason::MessageTooLarge, message)
}
