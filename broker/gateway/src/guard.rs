//! Checks a request before it is parsed: its origin, its size, and that its body arrives in time.

use std::time::Duration;

use axum::{extract::Request, http::request::Parts};
use bytes::Bytes;
use geminga_core::{RequestMemory, Session};
use geminga_proto::reason::Reason;
use tokio::time::timeout;

use crate::{Gateway, answer::Refused, bodies, origin};

/// Time for a body to arrive.
pub(crate) const BODY_DEADLINE: Duration = Duration::from_secs(30);

/// A request with its body. The body's bytes count against the budget until this is dropped.
pub(crate) struct Taken {
    pub(crate) parts: Parts,
    pub(crate) body: Bytes,
    pub(crate) session: Session,
    _held: Vec<RequestMemory>,
}

/// Checks a request and reads its body.
///
/// # Errors
/// PERMISSION_DENIED for a request from a page of another site: a browser that can reach a broker without authentication would
/// otherwise publish for any site. MESSAGE_TOO_LARGE, BUSY, DEADLINE_EXCEEDED, INVALID_REQUEST for its body.
pub(crate) async fn take(gateway: &Gateway, request: Request) -> Result<Taken, Refused> {
    let (parts, body) = request.into_parts();
    let session = gateway.core.session_of(&parts.extensions);
    origin::allowed(&parts, &gateway.hosts)?;
    let Ok(read) = timeout(BODY_DEADLINE, bodies::read(&session, &parts.headers, body)).await
    else {
        let message = format!("the body did not arrive within {BODY_DEADLINE:?}");
        return Err(Refused::new(Reason::DeadlineExceeded, message));
    };
    let (body, held) = read?;
    Ok(Taken { parts, body, session, _held: held })
}
