import assert from "node:assert/strict";
import { it } from "node:test";

import { type Fetch, Locks } from "redlockd";

/** Returns a client whose gateway responds with `gateway.status`, and a function that returns the preferences of its next requests. */
function start(server: string) {
  const gateway = { status: 503, preferences: [] as (string | null)[] };
  const fetch: Fetch = (_, { headers }) => {
    gateway.preferences.push(new Headers(headers).get("Prefer"));
    const code = gateway.status === 503 ? "no_quorum" : "forbidden";
    return Promise.resolve(Response.json({ code }, { status: gateway.status }));
  };
  const locks = new Locks({ fetch, servers: [server] });
  const preferencesOf = async (count: number) => {
    while (gateway.preferences.length < count) {
      await assert.rejects(locks.get("a"));
    }
    return gateway.preferences.splice(0);
  };
  return { gateway, locks, preferencesOf };
}

const none = (count: number) => Array.from({ length: count }, () => null);

void it("a client moves ten times and then once a second, until it gets another response than 503", async (test) => {
  let time = 0;
  test.mock.method(performance, "now", () => time);
  const { gateway, locks, preferencesOf } = start("https://127.0.0.1:1");
  assert.deepEqual(await preferencesOf(13), [...none(11), "keep-alive", "keep-alive"]);
  time += 1000;
  assert.deepEqual(await preferencesOf(3), [null, "keep-alive", "keep-alive"]);
  time += 3_600_000;
  assert.deepEqual(await preferencesOf(11), [...none(10), "keep-alive"]);

  gateway.status = 403;
  await assert.rejects(locks.acquire("a", { limit: 2 }));
  assert.deepEqual(await preferencesOf(1), ["will-wait, keep-alive"]);
  gateway.status = 503;
  assert.deepEqual(await preferencesOf(12), [...none(11), "keep-alive"]);
});

void it("plain HTTP has no preference", async () => {
  assert.deepEqual(await start("http://127.0.0.1:1").preferencesOf(20), none(20));
});
