"""A replay of the requests of StreamNative's Terraform provider, as read from its source at commit f8319dc. Terraform does not run."""

from admin_api import Secured

N, T = "namespaces/terraform/shop", "persistent/terraform/shop/orders"


def test_a_refresh_reads_what_was_applied_and_all_can_be_destroyed(either: Secured) -> None:
    tenant = {"adminRoles": ["ops"], "allowedClusters": ["standalone"]}
    either.change("PUT", "tenants/terraform", tenant)
    either.change("PUT", N)
    either.change("PUT", f"{T}/partitions", 2)
    # It removes what its configuration leaves out, and sends the defaults of some other fields.
    removed = [f"{N}/{name}" for name in ("maxConsumersPerTopic", "maxConsumersPerSubscription", "subscriptionExpirationTime")]
    removed += [f"{T}/{name}" for name in ("maxProducers", "messageTTL", "maxUnackedMessagesOnSubscription", "publishRate")]
    applied: list[tuple[str, str, object]] = [
        ("POST", f"{N}/isAllowAutoUpdateSchema", True),
        ("POST", f"{N}/maxProducersPerTopic", 0),
        ("POST", f"{N}/messageTTL", 86400),
        ("POST", f"{N}/replication", ["standalone"]),
        ("POST", f"{N}/schemaValidationEnforced", False),
        ("POST", f"{N}/autoTopicCreation", {"allowAutoTopicCreation": False, "topicType": "non-partitioned"}),
        ("POST", f"{T}/retention?applied=true", {"retentionTimeInMinutes": 1600, "retentionSizeInMB": 20000}),
        ("POST", f"{T}/compactionThreshold?applied=true", 0),
        ("POST", f"{T}/maxConsumers", 0),
        ("POST", f"{T}/maxUnackedMessagesOnConsumer", 0),
        ("PUT", f"{T}/properties", {"team": "shop"}),
    ]
    for path in removed:
        either.change("DELETE", path)
    for method, path, value in applied:
        either.change(method, path.partition("?")[0], value)
        either.reads(path, value)
    either.change("POST", f"{N}/permissions/shop", ["produce", "functions"])
    either.change("POST", f"{T}/permissions/billing", ["consume"])

    assert either.get("tenants/terraform") == tenant
    assert either.get("persistent/terraform/shop/partitioned") == ["persistent://terraform/shop/orders"]
    assert either.get("non-persistent/terraform/shop/partitioned") == []
    assert [path for path in [*removed, f"{N}/antiAffinity", f"{T}/schemaCompatibilityStrategy"] if either.get(path) is not None] == []
    assert [path for _, path, value in applied if either.get(path) != value] == []
    assert either.get(f"{N}/offloadThreshold") == -1
    assert sorted(either.get(f"{N}/permissions")["shop"]) == ["functions", "produce"]
    listed = either.get(N)
    assert (listed["max_producers_per_topic"], listed["message_ttl_in_seconds"], listed.get("max_consumers_per_topic")) == (0, 86400, None)
    assert listed["auth_policies"]["destination_auth"]["persistent://terraform/shop/orders"] == {"billing": ["consume"]}

    # An update of a topic sends these two as the refresh has stored them.
    either.change("POST", f"{T}/delayedDelivery", either.get(f"{T}/delayedDelivery") or {"tickTime": 0, "active": False})
    either.change("POST", f"{T}/inactiveTopicPolicies", either.get(f"{T}/inactiveTopicPolicies?applied=true"))
    either.change("DELETE", f"{T}/properties?key=team")
    assert not either.get(f"{T}/properties")

    for path in (f"{T}/permissions/billing", f"{T}/partitions?force=true", f"{N}/permissions/shop", N, "tenants/terraform"):
        either.change("DELETE", path)
    assert either.request("GET", "tenants/terraform")[0] == 404
