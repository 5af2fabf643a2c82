-- Reads a page of the locks with their whole records, and writes nothing. `State::copies` in
-- protocol/node/maintenance.rs does the same in Rust.
--
-- ARGV  cursor, pattern, the length of the lock prefix, the prefix of the hashes of shared holders
-- Returns {next cursor, now (us), {name, time left (ms), record, ...}}. A shared record has the
-- format of shared.rs. The record of another program is cut short.
local call, sub = redis.call, string.sub
local time = call('TIME')
local page = call('SCAN', ARGV[1], 'MATCH', ARGV[2], 'COUNT', 1000, 'TYPE', 'string')
local locks = {}
for _, lock in ipairs(page[2]) do
  local name, text = sub(lock, ARGV[3] + 1), call('GET', lock)
  local first_line = text and string.match(text, '^(shared %d+ %d+) [01]*$')
  if first_line then
    text = first_line .. '\n' .. table.concat(call('HVALS', ARGV[4] .. name), '\n')
  elseif text and not string.find(text, '^%d+ ') then
    text = '?'
  end
  if text then
    local n = #locks
    locks[n + 1], locks[n + 2], locks[n + 3] = name, call('PTTL', lock), text
  end
end
return {page[1], time[1] * 1000000 + time[2], locks}
