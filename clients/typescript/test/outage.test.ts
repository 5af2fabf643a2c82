// tests/external/clients/outage.py has the tests that this client shares with the one for Python.
import assert from "node:assert/strict";
import { it } from "node:test";

import { Locks, Unavailable } from "redlockd";
import { FakeGateway } from "redlockd/testing";

/** Lets enough calls fail to open a circuit breaker, and returns their errors. */
async function failMany(locks: Locks): Promise<Unavailable[]> {
  const calls = Array.from({ length: 16 }, (_, number) => locks.acquire(`job/${number}`, { wait: 1500 }));
  return (await Promise.allSettled(calls)).map((result) => {
    assert(result.status === "rejected" && result.reason instanceof Unavailable);
    return result.reason;
  });
}

void it("each call in an outage gets its own error", async () => {
  const response = () => Response.json({ code: "no_quorum" }, { status: 503, headers: { "Retry-After": "1" } });
  const errors = await failMany(new Locks({ fetch: () => Promise.resolve(response()) }));
  for (const [number, { message, code, retryAfter }] of errors.entries()) {
    assert.deepEqual([message, code, retryAfter], [`job/${number}: no_quorum`, "no_quorum", 1000]);
  }
});

void it("the first call after a fake's recovery needs no timer", async (test) => {
  const gateway = new FakeGateway();
  const locks = new Locks({ fetch: gateway.fetch });
  gateway.isDown = true;
  await failMany(locks);
  gateway.isDown = false;
  test.mock.timers.enable({ apis: ["setTimeout"] });
  await locks.request("next", () => undefined);
});
