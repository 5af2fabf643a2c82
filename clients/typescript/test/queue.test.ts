import assert from "node:assert/strict";
import { once } from "node:events";
import { type AddressInfo, connect, createServer } from "node:net";
import { it } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";

import { type Fetch, Locked, Locks, Lost, Refused, Unavailable } from "redlockd";
import { FakeGateway } from "redlockd/testing";

import { Gateway, until, untilAborted, withProgram } from "./gateway.ts";

const mayHang = { timeout: 120_000 };
const numbers = (length: number) => Array.from({ length }, (_, number) => number);
const isHeldBy = (owner: string) => (error: unknown) => error instanceof Locked && error.holder?.owner === owner;

/** Returns a client, and counts its acquires that wait in the gateway. */
function watched(gateway: FakeGateway) {
  const seen = { waiting: 0, methods: [] as unknown[] };
  const fetch: Fetch = (url, options) => {
    const waits = Number(options.method === "POST" && url.includes("wait="));
    seen.methods.push(options.method);
    seen.waiting += waits;
    return gateway.fetch(url, options).finally(() => (seen.waiting -= waits));
  };
  return { locks: new Locks({ fetch }), seen };
}

void it("requests are granted in the order of the calls", withProgram, async (test) => {
  const locks = new Locks({ servers: (await Gateway.start(test)).url });
  for (let round = 0; round < 5; round++) {
    const order: number[] = [];
    await Promise.all(numbers(10).map((number) => locks.request("order", () => order.push(number))));
    assert.deepEqual(order, numbers(10));
  }
});

void it("the time in the local queue counts for the position in the gateway", withProgram, async (test) => {
  const { url } = await Gateway.start(test);
  const [locks, other] = [new Locks({ servers: url }), new Locks({ servers: url })];
  const untilWaiting = (count: number) =>
    until(async () => {
      const { waiters } = (await (await fetch(`${url}/locks/job`)).json()) as { waiters?: unknown[] };
      return waiters?.length === count;
    });
  const order: string[] = [];
  const lease = await other.acquire("job");
  const requests: Promise<unknown>[] = [
    locks.request("job", () => untilWaiting(2)),
    locks.request("job", () => order.push("queued")),
  ];
  await untilWaiting(1);
  await sleep(500); // The delay of a request shifts its position.
  requests.push(other.request("job", () => order.push("later")));
  await untilWaiting(2);
  await lease.release();
  await Promise.all(requests);
  assert.deepEqual(order, ["queued", "later"]);
});

void it("each turn of a leader counts its wait from its own start", mayHang, async () => {
  const gateway = new FakeGateway();
  const waits: { waited: number; most: number }[] = [];
  let ended = performance.now();
  const refuseTries: Fetch = async (url, options) => {
    if (options.method === "POST" && !url.includes("wait=")) {
      await sleep(50);
      return Response.json({ status: 423, code: "locked", detail: "It is locked." }, { status: 423 });
    }
    if (options.method === "POST") {
      const waited = 1000 * Number(new Headers(options.headers).get("Prefer")?.replace("waited=", ""));
      waits.push({ waited, most: performance.now() - ended });
    }
    return gateway.fetch(url, options);
  };
  await new Locks({ fetch: refuseTries }).lead("leader", async (lease) => {
    if (waits.length === 1) {
      await sleep(1000);
      ended = performance.now();
      gateway.take("leader");
      await untilAborted(lease.signal);
    }
  });
  assert.equal(waits.length, 2);
  for (const { waited, most } of waits) {
    assert(45 <= waited && waited <= most + 1, `${waited} ms of at most ${most}`);
  }
});

void it("300 waiters need a few connections", withProgram, async (test) => {
  const { url } = await Gateway.start(test);
  let connections = 0;
  const relay = createServer((socket) => {
    connections++;
    const gateway = connect(Number(new URL(url).port), "127.0.0.1");
    socket.on("error", () => gateway.destroy());
    gateway.on("error", () => socket.destroy());
    socket.pipe(gateway).pipe(socket);
  }).listen(0, "127.0.0.1");
  await once(relay, "listening");
  test.after(() => relay.close());
  const lease = await new Locks({ servers: url }).acquire("job");
  const locks = new Locks({ servers: `http://127.0.0.1:${(relay.address() as AddressInfo).port}` });
  const order: number[] = [];
  const requests = numbers(300).map((number) => locks.request("job", () => order.push(number)));
  await assert.rejects(locks.acquire("job", { wait: 200 }), Locked);
  await lease.release();
  await Promise.all(requests);
  assert(connections < 20, `${connections} connections`);
  assert.deepEqual(order, numbers(300));
});

