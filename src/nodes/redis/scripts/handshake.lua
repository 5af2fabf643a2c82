-- The handshake, which runs on every new connection and then every 500 ms.
-- protocol/node/handshake.rs contains the same rules in Rust.
--
-- KEYS  marker, high-water mark, the marker at the time when every lease was copied to the node,
--       the takeover (protocol/node/takeover.rs), the loaded mark (protocol/node/disk)
-- ARGV  generation, node, max_ttl (ms), W (ms), B (ms), quarantine P (ms) for these settings, the
--       time that most nodes show (us), durable ('1', '0', '?' if unknown, or 'R' if unknown only
--       because of a rewrite), fresh ('1' or '0'), the cluster hash, the minimum quarantine (ms),
--       reclaims ('1' or '0'), the run id and the time (us) of the confirmed mark ('' and 0 if none)
-- Returns {verdict, marker, now (us), rollback of the disk (us)}. The verdict is COMPLETE if the
-- third key contains the marker, OK if it does not, or a refusal: CLOCK_OFF, NEWER_GENERATION,
-- OTHER_NODE, OTHER_SETTINGS, CORRUPT.
local call, format, ceil, floor, max = redis.call, string.format, math.ceil, math.floor, math.max
-- Sets a key even if the server is out of memory. Such a server refuses only the first write of a
-- script, and deleting a nonexistent key counts as a write.
local function set(key, value)
  call('DEL', 'redlockd:none')
  call('SET', key, value)
end
-- The run id combines the start of this process, its evictions and its promotion from replica to
-- master, each of which may have lost data. After a promotion, the server has the data of its
-- former master.
local process = string.match(call('INFO', 'server'), 'run_id:(%x+)')
local run = process
local evicted = string.match(call('INFO', 'stats'), 'evicted_keys:(%d+)') or '0'
if evicted ~= '0' then run = run .. '+' .. evicted end
local before = string.match(call('INFO', 'replication'), 'master_replid2:(%x+)') or '0'
if string.match(before, '[^0]') then run = run .. '-' .. string.sub(before, 1, 16) end
local time = call('TIME')
local now = time[1] * 1000000 + time[2]
local now_ms = floor(now / 1000)
local generation, W, B, P = tonumber(ARGV[1]), tonumber(ARGV[4]), tonumber(ARGV[5]), tonumber(ARGV[6])
local marker = call('GET', KEYS[1])
local high_water = tonumber(call('GET', KEYS[2]) or '0')
local is_restarted = marker and string.match(marker, '^%d+|[^|]*|(%x*)') ~= process
-- The high-water mark with which this process started, if that is still known.
local saved = marker and string.match(call('GET', KEYS[5]) or '', '^' .. process .. ' (%d+)$')
local loaded = saved and tonumber(saved) or is_restarted and high_water
local function save_loaded() set(KEYS[5], format('%s %.0f', process, loaded)) end
if math.abs(now - tonumber(ARGV[7])) > W * 1000 then
  -- No batch raises the high-water mark while the clock is wrong. Raising it here lets a later
  -- handshake detect that the clock stepped back.
  if marker and now > high_water then
    if loaded then save_loaded() end
    set(KEYS[2], format('%.0f', now))
  end
  return {'CLOCK_OFF', marker or '', now, 0}
end

local back = high_water - now
local stepped_back = back > B * 1000
local rollback = loaded and ARGV[13] ~= process and max(tonumber(ARGV[14]) - loaded, 0) or 0
local ready, certified
local is_new, is_older, is_on_disk = true, false, false
local shortest, reclaims = tonumber(ARGV[11]), ARGV[12] == '1'
if marker then
  local g, node, r, at, ttl, w, b, durable, members, new =
    string.match(marker, '^(%d+)|([^|]*)|([^|]*)|(%d+)|(%d+)|(%d+)|(%d+)|([01])|(%x+)|([01])$')
  if not g then return {'CORRUPT', marker, now, 0} end
  is_new = rollback == 0 and new == '1' and now_ms < tonumber(at)
  is_older = tonumber(g) < generation
  if tonumber(g) > generation then return {'NEWER_GENERATION', marker, now, 0} end
  if tonumber(g) == generation then
    local is_renamed, former = node ~= ARGV[2], string.match(node, '^no longer (.*)')
    local may_rename = former and (former ~= ARGV[2] or is_restarted or reclaims) or is_restarted and reclaims
    if is_renamed and not may_rename then return {'OTHER_NODE', marker, now, 0} end
    if ttl ~= ARGV[3] or w ~= ARGV[4] or b ~= ARGV[5] or members ~= ARGV[10] then return {'OTHER_SETTINGS', marker, now, 0} end
    -- A server forgets its promotion an hour after its last replica has left, without losing data.
    local is_same_memory = r == run or string.match(r, '^([^-]*)-') == run
    local is_intact = not stepped_back and not is_renamed and rollback == 0
    if is_same_memory and is_intact then
      if ARGV[8] == '0' or ARGV[8] == '1' then durable = ARGV[8] end
      if ARGV[9] == '1' and is_new then at = format('%.0f', now_ms) end
      certified = table.concat({g, node, run, at, ttl, w, b, durable, members, new}, '|')
    elseif is_intact and durable == '1' and (ARGV[8] == '1' or ARGV[8] == 'R') and is_restarted then
      -- A restart loses nothing if the node was durable before it and still is.
      ready, is_on_disk = at, true
    end
  end
  -- If the settings change, the longer quarantine applies.
  W = max(W, tonumber(w))
  P = max(P, tonumber(ttl) + floor(tonumber(ttl) / 100), 6 * W + B)
  shortest = max(shortest, tonumber(at) - floor(max(now, high_water) / 1000))
end
if ARGV[9] == '1' and is_new then ready = format('%.0f', now_ms) end

if not certified then
  if not ready then
    -- The extra 10 ms cover the rounding of expiries to milliseconds.
    local at = now_ms + max(P + 10, shortest)
    if stepped_back then at = at + math.min(ceil(back / 1000), 2 * W) end
    ready = format('%.0f', at)
  end
  -- Another gateway may have seen a higher mark than this one. A quarantine covers whatever the
  -- disk lacks.
  if is_on_disk then save_loaded() else call('DEL', KEYS[5]) end
  local durable = (is_on_disk or ARGV[8] == '1') and '1' or '0'
  certified = table.concat({ARGV[1], ARGV[2], run, ready, ARGV[3], ARGV[4], ARGV[5], durable, ARGV[10], is_new and '1' or '0'}, '|')
end
if certified ~= marker then set(KEYS[1], certified) end
if is_older and not stepped_back then set(KEYS[4], certified .. '\n' .. marker) end
if stepped_back or now > high_water then set(KEYS[2], format('%.0f', now)) end
return {call('GET', KEYS[3]) == certified and 'COMPLETE' or 'OK', certified, now, rollback}
