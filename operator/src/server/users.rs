//! The calls that list and delete users with their grants.

use async_trait::async_trait;
use geminga_proto::{
    access::{Grant, Principal, Scope},
    admin::v1 as pb,
};

use super::{ServerError, admin::AdminServer};

/// The users of one cluster.
#[async_trait]
pub trait Users {
    /// The record of every principal.
    async fn principals(&self) -> Result<Vec<pb::Principal>, ServerError>;
    /// The grants of one principal, or of all.
    async fn grants(&self, of: Option<&Principal>) -> Result<Vec<Grant>, ServerError>;
    /// Deletes a user with its credentials and grants. Idempotent.
    async fn delete_user(&self, user: &Principal) -> Result<(), ServerError>;
}

#[async_trait]
impl Users for AdminServer {
    async fn principals(&self) -> Result<Vec<pb::Principal>, ServerError> {
        Ok(self.call(self.admin.principals(None)).await?)
    }

    async fn grants(&self, of: Option<&Principal>) -> Result<Vec<Grant>, ServerError> {
        let grants = self.call(self.admin.grants(of, &Scope::Cluster)).await?;
        let parse = |it: &pb::Grant| Grant::parse(&it.principal, &it.role, &it.scope).ok();
        Ok(grants.iter().filter_map(parse).collect())
    }

    async fn delete_user(&self, user: &Principal) -> Result<(), ServerError> {
        self.call(self.admin.delete_principal(user)).await?;
        Ok(())
    }
}
