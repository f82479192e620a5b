//! Authorization decisions. A request is checked when it arrives, and an open stream again when grants change; single messages
//! never are.

use std::time::Duration;

use geminga_base::{config::BrokerAuthMode, errors::Refusal};
use geminga_proto::{
    access::{Action, Grant, MISSING_GRANT, Role, Scope},
    names::NamespaceName,
    reason::Reason,
};
use tokio::time::{Instant, sleep, timeout_at};

use crate::{
    AuthContext, AuthenticatedCaller, Authorizer, RequiresPermissions, accesses::Access,
    audit::Event, kafka_acl::BY_ACLS_ALONE,
};

/// The shortest interval between a stream's permission checks, however many grants change; and the longest, for expiry and file
/// changes.
const LOOK_PAUSE: Duration = Duration::from_millis(250);
const LOOK_EVERY: Duration = Duration::from_secs(4);

/// The reason why a request is allowed.
pub enum AllowReason {
    Grant(Grant),
    KafkaAcl,
    Settings,
    Broker,
}

/// An action on a scope, for the audit log.
#[derive(Clone, Copy)]
struct AuditedAccess<'a> {
    action: Action,
    scope: &'a Scope,
}

impl Authorizer {
    /// The decision in the mode `on`. Nothing is counted or audited.
    ///
    /// # Errors
    /// PERMISSION_DENIED with the grant that is missing; UNAUTHENTICATED.
    pub fn decide(
        &self,
        caller: &AuthenticatedCaller,
        action: Action,
        scope: &Scope,
    ) -> Result<AllowReason, Refusal> {
        let name = &caller.principal;
        self.stands(caller)?;
        let allowed = match action {
            Action::Serve => (name.is_broker() || self.has_unauthenticated_brokers())
                .then_some(AllowReason::Broker),
            _ if !name.can_have_rights_on(scope) => None,
            _ if self.is_admin_by_settings(caller) => Some(AllowReason::Settings),
            _ => {
                let rights = self.rights();
                let by_entry = rights.by_kafka_operation(caller, action, scope);
                // Kafka's own verdict has taken the DENY entries into account.
                if !matches!(by_entry, Some(AllowReason::KafkaAcl))
                    && rights.denies(caller, action, scope)
                {
                    drop(rights);
                    return Err(self.denied(caller, action, scope));
                }
                by_entry.or_else(|| rights.allowing(caller, action, scope).map(AllowReason::Grant))
            }
        };
        let allowed = allowed.or_else(|| self.by_kafka_acl(caller, action, scope));
        let allowed = allowed
            .or_else(|| self.by_amqp_expression(caller, action, scope).map(AllowReason::Grant));
        if matches!(allowed, Some(AllowReason::Grant(_))) {
            self.check_group(caller, action, scope)?;
        }
        allowed.ok_or_else(|| {
            let (missing, resource) = (Grant::least(name, action, scope), scope.in_words());
            let (reason, help) = match &missing {
                None if name.tenant().is_some() => {
                    (Reason::PermissionDenied, "a tenant's user has rights only within that tenant".to_owned())
                }
                None => (Reason::PermissionDenied, "no grant allows that".to_owned()),
                Some(_) if name.is_anonymous() => {
                    (Reason::Unauthenticated, "no valid credentials were presented".to_owned())
                }
                // A lookup precedes most other calls, so suggesting `view` would not get the client any further.
                Some(grant) if action == Action::Lookup => (
                    Reason::PermissionDenied,
                    format!("a producer needs the role publish, a consumer the role consume; for a look-up alone {MISSING_GRANT}{grant}"),
                ),
                Some(grant) => (Reason::PermissionDenied, format!("{MISSING_GRANT}{grant}")),
            };
            let refusal =
                Refusal::new(reason, format!("{name} may not {action} on {resource}; {help}"))
                    .with("principal", name)
                    .with("action", format!("{action:?}"))
                    .with("resource", resource);
            let is_alone = self.has_only_kafka_acls(caller);
            let refusal = if is_alone { refusal.with(BY_ACLS_ALONE, true) } else { refusal };
            missing.into_iter().fold(refusal, |refusal, grant| refusal.with("missing_grant", grant))
        })
    }

