import assert from "node:assert/strict";
import { type TestContext, it } from "node:test";

import { type LockOptions, Locked, Locks } from "redlockd";

import { Gateway, until, withProgram } from "./gateway.ts";

/** Starts a gateway, and returns a check that a request with this `wait` waits there instead of polling. */
async function start(test: TestContext) {
  const { url } = await Gateway.start(test);
  const { mock } = test.mock.method(process, "emitWarning", () => undefined);
  const warnings = () => mock.calls.map((call) => String(call.arguments[0]));
  const locks = new Locks({ servers: url });
  const hasWaiter = async () => {
    const state = (await (await fetch(`${url}/locks/a`)).json()) as { waiters?: unknown[] };
    return state.waiters?.length === 1;
  };
  const assertQueues = async (wait: unknown) => {
    const holder = await locks.acquire("a");
    const options = { wait, signal: test.signal } as LockOptions;
    const waiter = new Locks({ servers: url }).request("a", options, () => undefined);
    await Promise.all([waiter, until(hasWaiter).finally(() => holder.release())]);
  };
  return { locks, warnings, assertQueues };
}

void it("a wait in digits counts as that number", withProgram, async (test) => {
  const { locks, warnings, assertQueues } = await start(test);
  await assertQueues("60000");
  await locks.request("a", async () => {
    for (const wait of ["0", "50", null] as unknown as number[]) {
      await assert.rejects(locks.acquire("a", { wait }), Locked);
    }
  });
  assert.deepEqual(warnings(), []);
});

void it("a wait that is no number warns once, and does not poll", withProgram, async (test) => {
  const { locks, warnings, assertQueues } = await start(test);
  for (const wait of ["10s", NaN, { seconds: 10 }]) {
    await assertQueues(wait);
  }
  await locks.request("a", async () => {
    await assert.rejects(locks.acquire("a", { wait: NaN, ifAvailable: true }), Locked);
    await assert.rejects(locks.acquire("a", { wait: "" as unknown as number }), Locked);
  });
  assert.equal(warnings().length, 1);
  assert.match(warnings().join(), /"wait" is '10s', and counts as Infinity/);
});

void it("an error shows that a duration is a string", withProgram, async (test) => {
  const { locks } = await start(test);
  for (const option of ["ttl", "minHold", "maxLifetime", "lockDelay"]) {
    await assert.rejects(locks.acquire("a", { [option]: "20000" }), /^TypeError: '20000' must be a number/);
  }
});
