import assert from "node:assert/strict";
import { fork } from "node:child_process";
import { it } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { type Lease, Locks, Lost, Unavailable } from "redlockd";

import { Gateway, startCluster, until, untilAborted, withProgram, withRedis } from "./gateway.ts";

/** Blocks the event loop, as a long calculation does. */
function calculate(time: number): void {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, time);
}

void it("a lock survives gateways that are killed, frozen and restarted", withRedis, async (test) => {
  const [first, second] = await startCluster(test, 2);
  assert(first && second);
  const locks = new Locks({ servers: [first.url, second.url] });
  await locks.request("job", { ttl: 3000 }, async (lease) => {
    await first.kill();
    await sleep(3500);
    lease.check();
    await first.restart();
    second.freeze();
    await sleep(3500);
    lease.check();
    second.thaw();
    await second.kill();
    await sleep(1500);
    assert.equal(lease.check(), lease.token);
  });
  assert.equal((await locks.get("job")).state, "free");
});

void it("a forced release is noticed at once after a restart of the gateway", withProgram, async (test) => {
  const gateway = await Gateway.start(test);
  const locks = new Locks({ servers: gateway.url });
  const lease = await locks.acquire("job", { ttl: 9000 });
  const listens = async () =>
    (await (await fetch(`${gateway.url}/metrics`)).text()).includes("redlockd_http_requests_in_flight 1");
  await until(listens);
  await gateway.kill("SIGTERM"); // It answers early.
  await gateway.restart();
  await until(listens);
  await gateway.force("job", "test");
  await untilAborted(lease.signal);
  await assert.rejects(lease.release(), Lost);
});

void it("work stops before the lease ends if no gateway is left", withProgram, async (test) => {
  const gateway = await Gateway.start(test);
  const locks = new Locks({ servers: gateway.url });
  const start = performance.now();
  const isLost = (error: unknown) => error instanceof Lost && error.message.includes("ECONNREFUSED");
  const work = async (lease: Lease) => {
    await gateway.kill();
    await untilAborted(lease.signal);
    const took = performance.now() - start;
    assert(2000 < took && took < 2900, `stopped after ${took} ms`);
  };
  await assert.rejects(locks.request("job", { ttl: 3000 }, work), isLost);
  await assert.rejects(
    locks.request("job", () => undefined),
    Unavailable,
  );
});

void it("a busy event loop notices that its lock is lost", withProgram, async (test) => {
  const { url } = await Gateway.start(test);
  const locks = new Locks({ servers: url });
  const work = (lease: Lease) => {
    calculate(1200);
    assert.throws(() => lease.check(), /this process was paused or busy for too long/);
    assert(lease.signal.aborted);
  };
  await assert.rejects(locks.request("job", { ttl: 1000 }, work), Lost);
  // A shorter calculation does no harm.
  await locks.request("job", { ttl: 3000 }, async (lease) => {
    for (let round = 0; round < 3; round++) {
      calculate(1500);
      lease.check();
      await sleep(200);
    }
  });
});

void it("a process that was frozen does not go on with its work", withRedis, async (test) => {
  const [gateway] = await startCluster(test, 1);
  assert(gateway);
  const worker = fork(new URL("worker.ts", import.meta.url), [gateway.url]);
  test.after(() => worker.kill("SIGKILL"));
  const messages: unknown[] = [];
  worker.on("message", (message) => messages.push(message));
  await until(() => messages.length === 1);
  worker.kill("SIGSTOP");
  const locks = new Locks({ servers: gateway.url });
  await locks.request("job", async (lease) => {
    worker.kill("SIGCONT");
    await until(() => messages.length === 2);
    const [firstToken, end] = messages;
    assert(Number(firstToken) < lease.token);
    assert.match(String(end), /^Lost: job was lost/);
  });
});