    pub(crate) fn is_admin_by_settings(&self, caller: &AuthenticatedCaller) -> bool {
        caller.principal.is_local_admin()
            || caller.names().any(|name| self.config.admins.contains(name))
    }

    /// Whether a grant gives the caller exactly this role on the scope.
    fn has_role(&self, caller: &AuthenticatedCaller, role: Role, scope: &Scope) -> bool {
        self.stands(caller).is_ok()
            && caller.principal.can_have_rights_on(scope)
            && self.rights().held_by(caller).any(|it| it.role == role && it.scope.contains(scope))
    }

    /// The scopes within which a caller may do this, except where a DENY entry [hides](Self::hides) a part.
    pub fn scopes(&self, caller: &AuthenticatedCaller, action: Action) -> Vec<Scope> {
        if self.mode() != BrokerAuthMode::On || self.decide(caller, action, &Scope::Cluster).is_ok()
        {
            return vec![Scope::Cluster];
        }
        if self.stands(caller).is_err() {
            return Vec::new();
        }
        let rights = self.rights();
        let grants = rights
            .held_by(caller)
            .filter(|grant| grant.role.has(action) && !grant.scope.is_reservable())
            .filter(|grant| !rights.rabbitmq.is_only_for_replies(grant));
        let all =
            grants.map(|grant| grant.scope.clone()).chain(rights.kafka_scopes(caller, action));
        // The scopes of a lookup also show where a client belongs, which no DENY entry changes.
        all.filter(|scope| action == Action::Lookup || !rights.denies(caller, action, scope))
            .collect()
    }

    /// The permission to check for a request that needs one of these actions on anything in a namespace: one that the caller has,
    /// or else the first action on the whole namespace. It is on AMQP's names only if the caller has no other.
    pub fn within(
        &self,
        caller: &AuthenticatedCaller,
        namespace: &NamespaceName,
        actions: &[Action],
    ) -> (Action, Scope) {
        let (whole, rights) = (Scope::Namespace(namespace.clone()), self.rights());
        let of_topics = rights
            .held_by(caller)
            .filter(|grant| !grant.scope.is_amqp() && !grant.scope.is_reservable());
        let of_amqp = rights.held_by(caller).filter(|grant| grant.scope.is_amqp());
        let held = of_topics.chain(of_amqp).find_map(|grant| {
            let scope = if grant.scope.contains(&whole) { &whole } else { &grant.scope };
            let is_held =
                |action: Action| grant.role.has(action) && !rights.denies(caller, action, scope);
            let action = actions.iter().find(|action| is_held(**action))?;
            whole.contains(scope).then(|| (*action, scope.clone()))
        });
        held.unwrap_or((actions[0], whole))
    }

    /// The permission that `asked` returns, if a grant on AMQP's names gives it. `asked` runs only if the caller has such grants.
    pub fn by_amqp_grant(
        &self,
        caller: &AuthenticatedCaller,
        asked: &dyn Fn() -> (Action, Scope),
    ) -> Option<(Action, Scope)> {
        let rights = self.rights();
        rights.held_by(caller).find(|grant| grant.scope.is_amqp())?;
        let (action, scope) = asked();
        let is_granted = rights
            .held_by(caller)
            .any(|grant| grant.scope.is_amqp() && grant.allows(action, &scope));
        drop(rights);
        (is_granted || self.by_amqp_expression(caller, action, &scope).is_some())
            .then_some((action, scope))
    }

    /// Checks all that a request needs, and returns what it is about. A stream keeps needing it: see [`Self::lapsed`].
    ///
    /// # Errors
    /// INVALID_NAME for names that cannot exist; as [`Self::decide`].
    pub fn admit(
        &self,
        pass: &AuthContext,
        request: &dyn RequiresPermissions,
    ) -> Result<Option<Scope>, Refusal> {
        let needs = request.needs()?;
        // Recorded first, so that a change is seen either by the check below or by the task that watches the stream.
        pass.needs.lock().clone_from(&needs);
        self.check_request(pass, request, &needs).inspect_err(|_| pass.needs.lock().clear())?;
        self.audit_request(pass, request, &needs);
        Ok(needs.into_iter().next().map(|(_, scope)| scope))
    }

