-- Applies a batch of commands to this node, as `State::apply` does in Rust.
--
-- KEYS  the marker, the high-water mark, and for each command its lock, or the marker if it has
--       none
-- ARGV  the epoch, and the end of its quarantine (ms). Then, for each run of commands with the same
--       name and number of arguments: the name, the number of commands, the number of arguments,
--       and the arguments of each command. No lock appears twice in a run of releases.
-- Returns {now (us), one letter per command, the details of the letters that have any}. codec.rs
-- decodes the reply.
--
-- script.rs concatenates this file with the others, and substitutes values for the names in
-- capitals. The other files define the functions of `state`. Each function and each file is named
-- after its Rust equivalent.
--
-- Costs on the server, in instructions: 10,000 for a write, 5,000 for any other redis.call, 1,000
-- to 2,000 for each argument, closure, table and string operation, and very little for the rest.
-- The most frequent commands therefore have a fast path in this file, and the other files are
-- loaded lazily, when one of their functions is first called. Ballots remain strings: with 16
-- digits they sort the same as numbers, and Lua would format such large numbers inexactly. TIME is
-- called only once, because Redis 7.0 does not freeze it during a script.
local call, try, sub, find = redis.call, redis.pcall, string.sub, string.find
local KEYS, ARGV = KEYS, ARGV
local time = call('TIME')
local now = time[1] * 1000000 + time[2]
local lowest_us, highest_us = now - WINDOW, now + WINDOW

-- Why this node does not vote in this batch, as in `State::refusal`.
local refusal, reason
-- The error of a server that is out of memory.
local no_memory
local node = call('MGET', KEYS[1], KEYS[2])
local high_water = (node[2] or 0) + 0
if node[1] ~= ARGV[1] then
  refusal = OTHER_EPOCH
elseif now + STEP_BACK < high_water then
  refusal = CLOCK_BACK
else
  local left = ARGV[2] * 1000 - now
  if left > 0 then refusal, reason = QUARANTINED, math.ceil(left / 1000) end
  if high_water + HIGH_WATER_LAG < now then
    local text = string.format('%.0f', now)
    local done = try('SET', KEYS[2], text)
    if done.err then
      -- A server that is out of memory refuses only the first write of a script, and deleting a
      -- nonexistent key counts as a write. Holders can therefore keep their leases, while
      -- `no_memory` refuses new locks.
      call('DEL', NO_KEY)
      call('SET', KEYS[2], text)
      no_memory = done.err
    end
  end
end

local state
-- Executes any command, as `State::answer` does. Returns the letter of its reply and its details,
-- if any.
local function execute(name, lock, ...)
  state = state or new_state(call, ARGV, now, high_water, refusal)
  if refusal and (state.is_voting(name) or refusal ~= QUARANTINED and state.is_of_rejoin(name)) then
    return refusal, reason
  end
  -- The lease may have been copied to nodes that this gateway does not know.
  if refusal == OTHER_EPOCH and name == 'release' and GENERATION < (string.match(node[1] or '', '^%d+') or 0) + 0 then
    return refusal
  end
  if no_memory and name == 'acquire' then return FAILED, no_memory end
  local is_done, letter, detail = pcall(state[name], lock, ...)
  if is_done then return letter, detail end
  local failure = type(letter) == 'table' and letter.err or letter
  if no_memory or name == 'acquire' or not find(failure, 'OOM', 1, true) then return FAILED, failure end
  -- Out of memory, and nothing was written yet. Retry after a dummy write, so that holders can
  -- still extend and release their leases.
  no_memory = failure
  call('DEL', NO_KEY)
  return execute(name, lock, ...)
end

