# Argo CD's health check for every kind of geminga.io. A stalled object is Degraded, and a paused one Suspended (docs/operate/kubernetes-applications.md):
#   kubectl --namespace argocd patch configmap argocd-cm --patch-file argocd-cm.yaml
data:
  resource.customizations.health.geminga.io_GemingaCluster: &health |
    local status = obj.status or {}
    local conditions = {}
    for _, condition in ipairs(status.conditions or {}) do
      conditions[condition.type] = condition
    end
    local function holds(name)
      return conditions[name] ~= nil and conditions[name].status == "True"
    end

    -- A stopped object has no Ready.
    local ready = conditions.Ready or conditions.Reconciling
    if ready == nil or status.observedGeneration ~= obj.metadata.generation then
      return {status = "Progressing", message = "waiting for the operator to read the spec"}
    end
    local health = "Progressing"
    if holds("Stalled") then
      health = "Degraded"
    elseif ready.reason == "Paused" or ready.reason == "DryRun" then
      health = "Suspended"
    elseif (holds("Ready") or ready.reason == "Stopped") and not holds("Reconciling") then
      health = "Healthy"
    end
    return {status = health, message = ready.reason .. ": " .. ready.message}
  resource.customizations.health.geminga.io_BookiePool: *health
  resource.customizations.health.geminga.io_GemingaConnection: *health
  resource.customizations.health.geminga.io_Tenant: *health
  resource.customizations.health.geminga.io_TopicNamespace: *health
  resource.customizations.health.geminga.io_Topic: *health
  resource.customizations.health.geminga.io_Subscription: *health
  resource.customizations.health.geminga.io_Schema: *health
  resource.customizations.health.geminga.io_Grant: *health
  resource.customizations.health.geminga.io_Principal: *health
  resource.customizations.health.geminga.io_GemingaAccess: *health
  resource.customizations.health.geminga.io_AmqpPolicy: *health
  resource.customizations.health.geminga.io_AmqpExchange: *health
  resource.customizations.health.geminga.io_AmqpQueue: *health
  resource.customizations.health.geminga.io_AmqpBinding: *health
  resource.customizations.health.geminga.io_Mirror: *health
