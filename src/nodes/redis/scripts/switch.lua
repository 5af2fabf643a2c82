-- Replaces the marker, if it is the expected one. `State::switch` in protocol/node/maintenance.rs
-- contains the same rule in Rust.
--
-- KEYS  marker, the marker from before the seal, high-water mark, the marker under which the node
--       has every lease
-- ARGV  the expected marker, the new one, the one from before the seal. An empty string means none.
--       Then '1' if this is a commit.
-- Returns 1 if it has replaced the marker, and 0 if the marker is not the expected one.
local call = redis.call
if (call('GET', KEYS[1]) or '') ~= ARGV[1] then return 0 end
-- A server that is out of memory refuses only the first write of a script, so this deletes first.
call('DEL', KEYS[1], KEYS[2])
if ARGV[2] ~= '' then call('SET', KEYS[1], ARGV[2]) end
if ARGV[3] ~= '' then call('SET', KEYS[2], ARGV[3]) end
if ARGV[4] == '1' then call('SET', KEYS[4], ARGV[2]) end
-- If the clock is ahead now and is set back later, the next handshake notices that.
local time = call('TIME')
local now = time[1] * 1000000 + time[2]
if (call('GET', KEYS[3]) or 0) + 0 < now then call('SET', KEYS[3], string.format('%.0f', now)) end
return 1
