import assert from "node:assert/strict";
import { it } from "node:test";

import { type Fetch, Locks } from "redlockd";
import { FakeGateway } from "redlockd/testing";

import { until, untilAborted } from "./gateway.ts";

void it("hedged renewals overtake those that fill all places at a silent gateway", async () => {
  const gateway = new FakeGateway();
  const renewed = new Set<string>();
  let timeouts = 0;
  const fetch: Fetch = async (url, options) => {
    const { host, pathname } = new URL(url);
    if (options.method === "PUT" && host === "127.0.0.1:1") {
      assert(options.signal);
      await untilAborted(options.signal);
      timeouts += Number(!renewed.has(pathname));
      throw new Error("no response");
    }
    if (options.method === "PUT") {
      renewed.add(pathname);
    }
    return gateway.fetch(url, options);
  };
  const locks = new Locks({ fetch, servers: ["http://127.0.0.1:1", "http://127.0.0.1:2"] });
  // With this TTL there are no long polls, which need no place.
  const leases = await Promise.all(Array.from({ length: 100 }, (_, key) => locks.acquire(`${key}`, { ttl: 5900 })));
  await until(() => renewed.size === leases.length || timeouts > 0);
  assert.equal(timeouts, 0);
  await Promise.all(leases.map((lease) => lease.release()));
});
