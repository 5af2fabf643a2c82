-- Lets a node in quarantine learn the locks that are held, and vote again early.

-- Replaces the node's record of a lock, during the quarantine that would last until `ready_at`.
-- Four arguments follow for each lease: its record, its remaining time, its slot and its limit.
function state.learn(lock, ready_at, ...)
  if not state.is_in_quarantine(ready_at) then return REFUSED end
  local copies = {...}
  return state.replace(lock, copies, 1, #copies) and DONE or REFUSED
end

-- Replaces the node's record of a lock with the leases in `copies`, from index `first` to `last`.
-- Returns false and changes nothing if another program wrote the key.
function state.replace(lock, copies, first, last)
  local is_readable, held = pcall(state.record, lock)
  if not is_readable or held and not held.slots and not held.ballot then return false end
  call('DEL', lock)
  local shared = state.parse_shared(lock)
  for i = first, last, 4 do
    local copy = state.parse(copies[i])
    copy.left, copy.slot, copy.limit = copies[i + 1] + 0, copies[i + 2], copies[i + 3]
    state.put(lock, copy, shared)
    -- As after an acquire, a delayed request must not bring back a released lease.
    state.raise_fence_for(lock, copy.limit, copy.ballot)
  end
  return true
end

-- Ends the quarantine that would last until `ready_at`, after the node has learned its locks.
function state.rejoin(marker, ready_at)
  local is_early = now_ms + SAVED_BY_REJOIN < ready_at + 0
  if is_early or not state.is_in_quarantine(ready_at) then return REFUSED end
  call('SET', marker, (string.gsub(ARGV[1], '^(%d+|[^|]*|[^|]*|)%d+', '%1' .. now_ms)))
  return DONE
end

-- Returns whether the node is in the quarantine that would last until `ready_at`. Just after a
-- quarantine, the clock may step back into it unnoticed. The node must not learn anything then.
function state.is_in_quarantine(ready_at)
  local unnoticed = (STEP_BACK + HIGH_WATER_LAG) / 1000
  return now_ms + unnoticed < ready_at + 0 and ready_at == ARGV[2] and call('GET', MARKER) == ARGV[1]
end
