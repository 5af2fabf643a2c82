-- Extends a lease: one lock, or all locks of a set atomically.

-- Extends all records of the lease, or none: it checks them all before it writes any. If `metadata`
-- is given, it replaces the lease's metadata. It is either empty or encoded as in a record.
function state.extend(lock, lease, ttl, members, metadata)
  local own, refusal = state.extendable(lock, lease)
  if refusal then return refusal end
  if own.members ~= (members or '') then return GONE end
  local locks, records = state.locks_of(lock, own.members), {own}
  for i = 2, #locks do
    records[i], refusal = state.extendable(locks[i], lease, own.ballot)
    if refusal then return refusal end
  end

  local shortest
  for i, each in ipairs(records) do
    local left = math.max(state.extended(each, ttl), each.left)
    -- The record becomes firm, because the holder is told that the lease lasts: a late cancel must
    -- not remove it.
    each.attempt = '-'
    if metadata then each.labels = string.match(each.labels, '^[^\31]*') .. metadata end
    state.update_holder(locks[i], each, each.left < left and left or nil)
    local lasts = math.max(left - each.delay, 0)
    if not shortest or lasts < shortest then shortest = lasts end
  end
  return EXTENDED, {own.ballot, shortest}
end

-- Returns the record that an extension changes, or nil and the letter of the refusal. A lock of a
-- set must have the ballot of the set. Otherwise the set has lost that lock.
function state.extendable(lock, lease, ballot)
  local held = state.record(lock)
  if held and held.slots then held = state.holder_of(held, lease) end
  if not held or held.lease == PLACEHOLDER then
    return nil, GONE
  elseif held.lease ~= lease then
    return nil, HELD_BY_OTHER
  elseif state.is_over(held) or ballot and held.ballot ~= ballot then
    return nil, GONE
  end
  return held
end
