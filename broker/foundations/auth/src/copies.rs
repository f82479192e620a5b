//! The users and grants that a mirror copies with its namespaces (SB11). Pure.

use std::collections::BTreeSet;

use geminga_metadata::{Key, Op, keys};
use geminga_proto::{
    access::{Grant, Principal, Role, Scope},
    internal::v1::catalog_page::Item,
    names::NamespaceName,
    storage::v1::{GrantValue, KafkaAclValue, PrincipalValue},
};
use prost::Message;

use crate::amqp_permissions::has_tenant_wide_tag;
use crate::{AccessRights, FORMAT, kafka_acl::KafkaEntry};

/// The item with the source's cluster id. The others have their keys in the store.
const CLUSTER_KEY: &str = "cluster";

const NAME_TAKEN: &str = "this cluster has another user of this name, so neither it nor its grants are copied: delete the user here";
const LOGIN_TAKEN: &str = "another user of this cluster has its login name or one of its tokens, so it is not copied: change that user";
const GRANTED_HERE: &str = "it has rights outside the mirror here, so it is not copied and cannot log in: remove those grants, or create the user here";
const LEFT_HERE: &str = "the other cluster has deleted it or its grants, but a wider grant here still admits it: remove that grant, or delete the user here";
const DELETED_HERE: &str =
    "it was deleted in this cluster, but not in the other one: delete it there too";
const CHANGED_THERE: &str = "it was changed in the other cluster, but has rights outside the mirror here: repeat the change in this cluster";

fn grant_value(is_of_kafka_acl: bool) -> Vec<u8> {
    GrantValue { format: FORMAT, is_of_kafka_acl }.encode_to_vec()
}

/// The grants that reach the namespaces, narrowed to them, with their principals. The same rights give the same order.
pub fn export(rights: &AccessRights, namespaces: &[NamespaceName], cluster_id: &str) -> Vec<Item> {
    let item = |key: Key, value: Vec<u8>| Item { key: key.0, value: value.into() };
    let mut items = vec![item(Key(CLUSTER_KEY.into()), cluster_id.into())];
    let mut names = BTreeSet::new();
    for whole in namespaces.iter().cloned().map(Scope::Namespace) {
        for grant in rights.grants.iter().filter(|grant| grant.role != Role::Mirror) {
            let scope = if grant.scope.contains(&whole) { &whole } else { &grant.scope };
            if whole.contains(scope) {
                let narrowed = Grant { scope: scope.clone(), ..grant.clone() };
                // A wider grant may be narrowed to the same key.
                let is_of_acl = rights.kafka.grants.contains(grant)
                    && !rights.grants_of(&grant.principal).any(|other| {
                        other.role == grant.role
                            && other.scope.namespace().is_none()
                            && other.scope.contains(&whole)
                    });
                items.push(item(keys::grant(&narrowed), grant_value(is_of_acl)));
                names.insert(&grant.principal);
            }
        }
    }
    for ((name, namespace), value) in &rights.amqp_permissions {
        if namespaces.contains(namespace) {
            items.push(item(keys::amqp_permissions(name, namespace), value.encode_to_vec()));
            names.insert(name);
        }
    }
    for (entry, value) in rights.kafka.entries() {
        if namespaces.contains(&entry.namespace) {
            items.push(item(entry.key(), value.encode_to_vec()));
            names.insert(&entry.principal);
        }
    }
    let denials = rights.kafka.denials().filter(|(it, _)| namespaces.contains(&it.namespace));
    items.extend(denials.map(|(entry, value)| item(entry.key(), value.encode_to_vec())));
    // A group's grant does not name its members, so their lockouts come too.
    let groups = names.iter().filter(|name| name.is_group());
    let issuers: BTreeSet<_> = groups.map(|name| name.issuer()).collect();
    for (name, value) in &rights.principals {
        if names.contains(name) || issuers.contains(&name.issuer()) {
            items.push(item(keys::principal(name), value.encode_to_vec()));
        }
    }
    items
}

/// A source's export, as this cluster takes it.
pub struct AccessImport<'a> {
    pub source: AccessRights,
    source_id: String,
    own_id: &'a str,
    admins: &'a [Principal],
    pub namespaces: &'a [NamespaceName],
}

#[derive(Debug, Default)]
pub struct AccessImportPlan {
    pub changes: Vec<Op>,
    /// Each is a principal and a message.
    pub problems: Vec<(String, String)>,
}

