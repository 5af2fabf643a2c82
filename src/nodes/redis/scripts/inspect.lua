-- Reads one lock, or the names of the held locks.

function state.inspect(lock)
  local held = state.record(lock)
  if not held then return FREE end
  return HELD, {held.left or call('PTTL', lock), held.text or state.write_shared(held)}
end

-- Reads several locks. Returns the time left of each, which is -2 if it is free, and the records.
function state.view(...)
  -- A key of another type has no text here, and a time left.
  local locks, texts, lefts, holders = {...}, call('MGET', ...), {}, 0
  local byte, s_of_shared = string.byte, string.byte('s')
  for i = 1, #locks do
    if holders >= SHOWN_HOLDERS then break end
    local text = texts[i]
    local shared = text and byte(text) == s_of_shared and state.parse_shared(locks[i], text)
    if shared then
      holders = holders + state.count_holders(shared)
      texts[i] = state.write_shared(shared)
    end
    lefts[i] = call('PTTL', locks[i])
  end
  return VIEWS, {lefts, texts}
end

-- Returns a letter for each of several locks, which says whether it has a record.
function state.has(...)
  local letters = call('MGET', ...)
  for i = 1, #letters do letters[i] = letters[i] and HELD or FREE end
  return VIEWS, table.concat(letters)
end

-- Lists the keys of locks that match a pattern. Some of them may have expired.
function state.scan(_, cursor, pattern, limit)
  return PAGE, call('SCAN', cursor, 'MATCH', pattern, 'COUNT', limit, 'TYPE', 'string')
end

-- The same, on a node in quarantine. It may have old data, or none.
function state.scan_old(...)
  return state.scan(...)
end