    /// Checks an action that is part of another request, or is done on a caller's behalf.
    ///
    /// # Errors
    /// As [`Self::admit`].
    pub fn check(
        &self,
        pass: &AuthContext,
        request: &dyn RequiresPermissions,
    ) -> Result<(), Refusal> {
        self.checked(pass, request).map(drop)
    }

    /// As [`Self::check`], and returns the permissions.
    pub fn checked(
        &self,
        pass: &AuthContext,
        request: &dyn RequiresPermissions,
    ) -> Result<Vec<(Action, Scope)>, Refusal> {
        let needs = request.needs()?;
        self.check_request(pass, request, &needs)?;
        self.audit_request(pass, request, &needs);
        Ok(needs)
    }

    /// Checks for the role `mirror` itself, which `admin` includes only on the cluster (SB11).
    pub fn check_mirror(&self, pass: &AuthContext, scope: &Scope) -> Result<(), Refusal> {
        let (caller, name) = (&pass.caller, &pass.caller.principal);
        let has_role = self
            .rights()
            .held_by(caller)
            .any(|grant| grant.role == Role::Mirror && grant.scope.contains(scope));
        if has_role
            || self.mode() == BrokerAuthMode::Open
            || self.decide(caller, Action::Grant, &Scope::Cluster).is_ok()
        {
            if self.config.audit_access {
                self.audit_access(pass, Some(AuditedAccess { action: Action::Consume, scope }));
            }
            return Ok(());
        }
        let missing = Grant { principal: name.clone(), role: Role::Mirror, scope: scope.clone() };
        let message =
            format!("{name} may not mirror {}; {MISSING_GRANT}{missing}", scope.in_words());
        let refusal =
            Refusal::new(Reason::PermissionDenied, message).with("missing_grant", missing);
        let is_enforced = self.mode() == BrokerAuthMode::On;
        let refusal = self.refuse(pass, Action::Operate, scope, refusal, is_enforced);
        if is_enforced { Err(refusal) } else { Ok(()) }
    }

    fn audit_request(
        &self,
        pass: &AuthContext,
        request: &dyn RequiresPermissions,
        needs: &[(Action, Scope)],
    ) {
        if self.config.audit_access
            && request.is_access()
            && let Some((action, scope)) = needs.first()
        {
            self.audit_access(pass, Some(AuditedAccess { action: *action, scope }));
        }
    }

    /// Audits accepted credentials. Those of a relayed request were presented to another broker.
    pub fn audit_login(&self, pass: &AuthContext) {
        if self.config.audit_access && !pass.is_relayed && !pass.caller.principal.is_anonymous() {
            self.audit_access(pass, None);
        }
    }

    fn audit_access(&self, pass: &AuthContext, to: Option<AuditedAccess<'_>>) {
        let principal = &pass.caller.principal;
        if let Some(audit) = self.audit.as_ref().filter(|_| !principal.is_broker()) {
            audit.access(&Access {
                principal: principal.clone(),
                address: pass.address.ip(),
                to: to.map(|to| (to.action, to.scope.clone())),
            });
        }
    }

    fn check_request(
        &self,
        pass: &AuthContext,
        request: &dyn RequiresPermissions,
        needs: &[(Action, Scope)],
    ) -> Result<(), Refusal> {
        let is_by_role = request.also_allowed_by().is_some_and(|role| {
            needs.iter().all(|(action, scope)| {
                self.has_role(&pass.caller, role, scope)
                    && !self.denies(&pass.caller, *action, scope)
            })
        });
        if is_by_role { Ok(()) } else { self.check_all(pass, needs) }
    }

    pub(crate) fn check_all(
        &self,
        pass: &AuthContext,
        needs: &[(Action, Scope)],
    ) -> Result<(), Refusal> {
        for (action, scope) in needs {
            let is_enforced = self.mode() == BrokerAuthMode::On || *action == Action::Serve;
            // A dead letter was authorized on the broker that created it.
            let is_asked = (is_enforced || self.mode() == BrokerAuthMode::Observe)
                && !(pass.is_internal && *action == Action::Publish);
            if is_asked
                && let Err(refusal) = self.decide(&pass.caller, *action, scope)
                && (is_enforced || pass.observe(*action, scope))
            {
                let refusal = self.refuse(pass, *action, scope, refusal, is_enforced);
                if is_enforced {
                    return Err(refusal);
                }
            }
        }
        Ok(())
    }