-- Acquires a lock that is probably free (the fast path). Writes first and checks the old values
-- afterwards, so that two calls are enough. `semaphore` is the record of the one with its `name`.
local function acquire_free(lock, name, semaphore, record, ttl)
  if no_memory then return FAILED, no_memory end
  local ballot = sub(record, 1, 16)
  local number = ballot + 0
  if highest_us < number then return AHEAD end
  local done = not semaphore and try('SET', lock, record, 'PX', ttl, 'NX')
  if not done then return execute('acquire', lock, record, ttl, '', 0, '0', '') end
  if done.err then return FAILED, done.err end
  local fence = FENCE_PREFIX .. name
  local seen = try('SET', fence, ballot, 'PX', FENCE_KEEP, 'GET')
  if seen and seen.err then
    call('DEL', lock)
    return FAILED, seen.err
  elseif lowest_us < number and (not seen or seen < ballot) then
    return ACCEPTED
  end
  -- The ballot is stale. An equal ballot is refused too: that lease was granted, and may have been
  -- released since. Undo the write, and restore the fence with its full retention.
  call('DEL', lock)
  if seen then call('SET', fence, seen, 'PX', FENCE_KEEP) else call('DEL', fence) end
  return STALE, (execute('floor', lock, ''))
end

-- Returns whether a release can take the fast path: the record has the release's lease and ballot,
-- and no lifetime, such as a min_hold. Deleting the lock is then enough, because the fence was
-- raised when the lock was acquired.
local function is_simple(record, lease, up_to)
  if not record or sub(record, 1, 16) ~= up_to or find(record, '\t', 1, true) then return false end
  local from = sub(record, 18, 18) == '-' and 20 or 35
  return sub(record, from, from + 31) == lease
end

-- Extends an exclusive lease on one lock, without a lifetime (the fast path).
local function extend_simple(lock, lease, ttl)
  local text, ballot, attempt, holder, labels = try('GET', lock), nil, nil, nil, nil
  if text and not text.err then ballot, attempt, holder, labels = string.match(text, '^(%d+) (%S+) (%x+) ([^\t\n]*)$') end
  if holder ~= lease or #ballot ~= 16 or lease == PLACEHOLDER then return execute('extend', lock, lease, ttl) end
  local left = math.max(math.min(ttl, MAX_TTL), call('PTTL', lock))
  if attempt == '-' then
    call('PEXPIRE', lock, left)
  elseif try('SET', lock, ballot .. ' - ' .. lease .. ' ' .. labels, 'PX', left).err then
    return execute('extend', lock, lease, ttl)
  end
  return EXTENDED, {ballot, left}
end

local letters, reply, n, a = {}, {now, ''}, 0, 3
while ARGV[a] do
  local name, last, width = ARGV[a], n + ARGV[a + 1], ARGV[a + 2] + 0
  local is_frequent = not refusal and width == 2
  local held = is_frequent and name == 'release' and call('MGET', unpack(KEYS, n + 3, last + 2))
  local freed, names = {}, nil
  if is_frequent and name == 'acquire' then
    names, held = {}, {}
    for i = 1, last - n do
      names[i] = sub(KEYS[n + i + 2], LOCK_PREFIX_LENGTH + 1)
      held[i] = SEMAPHORES .. names[i]
    end
    held = call('MGET', unpack(held))
  end
  a = a + 3
  for i = n + 1, last do
    local lock, letter, detail = KEYS[i + 2], nil, nil
    if names then
      letter, detail = acquire_free(lock, names[i - n], held[i - n], ARGV[a], ARGV[a + 1])
    elseif is_frequent and name == 'extend' then
      letter, detail = extend_simple(lock, ARGV[a], ARGV[a + 1])
    elseif held and is_simple(held[i - n], ARGV[a], ARGV[a + 1]) then
      if lowest_us < ARGV[a + 1] + 0 then
        freed[#freed + 1] = lock
      else
        call('DEL', lock)
        letter, detail = execute('mark_released', lock, ARGV[a])
      end
      letter = letter or FREED
    elseif name == 'inspect' and not refusal then
      -- Only a shared record needs parsing. For a key of another type, `execute` reports the error.
      local text = try('GET', lock)
      if not text then
        letter = FREE
      elseif text.err or sub(text, 1, 7) == 'shared ' then
        letter, detail = execute(name, lock)
      else
        letter, detail = HELD, {call('PTTL', lock), text}
      end
    else
      letter, detail = execute(name, lock, unpack(ARGV, a, a + width - 1))
    end
    letters[i] = letter
    if detail then reply[#reply + 1] = detail end
    a = a + width
  end
  if freed[1] then call('DEL', unpack(freed)) end
  n = last
end
reply[2] = table.concat(letters)
return reply
