-- The holders of a shared lock or a semaphore.
--
-- The record of the lock is `shared LIMIT CLOSED_UNTIL SLOTS`. SLOTS has a digit for each slot,
-- which is 1 if the slot is taken. A hash maps each lease to its holder, as `EXPIRES SLOT RECORD`,
-- and a sorted set orders the leases by expiry. A command therefore costs about as much with
-- hundreds of holders as with one. Only an inspection and a forced release read all holders.

-- Parses the record of a shared lock, and removes the holders that have expired. `text` is nil for
-- a free lock. Returns nil if the string is not the record of a shared lock.
function state.parse_shared(lock, text)
  local limit, closed_until, slots = string.match(text or 'shared 0 0 ', '^shared (%d+) (%d+) ([01]*)$')
  if not limit then return end
  local name = string.sub(lock, LOCK_PREFIX_LENGTH + 1)
  local shared = {lock = lock, limit = limit, closed_until = closed_until + 0, slots = slots}
  shared.holders, shared.ends = HOLDERS_PREFIX .. name, ENDS_PREFIX .. name
  if not text then
    -- An expired record may have left its hash and sorted set behind.
    call('DEL', shared.holders, shared.ends)
    return shared
  end
  local expired = call('ZRANGE', shared.ends, '-inf', '(' .. now_ms, 'BYSCORE')
  for _, lease in ipairs(expired) do state.remove_holder(shared, state.holder_of(shared, lease)) end
  if expired[1] then call('SET', lock, state.first_line(shared), 'KEEPTTL') end
  return shared
end

function state.first_line(shared)
  return 'shared ' .. shared.limit .. ' ' .. shared.closed_until .. ' ' .. shared.slots
end

-- Returns the record of a lease, or nil if the lease is not among the holders.
function state.holder_of(shared, lease)
  local expires, slot, text = string.match(call('HGET', shared.holders, lease) or '', '^(%d+) (%d+) (.*)$')
  if not text then return end
  local held = state.parse(text)
  held.left, held.slot, held.shared = expires - now_ms, slot, shared
  return held
end

function state.count_holders(shared)
  return call('ZCARD', shared.ends)
end

-- Returns the holder whose record lasts longest.
function state.longest(shared)
  return state.holder_of(shared, call('ZRANGE', shared.ends, 0, 0, 'REV')[1])
end

-- Returns `slots` with the digit of `slot` replaced by `digit`.
function state.with_slot(slots, slot, digit)
  if slot == '0' then return slots end
  return string.sub(slots, 1, slot - 1) .. digit .. string.sub(slots, slot + 1)
end

function state.remove_holder(shared, held)
  call('HDEL', shared.holders, held.lease)
  call('ZREM', shared.ends, held.lease)
  shared.slots = state.with_slot(shared.slots, held.slot, '0')
end

-- Writes the record of a shared lock and, if `held` is given, that holder, replacing any previous
-- entry of the same lease. The record lasts as long as its last holder, and at least until
-- `closed_until`. If both have passed, the record is removed.
function state.set_shared(shared, held)
  local last = call('ZRANGE', shared.ends, 0, 0, 'REV', 'WITHSCORES')[2] or 0
  local left = math.max(last - now_ms, shared.closed_until - now_ms, held and held.left or 0)
  if left <= 0 then
    call('DEL', shared.lock, shared.holders, shared.ends)
    return
  end
  if held then shared.slots = state.with_slot(shared.slots, held.slot, '1') end
  call('SET', shared.lock, state.first_line(shared), 'PX', left)
  if held then
    local expires = now_ms + held.left
    call('HSET', shared.holders, held.lease, expires .. ' ' .. held.slot .. ' ' .. state.write_record(held))
    call('ZADD', shared.ends, expires, held.lease)
  end
  -- The three keys expire in order: the record, then the sorted set, then the hash of holders.
  call('PEXPIRE', shared.ends, left + 1000)
  call('PEXPIRE', shared.holders, left + 2000)
end

-- Serializes the record with all of its holders, in the format of shared.rs. Omits their metadata
-- if there are many holders.
function state.write_shared(shared)
  local lines = {'shared ' .. shared.limit .. ' ' .. shared.closed_until}
  local holders = call('HVALS', shared.holders)
  for _, line in ipairs(holders) do
    if #holders > SHOWN_METADATA then
      -- Of the metadata, only the stored TTL stays. In a caller's entries, these quotes are escaped.
      local record, metadata = string.match(line, '^([^\31]*)(.*)')
      local ttl = string.match(metadata, '[{,]("redlockd:ttl_ms":"%d+")')
      line = record .. (ttl and '\31{' .. ttl .. '}' or '')
    end
    lines[#lines + 1] = line
  end
  return table.concat(lines, '\n') .. '\n'
end
