# The health check of a QuorateCluster for Argo CD: a merge patch for the ConfigMap argocd-cm (docs/kubernetes/gitops.md).
data:
  resource.customizations.health.quorate.dev_QuorateCluster: |
    if obj.metadata.deletionTimestamp ~= nil then
      return {status = "Progressing", message = "the cluster is being deleted"}
    end
    local status = obj.status or {}
    local conditions = {}
    for _, condition in ipairs(status.conditions or {}) do
      conditions[condition.type] = condition
    end
    local ready, stalled = conditions.Ready, conditions.Stalled
    if ready == nil or status.observedGeneration ~= obj.metadata.generation then
      return {status = "Progressing", message = "the operator has not processed this spec yet"}
    end

    local function health(name, condition)
      return {status = name, message = condition.reason .. ": " .. (condition.message or "")}
    end
    if stalled ~= nil and stalled.status == "True" then
      return health("Degraded", stalled)
    end
    -- Also if it is hibernated or paused: a sync wave would wait for a resource that is Suspended.
    if ready.status == "True" then
      return health("Healthy", ready)
    end
    -- The operator does not repair a paused cluster.
    if obj.spec.paused then
      return health("Degraded", conditions.Degraded or ready)
    end
    return health("Progressing", ready)