impl AccessImportPlan {
    fn report(&mut self, name: &Principal, why: &str) {
        self.problems.push((name.to_string(), why.to_owned()));
    }
}

/// The fate of a principal's grants within the namespaces.
#[derive(PartialEq, Eq)]
enum Grants {
    Copied,
    Removed,
    /// They are those of another user with the same name.
    Kept,
}

impl<'a> AccessImport<'a> {
    /// None if the items are not an export.
    pub fn new(
        items: &[Item],
        namespaces: &'a [NamespaceName],
        own_id: &'a str,
        admins: &'a [Principal],
    ) -> Option<Self> {
        let named = items.iter().find(|item| item.key == CLUSTER_KEY && !item.value.is_empty())?;
        let source_id = String::from_utf8(named.value.to_vec()).ok()?;
        let mut source = AccessRights::empty();
        for item in items {
            source.set(&Key(item.key.clone()), Some(&item.value[..]));
        }
        Some(Self { source, source_id, own_id, admins, namespaces })
    }

    /// The writes that are still missing. They give no right outside the namespaces, whatever the source has sent. They may take
    /// several commits, so a DENY entry comes before the rights that it limits, and goes after them.
    pub fn plan(&self, local: &AccessRights) -> AccessImportPlan {
        let (mut plan, exported) = (AccessImportPlan::default(), self.holders(&self.source));
        let added = self.denials_beyond(&self.source, local);
        plan.changes
            .extend(added.map(|(entry, value)| Op::put(entry.key(), value.encode_to_vec())));
        let mut names = self.holders(local);
        names.extend(exported.iter().copied().chain(self.source.principals.keys()));
        let copies =
            local.principals.iter().filter(|(_, it)| it.origin_cluster_id == self.source_id);
        for (name, _) in copies.filter(|(name, _)| name.is_user() && !exported.contains(name)) {
            if local.grants_of(name).any(|grant| self.is_wider(grant)) {
                plan.report(name, LEFT_HERE);
            }
        }
        for name in names {
            let fate = self.plan_record(local, name, exported.contains(name), &mut plan);
            // A narrowed copy of a grant must not outlive its original.
            let wider: Vec<_> = local.grants_of(name).filter(|own| self.is_wider(own)).collect();
            let is_of_acl = |grant: &Grant| self.source.kafka.grants.contains(grant);
            let is_new = |grant: &Grant| {
                (!local.grants.contains(grant)
                    || local.kafka.grants.contains(grant) != is_of_acl(grant))
                    && !wider
                        .iter()
                        .any(|own| own.role == grant.role && own.scope.contains(&grant.scope))
            };
            let mut added =
                self.source.grants_of(name).filter(|grant| self.covers(grant) && is_new(grant));
            if fate == Grants::Kept {
                if !local.principals.contains_key(name) && !self.admins.contains(name) {
                    plan.report(name, GRANTED_HERE);
                } else if added.next().is_some() {
                    plan.report(name, NAME_TAKEN);
                }
                continue;
            }
            let is_copied = fate == Grants::Copied;
            let stays = |grant: &Grant| is_copied && self.source.grants.contains(grant);
            let removed = local.grants_of(name).filter(|grant| self.covers(grant) && !stays(grant));
            plan.changes.extend(removed.map(keys::grant).map(Op::Delete));
            if is_copied {
                let put =
                    |grant: &Grant| Op::put(keys::grant(grant), grant_value(is_of_acl(grant)));
                plan.changes.extend(added.map(put));
            }
            self.plan_kafka_entries(local, name, is_copied, &mut plan);
            for namespace in self.namespaces {
                let of = (name.clone(), namespace.clone());
                let wanted = self.source.amqp_permissions.get(&of).filter(|_| is_copied);
                if wanted != local.amqp_permissions.get(&of) {
                    let key = keys::amqp_permissions(name, namespace);
                    plan.changes.push(match wanted {
                        Some(value) => Op::put(key, value.encode_to_vec()),
                        None => Op::Delete(key),
                    });
                }
            }
        }
        let removed = self.denials_beyond(local, &self.source);
        plan.changes.extend(removed.map(|(entry, _)| Op::Delete(entry.key())));
        plan
    }

