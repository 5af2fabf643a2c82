-- Replaces the records of locks on a node that does not vote. `State::overwrite` in
-- protocol/node/maintenance.rs contains the same rule in Rust. script.rs joins this file with the
-- others in place of batch.lua.
--
-- KEYS  the marker, the high-water mark, and the locks
-- ARGV  the expected marker, the end of its quarantine (ms), and whether it is a seal ('1' or '0').
--       Then, for each lock, the number of its leases, and four arguments for each as in `learn`.
-- Returns the number of locks that were skipped because another program wrote their keys, or -1 if
-- the node has another marker or may vote.
local call = redis.call
local time = call('TIME')
local node = call('MGET', KEYS[1], KEYS[2])
local state = new_state(call, ARGV, time[1] * 1000000 + time[2], (node[2] or 0) + 0, OTHER_EPOCH)
local abstains = ARGV[3] == '1' or state.is_in_quarantine(ARGV[2])
if node[1] ~= ARGV[1] or not abstains then return -1 end
local skipped, a = 0, 4
for i = 3, #KEYS do
  local last = a + 4 * ARGV[a]
  if not state.replace(KEYS[i], ARGV, a + 1, last) then skipped = skipped + 1 end
  a = last + 1
end
return skipped
