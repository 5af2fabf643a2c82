-- Acquires one lock, or all locks of a set atomically.

-- Votes on an acquire. `over` is the highest ballot of another attempt of the lease whose record
-- may be replaced. If others share the lock, new shared holders are refused for `holds_back` ms.
-- `limit` is the number of slots, 0 for a shared lock, and empty for an exclusive one.
function state.acquire(lock, record, ttl, over, holds_back, slot, limit)
  local acquire = state.parse(record)
  acquire.lock, acquire.left, acquire.over, acquire.holds_back = lock, ttl + 0, over, holds_back + 0
  acquire.slot, acquire.limit = slot, limit
  if highest < acquire.ballot then
    return AHEAD
  elseif acquire.members == '' then
    return state.acquire_one(acquire)
  end
  return state.acquire_set(acquire)
end

function state.acquire_one(acquire)
  local lock = acquire.lock
  local found = state.look(lock, acquire)
  if found.refusal then
    state.hold_back_others(lock, acquire)
    return found.refusal, found.detail
  elseif found.is_repeated then
    return ACCEPTED
  elseif found.own then
    local own = found.own
    own.attempt = '-'
    state.update_holder(lock, own)
    return MINE, {own.ballot, state.lease_left(own), own.slot, own.labels}
  end
  local rival = not found.is_own and state.namesake(lock, acquire.limit)
  if rival then return NAMESAKE, rival end
  local floor = state.floor(lock, acquire.limit)
  if acquire.ballot <= floor then return STALE, floor end
  state.write(lock, acquire, found)
  return ACCEPTED
end

