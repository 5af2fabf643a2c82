// These tests need an idle machine, so `npm test` leaves them out: npm run test:load
import assert from "node:assert/strict";
import { it } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { type Fetch, Locks } from "redlockd";
import { FakeGateway } from "redlockd/testing";

import { startCluster, until } from "./gateway.ts";

async function namesHeld(locks: Locks): Promise<string[]> {
  const names = [];
  for await (const { name } of locks.list()) {
    names.push(name);
  }
  return names;
}

void it("500 cancelled waits leave nothing held", async (test) => {
  const gateways = await startCluster(test, 2);
  const locks = new Locks({ servers: gateways.map(({ url }) => url) });
  const stop = new AbortController();
  let granted = 0;
  for (let round = 0; round < 10; round++) {
    const lease = await locks.acquire("job");
    const waits = Array.from({ length: 50 }, async () => {
      const signal = AbortSignal.any([stop.signal, AbortSignal.timeout(40 + Math.floor(40 * Math.random()))]);
      try {
        await locks.request("job", { signal }, () => granted++);
      } catch (error) {
        assert.equal((error as Error).name, "TimeoutError");
      }
    });
    await sleep(55);
    await lease.release();
    await Promise.all(waits);
  }
  const start = performance.now();
  await locks.request("job", { wait: 5000 }, () => undefined);
  const took = performance.now() - start;
  assert(took < 2000, `free after ${took} ms, ${granted} were granted`);
  await until(async () => (await namesHeld(locks)).length === 0);
});

void it("one process holds 1,000 locks", async (test) => {
  const [gateway] = await startCluster(test, 1);
  assert(gateway);
  const locks = new Locks({ servers: gateway.url });
  const names = Array.from({ length: 1000 }, (_, number) => `many/${number}`);
  const leases = await Promise.all(names.map((name) => locks.acquire(name, { ttl: 12_000 })));
  await sleep(7000);
  await until(async () => {
    let renewed = 0;
    for await (const { holders } of locks.list()) {
      // Only a renewal lets a lease last longer than its TTL.
      renewed += Number((holders[0]?.heldFor ?? 0) + (holders[0]?.expiresIn ?? 0) > 14_000);
    }
    return renewed === 1000;
  });
  await Promise.all(leases.map((lease) => lease.release()));
  assert.deepEqual(await namesHeld(locks), []);
});

void it("a crowd of new requests does not hold up renewals", async () => {
  const gateway = new FakeGateway();
  gateway.hold("busy");
  const slowly: Fetch = async (url, options) => {
    await sleep(100);
    return gateway.fetch(url, options);
  };
  const locks = new Locks({ fetch: slowly });
  await locks.request("job", { ttl: 3000 }, async (lease) => {
    // 32 at a time take longer than the lease lasts.
    await Promise.all(Array.from({ length: 1000 }, () => locks.request("busy", { ifAvailable: true }, assert.ifError)));
    lease.check();
  });
});