    pub(super) fn refuse(
        &self,
        pass: &AuthContext,
        action: Action,
        scope: &Scope,
        refusal: Refusal,
        is_enforced: bool,
    ) -> Refusal {
        let verdict = crate::verdict(is_enforced);
        self.metrics.refuse(&pass.caller.principal, action, verdict);
        if let Some(audit) = &self.audit {
            audit.refusal(Event {
                kind: "permission",
                verdict,
                detail: refusal.message.clone(),
                ..event(pass, action, scope)
            });
        }
        refusal
    }

    /// Time until the caller's token expires, if expiry ends its streams.
    pub fn time_left(&self, pass: &AuthContext) -> Option<Duration> {
        let at = pass.caller.expires_at_ms.filter(|_| self.mode() == BrokerAuthMode::On)?;
        Some(Duration::from_millis(at.saturating_sub(self.clock.now().0)))
    }

    /// Checks an admitted request against the current grants.
    ///
    /// # Errors
    /// As [`Self::decide`].
    pub fn still_admits(&self, pass: &AuthContext) -> Result<(), Refusal> {
        if self.mode() != BrokerAuthMode::On {
            return Ok(());
        }
        let needs = pass.needs.lock().clone();
        // Token expiry is routine, so it is not audited.
        self.stands(&pass.caller).and_then(|()| self.check_all(pass, &needs))
    }

    /// Resolves when an admitted request is no longer allowed. Clients retry after this refusal, because their next token may be
    /// valid.
    pub async fn lapsed(&self, pass: &AuthContext) -> Refusal {
        self.until_refused(|| self.still_admits(pass).map(|()| self.time_left(pass))).await
    }

    /// Repeats a check whenever grants may have changed, until it fails. The check may return a time after which it is due again.
    pub async fn until_refused(
        &self,
        check: impl Fn() -> Result<Option<Duration>, Refusal> + Send,
    ) -> Refusal {
        if self.mode() != BrokerAuthMode::On {
            return std::future::pending().await;
        }
        let mut changes = self.rights.clone();
        loop {
            changes.mark_unchanged();
            let due = match check() {
                Ok(left) => Instant::now() + left.unwrap_or(LOOK_EVERY).min(LOOK_EVERY),
                Err(refusal) => return Refusal { reason: Reason::AccessEnded, ..refusal },
            };
            sleep(LOOK_PAUSE).await;
            let _changed_or_due = timeout_at(due, changes.changed()).await;
        }
    }

    /// The audit entry for a request, if the request changes anything.
    pub fn change(
        &self,
        pass: &AuthContext,
        request: &dyn RequiresPermissions,
    ) -> AuditedChange<'_> {
        let need = (request.is_change() && self.audit.is_some())
            .then(|| request.needs().ok()?.pop())
            .flatten();
        let event = need.map(|(action, scope)| Event {
            kind: "change",
            verdict: "unknown",
            detail: format!("{request:?}"),
            ..event(pass, action, &scope)
        });
        AuditedChange { authorizer: self, event }
    }
}

fn event(pass: &AuthContext, action: Action, scope: &Scope) -> Event {
    Event {
        principal: pass.caller.principal.to_string(),
        address: Some(pass.address.ip()),
        action: action.as_str(),
        resource: scope.to_string(),
        ..Event::default()
    }
}

/// A change in progress. It is audited even if its caller disconnects, since it may have happened.
pub struct AuditedChange<'a> {
    authorizer: &'a Authorizer,
    event: Option<Event>,
}

impl AuditedChange<'_> {
    pub async fn ended<T>(mut self, result: Result<T, Refusal>) -> Result<T, Refusal> {
        if let (Some(event), Some(audit)) = (self.event.take(), &self.authorizer.audit) {
            let verdict =
                result.as_ref().map_or_else(|refusal| refusal.reason.as_str(), |_| "done");
            audit.change(&Event { verdict, ..event }).await;
        }
        result
    }
}

impl Drop for AuditedChange<'_> {
    fn drop(&mut self) {
        if let (Some(event), Some(audit)) = (&self.event, &self.authorizer.audit) {
            audit.write(event, 1);
        }
    }
}