-- Acquires a set. Checks the set's record and all of its locks before it writes any of them.
function state.acquire_set(acquire)
  local locks, found = state.locks_of(acquire.lock, acquire.members), {}
  for i, lock in ipairs(locks) do found[i] = state.look(lock, acquire) end
  if found[1].is_repeated then return ACCEPTED end
  for i, each in ipairs(found) do
    if each.refusal == BUSY then
      state.hold_back_others(locks[i], acquire)
      -- The fourth detail is the 1-based index of the lock in the set. It is 0 if the lease holds a
      -- different set, because then no lock of this set caused the refusal.
      each.detail[3] = each.detail[3] or ''
      each.detail[4] = each.is_other_set and 0 or math.max(i - 1, 1)
      return BUSY, each.detail
    end
  end

  local own, newest, floor = {}, nil, nil
  for _, each in ipairs(found) do
    if each.own then
      own[#own + 1] = each.own
      if not newest or newest < each.own.ballot then newest = each.own.ballot end
    end
  end
  if newest then return state.confirm_set(locks, own, newest) end
  for i = 2, #locks do
    local is_new = not (found[i].refusal or found[i].is_repeated or found[i].is_own)
    local rival = is_new and state.namesake(locks[i], acquire.limit)
    if rival then return NAMESAKE, {rival[1], rival[2], '', i - 1} end
  end
  for i, each in ipairs(found) do
    local fence = state.floor(locks[i], '')
    if acquire.ballot <= fence and (not floor or floor < fence) then floor = fence end
    if each.refusal == STALE and (not floor or floor < each.detail) then floor = each.detail end
  end
  if floor then return STALE, floor end
  for i, lock in ipairs(locks) do state.write(lock, acquire, found[i]) end
  return ACCEPTED
end

-- Votes on a request whose lease already holds some or all locks of the set. `ballot` is the newest
-- of their ballots.
function state.confirm_set(locks, own, ballot)
  local is_whole, shortest = #own == #locks, nil
  for _, each in ipairs(own) do
    is_whole = is_whole and each.ballot == ballot
    shortest = math.min(shortest or state.lease_left(each), state.lease_left(each))
  end
  -- Part of a set is not a grant. Reporting no remaining time makes the next round request the
  -- whole set.
  if not is_whole then return MINE, {ballot, 0, '0', ''} end
  for i, each in ipairs(own) do
    each.attempt = '-'
    state.update_holder(locks[i], each)
  end
  return MINE, {ballot, shortest, '0', own[1].labels}
end

-- Checks a lock for an acquire. The result has a `refusal`, or `is_repeated` if this attempt has
-- already written the lock, or `own`, the record of an earlier attempt of the same lease. If it has
-- none of these, the lock can be written, unless the fence refuses the ballot.
function state.look(lock, acquire)
  local held = state.record(lock)
  if not held then return {} end
  if held.slots then return state.look_at_shared(held, acquire) end
  local is_own = held.lease == acquire.lease and not state.is_over(held)
  local is_other_set = lock == acquire.lock and held.members ~= acquire.members
  if not is_own or is_other_set or acquire.limit ~= '' then
    return {refusal = BUSY, detail = state.holder(held), is_other_set = is_other_set}
  end
  return state.look_at_own(held, acquire)
end

-- Returns a live slot of the semaphore with the name of an exclusive lock, or the reverse. One of
-- the two callers has probably forgotten the limit.
function state.namesake(lock, limit)
  local other
  if limit == '' then
    other = SEMAPHORES .. string.sub(lock, LOCK_PREFIX_LENGTH + 1)
  elseif limit ~= '0' and string.sub(lock, 1, #SEMAPHORES) == SEMAPHORES then
    other = string.sub(lock, 1, LOCK_PREFIX_LENGTH) .. string.sub(lock, #SEMAPHORES + 1)
  end
  -- Unlike GET, this takes a key of another type for a free lock.
  local held = other and state.read(other, call('MGET', other)[1])
  if not held or (limit == '') ~= (held.slots ~= nil) then return end
  for _, lease in ipairs(held.slots and call('ZRANGE', held.ends, 0, -1, 'REV') or {''}) do
    local each = held.slots and state.holder_of(held, lease) or held
    if not state.is_over(each) and each.lease ~= PLACEHOLDER then return {each.left, each.text} end
  end
end

-- Refuses new shared holders for a while, so that a waiting exclusive request gets the lock.
function state.hold_back_others(lock, acquire)
  if acquire.limit ~= '' or acquire.holds_back == 0 then return end
  local shared = state.record(lock)
  if shared.slots and state.count_holders(shared) > 0 then
    shared.closed_until = math.max(shared.closed_until, now_ms + acquire.holds_back)
    -- This write fails on a server that is out of memory, which is harmless.
    pcall(state.set_shared, shared)
  end
end

function state.write(lock, acquire, found)
  state.raise_fence_for(lock, acquire.limit, acquire.ballot)
  local record = setmetatable({}, {__index = acquire})
  -- Another attempt may have been granted the lock, so no cancel may remove the record.
  if found.is_firm then record.attempt = '-' end
  if lock ~= acquire.lock then record.members = '' end
  record.left = math.max(acquire.left, found.left or 0)
  state.put(lock, record, found.shared)
end

function state.look_at_shared(shared, acquire)
  local count = state.count_holders(shared)
  if acquire.limit == '' then
    return count > 0 and state.refused_by(shared, BUSY) or {}
  elseif count > 0 and shared.limit ~= acquire.limit then
    return state.refused_by(shared, OTHER_LIMIT, shared.limit)
  end
  local own, found = state.holder_of(shared, acquire.lease), {shared = shared}
  if own and state.is_over(own) then
    return {refusal = BUSY, detail = state.holder(own)}
  elseif own then
    found = state.look_at_own(own, acquire)
    shared.slots = state.with_slot(shared.slots, own.slot, '0')
  elseif now_ms <= shared.closed_until then
    return {refusal = HELD_BACK, detail = shared.closed_until - now_ms}
  elseif acquire.limit == '0' and count >= MAX_HOLDERS then
    return state.refused_by(shared, CROWDED)
  end
  local is_taken = acquire.slot ~= '0' and string.sub(shared.slots, acquire.slot, acquire.slot) == '1'
  if found.shared and is_taken then return state.refused_by(shared, TAKEN, shared.slots) end
  return found
end

-- Returns a refusal that names the holder whose record lasts longest.
function state.refused_by(shared, letter, reason)
  local detail = state.holder(state.longest(shared))
  detail[4], detail[5] = '', reason
  return {refusal = letter, detail = detail}
end

-- Compares an acquire with the existing record of the same lease.
function state.look_at_own(own, acquire)
  local is_same_attempt = own.attempt == acquire.attempt
  if is_same_attempt and acquire.ballot == own.ballot then return {is_repeated = true} end
  local may_raise = own.ballot <= acquire.over and own.slot == acquire.slot
  if not is_same_attempt and not may_raise then return {own = own} end
  -- A delayed command of an earlier round must change nothing, and a retry must not lower the
  -- fencing token. The fence does not prevent either for shared leases.
  if acquire.ballot < own.ballot then return {refusal = STALE, detail = own.ballot} end
  return {is_own = true, left = own.left, is_firm = not is_same_attempt, shared = own.shared}
end
