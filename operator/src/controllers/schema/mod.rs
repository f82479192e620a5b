//! The controller of schemas. It adds versions and never deletes one, so it needs no finalizer.

pub mod plan;

use kube::ResourceExt;

use self::plan::{Action, Observed, Plan, conflict, left_alone, plan};
use super::{
    context::{Context, Error, Reached},
    cycle::Controlled,
    marks::Marks,
    mirror::awaited_name,
    ownership::{self, Ownership},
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

    fn alone(&self) -> Option<String> {
        Some(ownership::turn_name(self))
    }

    async fn plan(&self, marks: &Marks, context: &Context) -> Result<Plan, Error> {
        let (wish, cluster) = (SchemaWish::of(self), &self.spec.cluster_ref);
        let (me, mut part) = (ownership::declaration(self), Ownership::Owner);
        if marks.deleting_since_ms.is_none() {
            if let Some(report) = ownership::moved(&me, marks, context).await? {
                let status = if marks.paused { self.before() } else { SchemaStatus::default() };
                return Ok(Plan { actions: Vec::new(), status, report });
            }
            let rights = wish.as_ref().map(SchemaWish::rights).unwrap_or_default();
            let is_idle = marks.paused || wish.is_err();
            part = ownership::ownership(&me, cluster, &rights, is_idle, context).await?;
        }
        let only = |report| Plan { actions: Vec::new(), status: self.before(), report };
        let mut planned = match (conflict(&part).or_else(|| left_alone(marks)), wish) {
            (Some(report), _) => only(report),
            (None, Err(why)) => only(StatusReport::stalled(false, Reason::InvalidSpec, why)),
            (None, Ok(wish)) => {
                // A setting that leaves this spec stays while another object declares it.
                let (mut before, kept) =
                    (self.before(), ownership::settings_of_others(&me, context).await?);
                before
                    .managed_settings
                    .retain(|name| wish.settings.contains_key(name) || !kept.contains(name));
                plan(&wish, &before, &observe(self, &wish, context).await?)
            }
        };
        if !planned.actions.is_empty()
            && let Some(report) = ownership::misdirected(&me, cluster, context).await?
        {
            planned = only(report);
        }
        let namespace = self.namespace().unwrap_or_default();
        if !planned.actions.is_empty()
            && let Some(report) =
                awaited_name(&self.spec.namespace, &namespace, cluster, context).await?
        {
            planned = only(report);
        }
        if part != Ownership::Owner {
            planned.status.server_name.clear();
        }
        let has_claim = !planned.status.server_name.is_empty();
        planned.status.cluster_id = ownership::accepted_by(&me, has_claim, context).await?;
        Ok(planned)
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
            Action::Register(wish, undo) => {
                let server = reach().await?.server()?;
                let registered = server.register_schema(wish).await;
                // The registry checks a schema only under the settings that are in force.
                if let (Err(ServerError::Refused { .. }), Some(settings)) = (&registered, undo) {
                    let mut unset = Vec::from_iter(wish.settings.keys().cloned());
                    unset.retain(|name| !settings.contains_key(name));
                    let before = SchemaWish { settings: settings.clone(), ..wish.clone() };
                    server.configure_subject(&before, &unset).await?;
                }
                registered?;
            }
        }
        Ok(())
    }
}
