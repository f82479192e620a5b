//! The fail-back (SB9).

use geminga_core::Refusal;
use geminga_proto::admin::v1::{
    FailBackMirrorRequest, FailBackMirrorResponse, MirrorTailRequest, MirrorTailResponse,
};
use geminga_runtime::boxed;

use super::{mirror::Mirror, not_ready, round::Leader};

const MISSING: &str = "this version cannot fail back";

#[boxed]
pub(crate) async fn request(
    _mirror: &Mirror,
    _request: &FailBackMirrorRequest,
) -> Result<FailBackMirrorResponse, Refusal> {
    Err(not_ready(MISSING))
}

#[boxed]
pub(crate) async fn tail(
    _mirror: &Mirror,
    _request: &MirrorTailRequest,
) -> Result<MirrorTailResponse, Refusal> {
    Err(not_ready(MISSING))
}

#[boxed]
pub(crate) async fn step(_leader: &mut Leader) -> Result<(), Refusal> {
    Err(not_ready(MISSING))
}
