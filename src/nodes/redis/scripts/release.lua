-- Releases a lease, or cancels an attempt.

-- Releases the records of a lease up to a ballot, or those of any lease if `lease` is empty.
function state.release(lock, lease, up_to, members)
  members = members or ''
  local letter, detail, was_young = NOT_HELD, nil, false
  -- MGET, because GET fails if the key has another type.
  local held = state.read(lock, call('MGET', lock)[1])
  if held and held.slots then
    letter, detail = state.release_shared(held, lease, up_to)
  elseif held and (not held.ballot or lease ~= '' and held.lease ~= lease) then
    if held.lease ~= PLACEHOLDER then letter = HELD_BY_OTHER end
  elseif held and held.members ~= '' and held.members ~= members then
    -- The record is that of a different set, so it stays. A learned copy does not list the locks of
    -- its set.
  elseif held and up_to < held.ballot then
    letter, detail = NEWER, held.ballot
  elseif held then
    -- `min_hold` applies neither to sets nor to a forced release.
    local may_keep = lease ~= '' and members == ''
    if not may_keep or not state.keep_for_min_hold(lock, held) then
      state.remove(lock, members, function(member) return member.lease == held.lease and member.ballot == held.ballot end)
    end
    -- A lease that is younger than the window needs no release mark: it cannot be repaired before
    -- its release is over.
    letter, was_young = FREED, lowest < held.ballot
  end
  if not was_young then
    for _, each in ipairs(state.locks_of(lock, members)) do state.mark_released(each, lease) end
  end
  state.raise_fence(lock, up_to)
  return letter, detail
end

function state.release_shared(shared, lease, up_to)
  local leases = lease == '' and call('ZRANGE', shared.ends, 0, -1) or {lease}
  local is_freed, newest = false, nil
  for _, each in ipairs(leases) do
    local held = state.holder_of(shared, each)
    if held and held.ballot <= up_to then
      state.remove_holder(shared, held)
      is_freed = true
    elseif held and (not newest or newest < held.ballot) then
      newest = held.ballot
    end
  end
  if is_freed then
    state.set_shared(shared)
    return FREED
  end
  return newest and NEWER or NOT_HELD, newest
end

-- Removes the records of an attempt, unless they became firm, and raises the fence.
function state.cancel(lock, lease, attempt, up_to)
  local function is_of_attempt(record) return record.lease == lease and record.attempt == attempt end
  local letter = NOT_HELD
  local held = state.read(lock, call('MGET', lock)[1])
  local own = held and held.slots and state.holder_of(held, lease) or held
  if own and is_of_attempt(own) then
    if own.shared then
      state.remove_holder(held, own)
      state.set_shared(held)
    else
      state.remove(lock, own.members, is_of_attempt)
    end
    letter = FREED
  end
  state.raise_fence(lock, up_to)
  return letter
end

-- Keeps a released lock until its `min_hold` has passed. Returns false if it may be free now.
function state.keep_for_min_hold(lock, released)
  local left = math.min(released.min_hold_until - now_ms, released.left)
  if left <= 0 then return false end
  released.attempt, released.lease, released.lifetime = '-', PLACEHOLDER, ''
  call('SET', lock, state.write_record(released), 'PX', left)
  return true
end

-- Removes a lock. For the record of a set, also removes those `members` that the set still holds.
-- The members' fences are not changed. The fence of the set refuses a delayed request that would
-- write them again.
function state.remove(lock, members, is_removed)
  local locks = state.locks_of(lock, members)
  local removed = {lock}
  for i = 2, #locks do
    local text = call('MGET', locks[i])[1]
    if text and is_removed(state.parse(text)) then removed[#removed + 1] = locks[i] end
  end
  call('DEL', unpack(removed))
end
