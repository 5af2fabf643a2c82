-- Shows a lease to a gateway that repairs it, and stores it again on a node that lost it.

-- Promises to refuse ballots up to this one, and shows the lease.
function state.prepare(lock, lease, ballot)
  if ballot <= lowest or highest < ballot then return NOT_SHOWN end
  local held, limit = state.record(lock), '0'
  local own = held
  if held and held.slots then
    own = state.holder_of(held, lease)
    if state.count_holders(held) > 0 then limit = held.limit end
  elseif held then
    limit = ''
  end
  -- While a lock is free or shared, this refuses no new shared holders.
  state.raise_fence_for(lock, limit, ballot)
  if not own or own.lease ~= lease or state.is_over(own) then
    return NOT_HELD
  elseif now < own.ballot + 5 * WINDOW then
    return NOT_SHOWN
  end
  return HELD, {own.left, own.text, own.slot, limit}
end

-- Stores a lease under its old ballot. The nodes have promised `ballot` for this.
function state.restore(lock, ballot, record, left, slot, limit)
  local copy = state.parse(record)
  copy.left, copy.slot, copy.limit = left + 0, slot, limit
  local is_late = ballot <= lowest or highest < ballot or ballot < copy.ballot
  if is_late or ballot < state.below(lock, limit) or copy.left == 0 then return REFUSED end
  if state.was_released(lock, copy.lease) then return REFUSED end
  local held = state.record(lock)
  local own = held
  if held and held.slots then
    own = state.holder_of(held, copy.lease)
    if state.count_holders(held) > 0 then
      if held.limit ~= limit or own and own.slot ~= slot then return REFUSED end
      if not own and slot ~= '0' and string.sub(held.slots, slot, slot) == '1' then return REFUSED end
      -- The promise refuses no readers, so this one may have been granted again since.
      if own and copy.ballot < own.ballot and now < own.ballot + 5 * WINDOW then return REFUSED end
    end
  elseif held and (limit ~= '' or held.lease ~= copy.lease or held.members ~= '') then
    return REFUSED
  end
  state.raise_fence_for(lock, limit, ballot)
  -- A holder may rely on the record that is replaced.
  if own and own.attempt ~= copy.attempt then copy.attempt = '-' end
  -- A copy that the node has learned lasts longer than the lease.
  local is_live = own and not state.is_over(own)
  copy.left = math.min(math.max(copy.left, is_live and own.left or 0), MAX_TTL)
  if own and own.shared then call('ZREM', held.ends, copy.lease) end -- the record must not outlast the new expiry
  state.put(lock, copy, held and held.slots and held)
  return RESTORED
end