    /// The DENY entries within the namespaces that `other` lacks.
    fn denials_beyond<'r>(
        &'r self,
        rights: &'r AccessRights,
        other: &'r AccessRights,
    ) -> impl Iterator<Item = (&'r KafkaEntry, &'r KafkaAclValue)> {
        rights.kafka.denials().filter(move |(entry, _)| {
            self.namespaces.contains(&entry.namespace) && other.kafka.get(entry).is_none()
        })
    }

    fn plan_kafka_entries(
        &self,
        local: &AccessRights,
        name: &Principal,
        is_copied: bool,
        plan: &mut AccessImportPlan,
    ) {
        let both = local.kafka.entries_of(name).chain(self.source.kafka.entries_of(name));
        let entries: BTreeSet<_> =
            both.filter(|it| self.namespaces.contains(&it.namespace)).collect();
        for entry in entries {
            let wanted = self.source.kafka.get(entry).filter(|_| is_copied);
            if wanted != local.kafka.get(entry) {
                plan.changes.push(match wanted {
                    Some(value) => Op::put(entry.key(), value.encode_to_vec()),
                    None => Op::Delete(entry.key()),
                });
            }
        }
    }

    fn covers(&self, grant: &Grant) -> bool {
        grant.role != Role::Mirror
            && grant.scope.namespace().is_some_and(|of| self.namespaces.contains(of))
    }

    /// Whether the grant is on the cluster, or on the tenant of one of the namespaces.
    fn is_wider(&self, grant: &Grant) -> bool {
        let mut wholes = self.namespaces.iter().cloned().map(Scope::Namespace);
        grant.scope.namespace().is_none() && wholes.any(|whole| grant.scope.contains(&whole))
    }

    /// The principals with rights within the namespaces.
    fn holders<'r>(&self, rights: &'r AccessRights) -> BTreeSet<&'r Principal> {
        let granted = rights.grants.iter().filter(|grant| self.covers(grant));
        let permitted =
            rights.amqp_permissions.keys().filter(|(_, of)| self.namespaces.contains(of));
        let entries =
            rights.kafka.entries().filter(|(it, _)| self.namespaces.contains(&it.namespace));
        let names = granted.map(|grant| &grant.principal).chain(permitted.map(|(name, _)| name));
        names.chain(entries.map(|(entry, _)| &entry.principal)).collect()
    }

    /// The source's record, as it would be stored here.
    fn record(&self, name: &Principal) -> Option<PrincipalValue> {
        let mut record =
            PrincipalValue { format: FORMAT, ..self.source.principals.get(name)?.clone() };
        if record.origin_cluster_id.is_empty() {
            record.origin_cluster_id.clone_from(&self.source_id);
        } else if record.origin_cluster_id == self.own_id {
            record.origin_cluster_id.clear();
        }
        // Such a tag would reach beyond the mirrored namespaces.
        if has_tenant_wide_tag(&record) {
            record.rabbitmq_tenant.clear();
        }
        if !name.is_user() {
            record.tokens.clear();
            record.credentials.clear();
            record.login_name.clear();
        }
        Some(record)
    }

    fn plan_record(
        &self,
        local: &AccessRights,
        name: &Principal,
        is_exported: bool,
        plan: &mut AccessImportPlan,
    ) -> Grants {
        let (own, is_user) = (local.principals.get(name), name.is_user());
        let is_admin = self.admins.contains(name);
        let is_confined = !is_admin
            && local.grants_of(name).all(|grant| self.covers(grant))
            && local.kafka.entries_of(name).all(|it| self.namespaces.contains(&it.namespace));
        let is_confined = is_confined && !own.is_some_and(has_tenant_wide_tag);
        let is_copy = own.is_some_and(|own| own.origin_cluster_id == self.source_id);
        let delete = || Op::Delete(keys::principal(name));
        let Some(theirs) = self.record(name) else {
            if is_copy && (is_exported || (is_user && is_confined)) {
                plan.changes.push(delete());
            }
            let is_other = is_exported && is_user && own.is_some() && !is_copy;
            return if is_other { Grants::Kept } else { Grants::Copied };
        };
        let wanted = match own {
            // Nothing locks out an admin of the settings.
            _ if is_admin && !is_user => return Grants::Copied,
            None if is_user && theirs.origin_cluster_id.is_empty() => {
                plan.report(name, DELETED_HERE);
                return Grants::Removed;
            }
            None if is_user && !is_confined => return Grants::Kept,
            None => theirs,
            Some(own) if own.origin_cluster_id != theirs.origin_cluster_id => {
                if is_user {
                    return Grants::Kept;
                }
                // An issuer or a CA vouches for the same caller in both clusters, so both lockouts hold.
                PrincipalValue {
                    disabled: own.disabled || theirs.disabled,
                    tokens_after_ms: own.tokens_after_ms.max(theirs.tokens_after_ms),
                    ..own.clone()
                }
            }
            Some(_) if is_copy => theirs,
            Some(own) if theirs.changed_at_ms <= own.changed_at_ms => return Grants::Copied,
            Some(_) if is_confined => theirs,
            Some(_) => {
                plan.report(name, CHANGED_THERE);
                return Grants::Copied;
            }
        };
        if own == Some(&wanted) {
            return Grants::Copied;
        }
        if local.shares_credential(name, &wanted)
            || local.login_rival(name, &wanted.login_name).is_some()
        {
            plan.report(name, LOGIN_TAKEN);
            plan.changes.extend(is_copy.then(delete));
            return Grants::Removed;
        }
        plan.changes.push(Op::put(keys::principal(name), wanted.encode_to_vec()));
        Grants::Copied
    }
}