void it("queued requests keep their own wait, ifAvailable and signal", mayHang, async () => {
  const gateway = new FakeGateway();
  const { locks, seen } = watched(gateway);
  gateway.hold("job", "ada");
  const [first, middle] = [new AbortController(), new AbortController()];
  const stopped = [first, middle].map(({ signal }) => assert.rejects(locks.acquire("job", { signal }), /aborted/));
  const last = locks.request("job", { wait: 2 ** 32 }, () => "done");
  await until(() => seen.waiting > 0);
  assert.equal(await locks.request("job", { ifAvailable: true }, (lease) => lease), null);
  await assert.rejects(locks.acquire("job", { wait: 0 }), isHeldBy("ada"));
  await assert.rejects(locks.acquire("job", { wait: 50 }), isHeldBy("ada"));
  await assert.rejects(locks.acquire("job", { ttl: NaN }), TypeError);
  assert.equal(seen.waiting, 1);
  middle.abort();
  await stopped[1];
  assert(!seen.methods.includes("DELETE"), "a request that was never sent was released");
  first.abort();
  await stopped[0];
  gateway.take("job");
  assert.equal(await last, "done");
});

void it("of requests that try once at the same time, the first is granted", async () => {
  const locks = new Locks({ fetch: new FakeGateway().fetch });
  const first = locks.request("job", { wait: 0, owner: "ada" }, () => undefined);
  await Promise.all([
    first,
    ...numbers(3).map(() => assert.rejects(locks.acquire("job", { wait: 0 }), isHeldBy("ada"))),
  ]);
});

void it("a request that fails or is aborted does not keep a free lock from the next", async () => {
  const gateway = new FakeGateway();
  const invalid = () => Promise.resolve(Response.json({ code: "invalid_request" }, { status: 400 }));
  const locks = new Locks({
    fetch: (url, options) => (url.includes("ttl=0ms") ? invalid() : gateway.fetch(url, options)),
  });
  const tryOnce = () => locks.request("job", { ifAvailable: true }, (lease) => assert(lease));
  await Promise.all([assert.rejects(locks.acquire("job", { ttl: 0 }), Refused), tryOnce()]);
  const stop = new AbortController();
  const aborted = assert.rejects(locks.acquire("job", { signal: stop.signal }));
  stop.abort();
  await Promise.all([aborted, tryOnce()]);
});

void it("queued requests give up together if no gateway responds", mayHang, async () => {
  const gateway = new FakeGateway();
  const locks = new Locks({ fetch: gateway.fetch });
  gateway.isDown = true;
  // One after the other, their three attempts would take longer than this test may.
  await Promise.all(numbers(1000).map(() => assert.rejects(locks.acquire("job"), Unavailable)));
});

void it("queued requests outlast an outage, and new ones report it", mayHang, async () => {
  const gateway = new FakeGateway();
  const { locks, seen } = watched(gateway);
  gateway.hold("job");
  const requests = numbers(3).map((number) => locks.request("job", () => number));
  await until(() => seen.waiting > 0);
  gateway.isDown = true;
  await assert.rejects(locks.acquire("job"), Unavailable);
  await assert.rejects(locks.request("job", { ifAvailable: true }, assert.ifError), Unavailable);
  gateway.isDown = false;
  gateway.take("job");
  assert.deepEqual(await Promise.all(requests), numbers(3));
});

void it("a queued request ends in its own time while the first one hangs", mayHang, async () => {
  let calls = 0;
  const token = () => (++calls === 1 ? new Promise<string>(() => undefined) : "example");
  const locks = new Locks({ fetch: new FakeGateway().fetch, token });
  const stop = new AbortController();
  const first = assert.rejects(locks.acquire("job", { signal: stop.signal }));
  await assert.rejects(locks.acquire("job", { wait: 50 }), Locked);
  stop.abort();
  await first;
});

