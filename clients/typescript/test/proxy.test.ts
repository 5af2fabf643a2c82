import assert from "node:assert/strict";
import { it } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { type Fetch, Locks } from "redlockd";
import { FakeGateway } from "redlockd/testing";

import { untilAborted } from "./gateway.ts";

void it("a proxy that ends requests after 1.2 seconds", async () => {
  const gateway = new FakeGateway();
  const waits: Record<string, string[]> = { POST: [], PUT: [], DELETE: [] };
  const proxy: Fetch = async (url, options) => {
    waits[options.method ?? ""]?.push(new URL(url).searchParams.get("wait") ?? "0");
    const signal = AbortSignal.any([AbortSignal.timeout(1200), ...(options.signal ? [options.signal] : [])]);
    return gateway.fetch(url, { ...options, signal });
  };
  gateway.hold("job");
  setTimeout(() => gateway.take("job"), 3000);
  await new Locks({ fetch: proxy }).request("job", { ttl: 9000 }, async (lease) => {
    await sleep(8000);
    lease.check();
  });
  // The second wait was cut, so the others are shorter.
  assert.deepEqual(waits["POST"], ["0", "50000ms", "1000ms", "1000ms"]);
  assert.deepEqual(waits["PUT"], ["1500ms", "0", "0"]);
  assert.deepEqual(waits["DELETE"], ["0"]);
});

void it("a log function that fails does not stop the client", async () => {
  const gateway = new FakeGateway();
  const log = () => {
    throw new Error("the disk is full");
  };
  const locks = new Locks({ fetch: gateway.fetch, log });
  const request = locks.request("job", { ttl: 300 }, async (lease) => {
    gateway.isDown = true;
    await untilAborted(lease.signal);
    gateway.isDown = false;
  });
  await assert.rejects(request, /job was lost: .*the fake gateway is down/);
});
