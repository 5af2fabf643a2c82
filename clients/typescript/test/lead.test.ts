import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { type TestContext, it } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";

import { type Fetch, type Lease, Locks, Lost } from "redlockd";
import { FakeGateway } from "redlockd/testing";

import { untilAborted } from "./gateway.ts";

function start(test: TestContext) {
  const gateway = new FakeGateway();
  const { mock } = test.mock.method(process, "emitWarning", () => undefined);
  const warnings = () => mock.calls.map((call) => call.arguments[0] as Error);
  return { gateway, locks: new Locks({ fetch: gateway.fetch }), warnings, stop: new AbortController() };
}

void it("a leader that exits at once has printed the error of its work at shutdown", async () => {
  const program = `
    import { Locks } from "redlockd";
    import { FakeGateway } from "redlockd/testing";
    const stop = new AbortController();
    await new Locks({ fetch: new FakeGateway().fetch }).lead("import", { signal: stop.signal }, () => {
      stop.abort();
      throw new Error("the last batch was not saved");
    });
    process.exit(0);`;
  const { stderr } = await promisify(execFile)(process.execPath, ["--input-type=module", "-e", program]);
  assert.match(stderr, /REDLOCKD_WORK_FAILED.* import .*the last batch was not saved/);
});

void it("a leader warns of an error of its work after a loss, and leads again", async (test) => {
  const { gateway, locks, warnings } = start(test);
  const errors: Error[] = [];
  await locks.lead("import", (lease) => {
    if (errors.length === 0) {
      gateway.take("import");
      errors.push(new Error("charged, not saved", { cause: lease.signal.reason }));
      throw errors[0] as Error;
    }
  });
  assert.equal(warnings().length, 1);
  assert.equal(warnings()[0]?.cause, errors[0]);
});

const cleanEnds: Record<string, (lease: Lease) => unknown> = {
  "the reason": (lease) => lease.signal.throwIfAborted(),
  "a stop that it has passed on": () => sleep(1, undefined, { signal: AbortSignal.abort() }),
  "an AbortError": (lease) => sleep(1, undefined, { signal: lease.signal }),
};
for (const [title, end] of Object.entries(cleanEnds)) {
  for (const reason of [undefined, "SIGTERM"]) {
    void it(`a leader that is stopped with ${String(reason)} does not warn of ${title}`, async (test) => {
      const { locks, warnings, stop } = start(test);
      await locks.lead("import", { signal: stop.signal }, (lease) => {
        stop.abort(reason);
        return end(lease);
      });
      assert.deepEqual(warnings(), []);
    });
  }
}

void it("a leader that loses its lock at shutdown does not warn of that", async (test) => {
  const { gateway, locks, warnings, stop } = start(test);
  await locks.lead("import", { signal: stop.signal }, (lease) => {
    stop.abort();
    gateway.take("import");
    lease.check();
  });
  assert.deepEqual(warnings(), []);
});

const failures: Record<string, () => unknown> = {
  "a timeout of its own": () => sleep(60_000, undefined, { signal: AbortSignal.timeout(1) }),
  "the loss of another lock": () => Promise.reject(new Lost("ledger was lost", "lease_expired")),
};
for (const [title, fail] of Object.entries(failures)) {
  void it(`a leader that is stopped warns of ${title}`, async (test) => {
    const { locks, warnings, stop } = start(test);
    await locks.lead("import", { signal: stop.signal }, () => {
      stop.abort();
      return fail();
    });
    assert.equal(warnings().length, 1);
  });
}

void it("an error of the work arrives although its cause is the loss", async (test) => {
  const { gateway, locks } = start(test);
  const request = locks.request("a", async (lease) => {
    gateway.take("a");
    await untilAborted(lease.signal);
    throw new RangeError("charged, not saved", { cause: lease.signal.reason });
  });
  await assert.rejects(request, (error) => error instanceof RangeError && error.cause instanceof Lost);
});

/** Returns a gateway whose first grant is on its way when `stop` is aborted, and whose releases take `delay`. */
function stoppingAtGrant(gateway: FakeGateway, stop: AbortController, delay: () => Promise<unknown>): Locks {
  const fetch: Fetch = async (url, options) => {
    await (options.method === "DELETE" ? delay() : undefined);
    const response = await gateway.fetch(url, options);
    stop.abort();
    return response;
  };
  return new Locks({ fetch });
}

void it("a standby that is stopped while its grant is on the way has released the lock", async (test) => {
  const { gateway, locks, stop } = start(test);
  const standby = stoppingAtGrant(gateway, stop, () => sleep(50));
  await standby.lead("import", { signal: stop.signal }, () => assert.fail("it leads"));
  assert.equal((await locks.get("import")).state, "free");
});

void it("a standby that is stopped does not wait for a gateway that hangs", async (test) => {
  const { gateway, stop } = start(test);
  const standby = stoppingAtGrant(gateway, stop, () => new Promise(() => undefined));
  await standby.lead("import", { signal: stop.signal }, () => assert.fail("it leads"));
});

for (const [title, served, expected] of [
  ["a rolling restart causes no warning", 1100, 0],
  ["gateways that all refuse a standby at once cause a warning", 0, 1],
] as const) {
  void it(title, async (test) => {
    const { gateway, warnings } = start(test);
    let restarts = 3;
    const fetch: Fetch = async (url, options) => {
      if (!url.includes("wait=") || restarts-- <= 0) {
        return gateway.fetch(url, options);
      }
      await sleep(served);
      gateway.take("import");
      return Response.json({ code: "draining" }, { status: 503 });
    };
    gateway.hold("import");
    await new Locks({ fetch }).lead("import", () => undefined);
    assert.equal(warnings().length, expected);
  });
}