void it("a queued request needs no permission to read the lock", mayHang, async () => {
  const gateway = new FakeGateway();
  const forbidden = () => Promise.resolve(Response.json({ code: "forbidden" }, { status: 403 }));
  const locks = new Locks({
    fetch: (url, options) => (options.method === "GET" ? forbidden() : gateway.fetch(url, options)),
  });
  gateway.hold("job");
  const first = locks.request("job", () => undefined);
  await assert.rejects(locks.acquire("job", { wait: 50 }), Locked);
  gateway.take("job");
  await first;
});

void it("work that hangs after a lost lease does not block the queue", mayHang, async () => {
  const gateway = new FakeGateway();
  const locks = new Locks({ fetch: gateway.fetch });
  let finish: (() => void) | undefined;
  const hanging = locks.request("job", () => new Promise<void>((resolve) => (finish = resolve)));
  const others = numbers(2).map(() => locks.request("job", () => undefined));
  await until(() => finish !== undefined);
  gateway.take("job");
  await Promise.all(others);
  finish?.();
  await assert.rejects(hanging, Lost);
});

void it("a long queue lets another client have its turn", mayHang, async () => {
  const gateway = new FakeGateway();
  const [busy, other] = [watched(gateway), watched(gateway)];
  gateway.hold("job");
  const order: unknown[] = [];
  const requests = numbers(5).map((number) => busy.locks.request("job", () => order.push(number)));
  await until(() => busy.seen.waiting > 0);
  requests.push(other.locks.request("job", () => order.push("other")));
  await until(() => other.seen.waiting > 0);
  gateway.take("job");
  await Promise.all(requests);
  assert.deepEqual(order, [0, "other", 1, 2, 3, 4]);
});

void it("shared locks, slots and sets do not join the queue", mayHang, async () => {
  const gateway = new FakeGateway();
  const { locks, seen } = watched(gateway);
  gateway.hold("job");
  const work = () => undefined;
  const requests = [
    locks.request("job", work),
    locks.request("job", { mode: "shared" }, work),
    locks.request(["job", "other"], work),
  ];
  await until(() => seen.waiting === 3);
  await locks.request("job", { limit: 2, wait: 0 }, work);
  gateway.take("job");
  await Promise.all(requests);
});

void it("a name leaves nothing in memory", async () => {
  setFlagsFromString("--expose-gc");
  const collect = runInNewContext("gc") as () => void;
  const used = () => {
    collect();
    return process.memoryUsage().heapUsed;
  };
  const locks = new Locks({ fetch: () => Promise.resolve(Response.json({ code: "locked" }, { status: 423 })) });
  await assert.rejects(locks.acquire("first", { wait: 0 }), Locked);
  const before = used();
  for (const number of numbers(200)) {
    await assert.rejects(locks.acquire(Buffer.alloc(100_000, `${number}-`).toString(), { wait: 0 }), Locked);
  }
  await until(() => used() - before < 10_000_000);
  await assert.rejects(locks.acquire("last", { wait: 0 }), Locked);
});

void it("after an outage, a request behind one that pauses gets the free lock", mayHang, async () => {
  const gateway = new FakeGateway();
  let isDown = true;
  let refusals = 0;
  const fetch: Fetch = async (url, options) => {
    refusals += Number(isDown);
    const unavailable = { status: 503, headers: { "Retry-After": "10" } };
    return isDown ? Response.json({ code: "no_quorum", detail: "down" }, unavailable) : gateway.fetch(url, options);
  };
  const locks = new Locks({ fetch });
  const order: string[] = [];
  const first = locks.request("a", { wait: 60_000 }, () => order.push("first"));
  await until(() => refusals > 0);
  isDown = false;
  await Promise.all([first, locks.request("a", { wait: 5000 }, () => order.push("second"))]);
  assert.deepEqual(order, ["first", "second"]);
});

void it("the fake gives long tokens, and warns about a TTL above the default limit", async () => {
  const locks = new Locks({ fetch: new FakeGateway().fetch });
  assert.equal(await locks.request("a", ({ token }) => String(token).length), 16);
  const warned = new Promise<Error>((resolve) => process.once("warning", resolve));
  await locks.request("a", { ttl: 600_000 }, () => undefined);
  assert.match(String(await warned), /a real gateway refuses a ttl/);
});
