-- The health of a RaftCluster or a RaftConsumer for Argo CD. docs/operating/gitops.md says how to install it.
local status = obj.status or {}
if status.observedGeneration ~= obj.metadata.generation then
  return {status = "Progressing", message = "the operator has not seen this spec yet"}
end

local conditions = {}
for _, condition in ipairs(status.conditions or {}) do
  conditions[condition.type] = condition
end

-- A pod that waits for a new host must not fail a sync, also if it is the last one to restart.
local is_waiting = (conditions.Degraded or {}).reason == "Unschedulable"

-- The outage of a consumer's endpoint must not fail a sync either. The message still tells of it.
local is_consumer = obj.kind == "RaftConsumer"

local function is_true(kind)
  return (conditions[kind] or {}).status == "True"
end

-- A sync waits for Healthy or Degraded, and Argo CD begins no other meanwhile. So a state that only the next commit ends is never
-- Suspended or Progressing.
local is_well = (is_true("Ready") or is_true("Hibernated")) and not is_true("Degraded")

-- The first true condition decides.
for _, rule in ipairs({
  {"Stalled", "Degraded"},
  {"ReconciliationPaused", is_well and "Healthy" or "Degraded"},
  {"Reconciling", "Progressing"},
  {"Degraded", is_consumer and "Healthy" or is_waiting and "Progressing" or "Degraded"},
  {"Hibernated", "Healthy"},
  {"Ready", "Healthy"},
}) do
  if is_true(rule[1]) then
    return {status = rule[2], message = conditions[rule[1]].message}
  end
end
return {status = "Progressing", message = (conditions.Ready or {}).message or "it is not ready"}
