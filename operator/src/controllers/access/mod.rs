//! Grants and principals: one controller for the two kinds.

mod addresses;
pub mod plan;
pub(super) mod secret;
pub(super) mod user;

use kube::ResourceExt;

use self::{
    plan::{Action, Observed, plan, plan_for_tagged, wished},
    user::User,
};
use super::{
    client_access::is_tagged,
    context::{Context, Error, Reached},
    cycle::{Controlled, Planned},
    marks::Marks,
    mirror::awaited_user,
};
use crate::{
    access_rule::{Rules, Ruling},
    crd::{AccessStatus, Grant, Principal, Reason},
    kubernetes::Namespace,
    server::ServerError,
};

async fn observe<K: Ruling>(
    object: &K,
    marks: &Marks,
    context: &Context,
) -> Result<Observed, Error> {
    let mut observed = Observed { gone: false, found: Ok(Rules::new()), of_others: Rules::new() };
    if marks.paused {
        return Ok(observed);
    }
    let (namespace, rules) = (object.namespace().unwrap_or_default(), wished(object, marks));
    match context.reach(&namespace, object.cluster_ref()).await? {
        Reached::Gone => observed.gone = true,
        reached => observed.found = found(reached, &rules).await,
    }
    if !object.held().is_subset(&rules) {
        for other in Namespace::new(&context.client, &namespace).list::<K>("").await? {
            // An object without a finalizer would never take its rules back.
            let its_marks = Marks::of(other.meta());
            if other.name_any() != object.name_any()
                && other.cluster_ref() == object.cluster_ref()
                && its_marks.finalizer
            {
                observed.of_others.extend(&other.held() & &wished(&other, &its_marks));
            }
        }
    }
    Ok(observed)
}

async fn found(reached: Reached, rules: &Rules) -> Result<Rules, ServerError> {
    let (server, mut found) = (reached.server()?, Rules::new());
    for rule in rules {
        if server.has_rule(rule).await? {
            found.insert(rule.clone());
        }
    }
    Ok(found)
}

fn words(rules: &Rules) -> Vec<String> {
    rules.iter().map(ToString::to_string).collect()
}

async fn planned<K: Ruling>(
    object: &K,
    marks: &Marks,
    context: &Context,
) -> Result<Planned<Action, AccessStatus>, Error> {
    let namespace = object.namespace().unwrap_or_default();
    let is_left_alone = marks.paused || (marks.dry_run && marks.deleting_since_ms.is_some());
    let mut decided = if !is_left_alone
        && is_tagged(object.principal(), &namespace, object.cluster_ref(), context).await?
        && let Some(refused) = plan_for_tagged(object, marks)
    {
        refused
    } else {
        let observed = observe(object, marks, context).await?;
        plan(object, marks, &observed, context.clock.now())
    };
    let secret = object.status().and_then(|status| status.secret.clone());
    // The Secret comes last, so that no client logs in before its user has its home.
    if let Some(spec) = object.secret()
        && decided.report.reason == Reason::AsSpecified
    {
        match User::of(object).plan_if_sole(spec, secret.as_ref(), context).await {
            Ok((action, report)) => {
                decided.actions.extend(action);
                decided.report = report;
            }
            Err(error) => decided.report = error.report(),
        }
    }
    if decided.actions.iter().any(Action::sets_user)
        && let Some(report) =
            awaited_user(object.principal(), &namespace, object.cluster_ref(), context).await?
    {
        decided.actions.retain(|action| !action.sets_user());
        decided.report = report;
    }
    let status = AccessStatus { held: words(&decided.held), secret, ..AccessStatus::default() };
    Ok(Planned { actions: decided.actions, status, report: decided.report })
}

async fn taken<K: Ruling>(
    object: &K,
    action: &Action,
    so_far: &mut AccessStatus,
    context: &Context,
) -> Result<(), Error> {
    let namespace = object.namespace().unwrap_or_default();
    let kubernetes = Namespace::new(&context.client, &namespace);
    match action {
        Action::Finalizer(present) => kubernetes.set_finalizer(object, *present).await?,
        Action::Note(rules) => {
            so_far.held = words(rules);
            kubernetes.write_status::<K>(&object.name_any(), so_far).await?;
        }
        Action::Issue | Action::Retire => {
            if let Some(spec) = object.secret() {
                User::of(object).update(spec, so_far, context).await?;
            }
        }
        Action::Revoke => User::of(object).revoke(so_far, context).await?,
        Action::Add(rule) | Action::Remove(rule) => {
            let server = context.reach(&namespace, object.cluster_ref()).await?.server()?;
            server.set_rule(rule, matches!(action, Action::Add(_))).await?;
        }
    }
    Ok(())
}

macro_rules! controlled {
    ($($kind:ty),*) => {$(
        impl Controlled for $kind {
            type Action = Action;
            const WAITS: bool = true;

            // Two objects may hold the same rule.
            fn alone(&self) -> Option<String> {
                let (namespace, cluster) = (self.namespace()?, &self.cluster_ref().name);
                Some(format!("{namespace}/{cluster}/{}", self.principal()))
            }

            fn learn(status: &mut AccessStatus, so_far: &AccessStatus) {
                status.secret.clone_from(&so_far.secret);
            }

            async fn plan(
                &self,
                marks: &Marks,
                context: &Context,
            ) -> Result<Planned<Action, AccessStatus>, Error> {
                planned(self, marks, context).await
            }

            async fn apply(
                &self,
                action: &Action,
                so_far: &mut AccessStatus,
                context: &Context,
            ) -> Result<(), Error> {
                taken(self, action, so_far, context).await
            }
        }
    )*};
}

controlled!(Grant, Principal);
