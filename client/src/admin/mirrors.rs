//! Mirrors, which copy topics from another cluster. A call that asks the source may take a minute longer than the open timeout.

use std::time::Duration;

use geminga_proto::admin::v1::{self as pb, mirrors_client::MirrorsClient};

use super::Admin;
use crate::{connection::Channel, error::Error};

const SOURCE_TIMEOUT: Duration = Duration::from_secs(60);

impl Admin {
    fn mirroring(&self) -> MirrorsClient<Channel> {
        self.connections.mirrors()
    }

    fn waiting_for_source(&self) -> Self {
        Self { timeout: self.timeout.saturating_add(SOURCE_TIMEOUT), ..self.clone() }
    }

    /// All mirrors, without their topics and groups.
    pub async fn mirrors(&self) -> Result<Vec<pb::Mirror>, Error> {
        Ok(call!(self.mirroring, list_mirrors, pb::ListMirrorsRequest {})?.mirrors)
    }

    /// One mirror, with its topics and groups.
    pub async fn mirror(&self, name: &str) -> Result<pb::Mirror, Error> {
        let admin = &self.waiting_for_source();
        call!(admin.mirroring, describe_mirror, pb::DescribeMirrorRequest { name: name.to_owned() })
    }

    /// Connects to the source, and starts copying.
    pub async fn create_mirror(
        &self,
        request: pb::CreateMirrorRequest,
    ) -> Result<pb::Mirror, Error> {
        let admin = &self.waiting_for_source();
        call!(admin.mirroring, create_mirror, request)
    }

    /// Replaces a mirror's spec, and its credentials if the request has any.
    pub async fn update_mirror(
        &self,
        request: pb::UpdateMirrorRequest,
    ) -> Result<pb::Mirror, Error> {
        let admin = &self.waiting_for_source();
        call!(admin.mirroring, update_mirror, request)
    }

    /// Lists what would not work. It changes nothing.
    pub async fn check_mirror(
        &self,
        request: pb::CheckMirrorRequest,
    ) -> Result<pb::CheckMirrorResponse, Error> {
        let admin = &self.waiting_for_source();
        call!(admin.mirroring, check_mirror, request)
    }

    /// Copies a group's offsets for the last time, so that it can consume here.
    pub async fn release_group(
        &self,
        request: pb::ReleaseGroupRequest,
    ) -> Result<pb::ReleaseGroupResponse, Error> {
        let admin = &self.waiting_for_source();
        call!(admin.mirroring, release_group, request)
    }

    /// Ends the copying of topics, and makes them writable. It cannot be undone.
    pub async fn promote_mirror(
        &self,
        request: pb::PromoteMirrorRequest,
    ) -> Result<pb::PromoteMirrorResponse, Error> {
        let admin = &self.waiting_for_source();
        call!(admin.mirroring, promote_mirror, request)
    }

    /// Makes this standby writable and its source a standby, without loss. Repeat it until the answer is `done`.
    pub async fn switch_mirror(
        &self,
        request: pb::SwitchMirrorRequest,
    ) -> Result<pb::SwitchMirrorResponse, Error> {
        let admin = &self.waiting_for_source();
        call!(admin.mirroring, switch_mirror, request)
    }

    /// After a forced promotion of the other cluster, saves the messages that only this one has, and follows the other. Repeat it
    /// until the answer is `done`.
    pub async fn fail_back_mirror(
        &self,
        request: pb::FailBackMirrorRequest,
    ) -> Result<pb::FailBackMirrorResponse, Error> {
        let admin = &self.waiting_for_source();
        call!(admin.mirroring, fail_back_mirror, request)
    }

    /// Lists the messages that a fail-back has saved. To publish them again, repeat it with `republish` until the answer is `done`.
    pub async fn mirror_tail(
        &self,
        request: pb::MirrorTailRequest,
    ) -> Result<pb::MirrorTailResponse, Error> {
        let admin = &self.waiting_for_source();
        call!(admin.mirroring, mirror_tail, request)
    }

    /// Deletes a mirror. Its promoted topics, grants and schemas stay.
    pub async fn delete_mirror(
        &self,
        request: pb::DeleteMirrorRequest,
    ) -> Result<pb::DeleteMirrorResponse, Error> {
        let admin = &self.waiting_for_source();
        call!(admin.mirroring, delete_mirror, request)
    }
}
