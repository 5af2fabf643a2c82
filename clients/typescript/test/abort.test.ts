import assert from "node:assert/strict";
import { getEventListeners } from "node:events";
import { it } from "node:test";

import { type Fetch, Locks } from "redlockd";
import { FakeGateway } from "redlockd/testing";

import { until } from "./gateway.ts";

/** A missed abort would wait for ever. */
const mayHang = { timeout: 60_000 };
const reason = new Error("the user has left");
const never = () => assert.fail("the work ran");
const isFree = (gateway: FakeGateway) => async () =>
  (await new Locks({ fetch: gateway.fetch }).get("job")).state === "free";

void it("an abort right after the call keeps the work from running", async () => {
  const stop = new AbortController();
  const request = new Locks({ fetch: new FakeGateway().fetch }).request("job", { signal: stop.signal }, never);
  stop.abort(reason);
  await assert.rejects(request, reason);
});

void it("an abort ends the wait for a token function", mayHang, async () => {
  const gateway = new FakeGateway();
  gateway.hold("job");
  const stop = new AbortController();
  let calls = 0;
  const token = () => {
    if (++calls !== 2) {
      return "example";
    }
    stop.abort(reason);
    return new Promise<string>(() => undefined);
  };
  const locks = new Locks({ fetch: gateway.fetch, token });
  await assert.rejects(locks.request("job", { signal: stop.signal }, never), reason);
});

void it("a lease that is granted after the abort is released", mayHang, async () => {
  const gateway = new FakeGateway();
  const stop = new AbortController();
  let deliver: (() => void) | undefined;
  const methods: unknown[] = [];
  // This fetch ignores its signal, and the first release does not reach the gateway.
  const fetch: Fetch = async (url, options) => {
    methods.push(options.method);
    if (options.method === "POST") {
      await new Promise<void>((resolve) => (deliver = resolve));
    }
    const isEarly = options.method === "DELETE" && methods.length === 2;
    return isEarly ? Response.json({ released: false }) : gateway.fetch(url, { ...options, signal: null });
  };
  const request = new Locks({ fetch }).request("job", { signal: stop.signal }, never);
  await until(() => deliver !== undefined);
  stop.abort(reason);
  await assert.rejects(request, reason);
  await until(() => methods.length === 2);
  deliver?.();
  await until(() => methods.length === 3);
  await until(isFree(gateway));
});

type Call = (locks: Locks, options: { signal: AbortSignal; owner: string }, work: () => void) => Promise<unknown>;
const calls: Record<string, Call> = {
  request: (locks, options, work) => locks.request("job", options, work),
  lead: (locks, options, work) => locks.lead("job", options, work),
  ifAvailable: (locks, options, work) => locks.request("busy", { ...options, ifAvailable: true }, work),
  "a queued request": (locks, options, work) =>
    Promise.all([locks.request("job", () => undefined), locks.request("job", options, work)]),
};

/** Aborts a call `delay` microtasks after its start or its response, and returns whether the work has run before that. */
async function abortAfter(call: Call, moment: "start" | "response", delay: number): Promise<boolean> {
  const gateway = new FakeGateway();
  gateway.hold("busy");
  const stop = new AbortController();
  const countDown = (left: number) => (left === 0 ? stop.abort(reason) : queueMicrotask(() => countDown(left - 1)));
  const fetch: Fetch = async (url, options) => {
    const response = await gateway.fetch(url, options);
    if (moment === "response" && url.includes("owner=ada")) {
      countDown(delay);
    }
    return response;
  };
  let hasRun = false;
  let wasAborted = false;
  const ended = call(new Locks({ fetch }), { signal: stop.signal, owner: "ada" }, () => {
    hasRun = true;
    wasAborted = stop.signal.aborted;
  });
  if (moment === "start") {
    countDown(delay);
  }
  await ended.catch((error: unknown) => assert.equal(error, reason));
  assert(!wasAborted, `the work ran after an abort ${delay} microtasks after the ${moment}`);
  await until(isFree(gateway));
  return hasRun;
}

for (const [name, call] of Object.entries(calls)) {
  void it(`an abort is noticed in every microtask before the work: ${name}`, mayHang, async () => {
    for (let delay = 0; delay < 30; delay++) {
      await abortAfter(call, "start", delay);
    }
    for (let delay = 0; !(await abortAfter(call, "response", delay)); delay++) {
      assert(delay < 1000, "the work never ran");
    }
  });
}

void it("requests leave no listeners on their signal", async () => {
  const locks = new Locks({ fetch: new FakeGateway().fetch });
  const { signal } = new AbortController();
  await Promise.all([1, 2, 3].map(() => locks.request("job", { signal }, () => undefined)));
  assert.deepEqual(getEventListeners(signal, "abort"), []);
});
