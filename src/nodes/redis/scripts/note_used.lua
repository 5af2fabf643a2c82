-- Records that a node has voted before it lost its data, unless its marker has changed since.
-- KEYS[1] is the key of the marker, and ARGV[1] the marker, whose last field says "new".

if redis.call('GET', KEYS[1]) == ARGV[1] then
  redis.call('SET', KEYS[1], string.sub(ARGV[1], 1, -2) .. '0')
end