#[cfg(test)]
mod tests {
    use geminga_proto::storage::v1::principal_value::Token;

    use super::*;

    struct Side(&'static str, AccessRights);

    fn principal(name: &str) -> Principal {
        Principal::parse(name).unwrap()
    }

    impl Side {
        fn new(id: &'static str, grants: &[&str]) -> Self {
            let mut rights = AccessRights::empty();
            for grant in grants {
                rights.set(
                    &keys::grant(&Grant::of_text(grant).unwrap()),
                    Some(&grant_value(false)[..]),
                );
            }
            Self(id, rights)
        }

        fn edit(&mut self, name: &str, edit: impl Fn(&mut PrincipalValue)) {
            let mut value = self.1.principals.get(&principal(name)).cloned().unwrap_or_default();
            (value.format, value.changed_at_ms) = (FORMAT, value.changed_at_ms + 1);
            edit(&mut value);
            self.1.set(&keys::principal(&principal(name)), Some(&value.encode_to_vec()[..]));
        }

        fn set_token(&mut self, name: &str, hash: &str) {
            self.edit(name, |user| {
                user.tokens = vec![Token { hash: hash.into(), ..Token::default() }]
            });
        }

        fn take(&mut self, items: &[Item]) -> Vec<String> {
            let namespaces = [NamespaceName::parse("a/b").unwrap()];
            let import = AccessImport::new(items, &namespaces, self.0, &[][..]).unwrap();
            for change in import.plan(&self.1).changes {
                match change {
                    Op::Put { key, value, .. } => self.1.set(&key, Some(&value[..])),
                    other => self.1.set(other.key(), None),
                }
            }
            let again = import.plan(&self.1);
            assert!(again.changes.is_empty(), "{again:?}");
            again.problems.into_iter().map(|(_, why)| why).collect()
        }

        fn follow(&mut self, source: &Self) -> Vec<String> {
            self.take(&export(&source.1, &[NamespaceName::parse("a/b").unwrap()], source.0))
        }

        fn grants(&self) -> Vec<String> {
            self.1.grants.iter().map(ToString::to_string).collect()
        }

        fn tokens(&self) -> Vec<String> {
            self.1.users.keys().cloned().collect()
        }
    }

    #[test]
    fn grants_are_narrowed_do_not_come_back_and_end_with_their_originals() {
        let grants =
            ["user:m mirror a/b", "user:x admin /", "user:y view a/c", "user:z publish a/b/t"];
        let (mut east, mut west) =
            (Side::new("e", &grants), Side::new("w", &["user:n mirror a/b"]));
        for name in ["m", "x", "y", "z"] {
            east.set_token(&format!("user:{name}"), name);
        }
        assert!(west.follow(&east).is_empty());
        assert_eq!(
            west.grants(),
            ["user:n mirror a/b", "user:x admin a/b", "user:z publish a/b/t"]
        );
        assert_eq!(west.tokens(), ["x", "z"]);
        assert!(east.follow(&west).is_empty());
        assert_eq!(east.grants(), grants);
        west.follow(&Side::new("e", &[]));
        assert_eq!(west.grants(), ["user:n mirror a/b"]);
        assert!(west.1.principals.is_empty());
    }

    #[test]
    fn a_copy_takes_no_name_token_or_right_of_a_local_user() {
        let mut east = Side::new("e", &["user:x view a/b", "user:y view a/b", "user:z view a/b"]);
        let mut west = Side::new("w", &["user:y admin /"]);
        for name in ["x", "y", "z"] {
            east.set_token(&format!("user:{name}"), name);
        }
        west.set_token("user:x", "z");
        assert_eq!(west.follow(&east), [NAME_TAKEN, GRANTED_HERE, LOGIN_TAKEN]);
        assert_eq!(west.tokens(), ["z"]);

        let mut items = export(&AccessRights::empty(), &[], "e");
        for grant in ["user:v admin /", "user:v admin a/c", "user:v mirror a/b"] {
            let key = keys::grant(&Grant::of_text(grant).unwrap()).0;
            items.push(Item { key, value: grant_value(false).into() });
        }
        west.take(&items);
        assert_eq!(west.grants(), ["user:y admin /"]);
    }

    #[test]
    fn a_change_comes_home_only_if_it_is_newer_and_reaches_nothing_outside_the_mirror() {
        let grants = ["user:v view a/b", "user:x view a/b", "user:y view a", "user:z view a/b"];
        let (mut east, mut west) = (Side::new("e", &grants), Side::new("w", &[]));
        for name in ["v", "x", "y", "z"] {
            east.set_token(&format!("user:{name}"), name);
        }
        west.follow(&east);
        east.1.set(&keys::principal(&principal("user:v")), None);
        west.set_token("user:x", "x2");
        west.set_token("user:y", "y2");
        east.set_token("user:z", "z2");
        assert_eq!(east.follow(&west), [DELETED_HERE, CHANGED_THERE]);
        assert_eq!(east.tokens(), ["x2", "y", "z2"]);
    }

    #[test]
    fn a_wider_grant_here_hides_neither_a_missing_user_nor_a_deleted_one() {
        let wide = "user:x publish a";
        let (mut east, mut west) = (Side::new("e", &[wide]), Side::new("w", &[]));
        east.set_token("user:x", "x");
        assert_eq!(Side::new("w", &[wide]).follow(&east), [GRANTED_HERE]);

        west.follow(&east);
        west.1.set(&keys::grant(&Grant::of_text(wide).unwrap()), Some(&grant_value(false)[..]));
        assert!(west.follow(&east).is_empty());
        assert_eq!(west.follow(&Side::new("e", &[])), [LEFT_HERE]);
    }

    #[test]
    fn kafkas_entries_keep_their_meaning_and_end_with_their_originals() {
        let (mut east, mut west) = (Side::new("e", &[]), Side::new("w", &[]));
        let grant = Grant::of_text("user:x consume a/b/t").unwrap();
        let entry = Key("access/kafka/user%3ay/a%2fb/3.3.6.g".into());
        east.1.set(&entry, Some(&[0x08, 1]));
        east.set_token("user:y", "y");
        for is_of_acl in [true, false] {
            east.1.set(&keys::grant(&grant), Some(&grant_value(is_of_acl)[..]));
            west.follow(&east);
            assert_eq!(west.1.kafka.grants.contains(&grant), is_of_acl);
        }
        assert_eq!((west.1.kafka.entries().count(), west.tokens().len()), (1, 1));
        east.1.set(&entry, None);
        west.follow(&east);
        assert_eq!((west.1.kafka.entries().count(), west.tokens().len()), (0, 0));
    }

    #[test]
    fn a_denial_comes_before_the_grants_that_it_limits_and_goes_after_them() {
        let (mut east, mut west) = (Side::new("e", &["user:a view a/b"]), Side::new("w", &[]));
        let denial = Key("access/kafka/user%3az/a%2fb/deny.2.3.3.t".into());
        east.1.set(&denial, Some(&[0x08, 1]));
        let planned = |from: &Side, to: &Side| -> Vec<bool> {
            let namespaces = [NamespaceName::parse("a/b").unwrap()];
            let items = export(&from.1, &namespaces, from.0);
            let plan = AccessImport::new(&items, &namespaces, to.0, &[][..]).unwrap().plan(&to.1);
            plan.changes.iter().map(|change| *change.key() == denial).collect()
        };
        assert_eq!(planned(&east, &west), [true, false]);
        west.follow(&east);
        assert_eq!(planned(&Side::new("e", &[]), &west), [false, true]);
    }

    #[test]
    fn the_lockout_of_a_groups_member_is_copied() {
        let (mut east, mut west) = (Side::new("e", &["group:corp:g view a"]), Side::new("w", &[]));
        for is_disabled in [true, false] {
            east.edit("oidc:corp:ann", |ann| ann.disabled = is_disabled);
            west.follow(&east);
            assert_eq!(west.1.is_disabled(&principal("oidc:corp:ann")), is_disabled);
        }
    }
}
