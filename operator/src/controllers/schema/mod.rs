//! The controller of schemas. It adds versions and never deletes one, so it needs no finalizer.

pub mod plan;

use kube::ResourceExt;

use self::plan::{Action, Observed, Plan, left_alone, plan};
use super::{
    context::{Context, Error, Reached},
    cycle::Controlled,
    marks::Marks,
    mirror::awaited_name,
};
use crate::{
    crd::{Reason, Schema, SchemaStatus, StatusReport},
    kubernetes::Namespace,
    server::ServerError,
    server_schema::SchemaWish,
};

async fn observe(object: &Schema, wish: &SchemaWish, context: &Context) -> Result<Observed, Error> {
    let namespace = object.namespace().unwrap_or_default();
    let server = match context.reach(&namespace, &object.spec.cluster_ref).await? {
        Reached::Gone => return Ok(Observed::Gone),
        Reached::Silent(why) => return Ok(Observed::Silent(why)),
        Reached::Server(server) => server,
    };
    match server.schema(wish).await {
        Ok(seen) => Ok(Observed::Answers(seen)),
        Err(ServerError::Unreachable(why)) => Ok(Observed::Silent(why)),
        Err(refused) => Err(refused.into()),
    }
}

impl Controlled for Schema {
    type Action = Action;
    const WAITS: bool = true;

    async fn plan(&self, marks: &Marks, context: &Context) -> Result<Plan, Error> {
        let report = match (left_alone(marks), SchemaWish::of(self)) {
            (Some(report), _) => report,
            (None, Err(why)) => StatusReport::stalled(false, Reason::InvalidSpec, why),
            (None, Ok(wish)) => {
                let observed = observe(self, &wish, context).await?;
                let planned = plan(&wish, &self.before(), &observed);
                if planned.actions.is_empty() {
                    return Ok(planned);
                }
                let (namespace, spec) = (self.namespace().unwrap_or_default(), &self.spec);
                match awaited_name(&spec.namespace, &namespace, &spec.cluster_ref, context).await? {
                    Some(report) => report,
                    None => return Ok(planned),
                }
            }
        };
        Ok(Plan { actions: Vec::new(), status: self.before(), report })
    }

    async fn apply(
        &self,
        action: &Action,
        so_far: &mut SchemaStatus,
        context: &Context,
    ) -> Result<(), Error> {
        let namespace = self.namespace().unwrap_or_default();
        let reach = || context.reach(&namespace, &self.spec.cluster_ref);
        match action {
            Action::Note(names) => {
                so_far.managed_settings.clone_from(names);
                let kubernetes = Namespace::new(&context.client, &namespace);
                kubernetes.write_status::<Self>(&self.name_any(), so_far).await?;
            }
            Action::Configure(wish, unset) => {
                let server = reach().await?.server()?;
                server.configure_subject(wish, unset).await?;
            }
            Action::Register(wish) => {
                let server = reach().await?.server()?;
                server.register_schema(wish).await?;
            }
        }
        Ok(())
    }
}
