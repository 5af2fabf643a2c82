-- The record of one lease on one lock.

-- Parses a record. The record of another program has no ballot, and its lease is empty.
function state.parse(text)
  local ballot, attempt, lease, labels, lifetime, members = string.match(text, '^(%d+) (%S+) (%x+) ([^\t\n]*)([^\n]*)(.*)$')
  if not ballot or #ballot ~= 16 then return {text = text, lease = '', delay = 0} end
  local ends, min_hold_until, delay = string.match(lifetime, '(%d+) (%d+) (%d+)')
  return {
    text = text,
    ballot = ballot,
    attempt = attempt,
    lease = lease,
    labels = labels,
    lifetime = lifetime,
    ends = (ends or 0) + 0,
    min_hold_until = (min_hold_until or 0) + 0,
    delay = (delay or 0) + 0,
    members = members,
    slot = '0',
  }
end

-- Serializes a record for storage.
function state.write_record(record)
  return record.ballot .. ' ' .. record.attempt .. ' ' .. record.lease .. ' ' .. record.labels .. record.lifetime .. record.members
end

-- Returns the holder as it appears in the details of a reply.
function state.holder(held)
  return held.shared and {held.left, held.text, '1'} or {held.left, held.text}
end

-- Returns how long the record lasts after an extend by `ttl`. The caller keeps the current expiry
-- if that is later.
function state.extended(held, ttl)
  local left = math.min(ttl, math.max(MAX_TTL - held.delay, 0))
  if held.ends > 0 then left = math.min(left, math.max(held.ends - now_ms, 0)) end
  return left + held.delay
end

-- Returns whether the lease has ended, and its record only blocks the lock for the `lock_delay`.
function state.is_over(held)
  return held.delay > 0 and held.left <= held.delay
end

-- Returns the time until the lease ends.
function state.lease_left(held)
  return math.max(held.left - held.delay, 0)
end
