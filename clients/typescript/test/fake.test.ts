import assert from "node:assert/strict";
import { it } from "node:test";

import { Locks } from "redlockd";
import { FakeGateway } from "redlockd/testing";

void it("the fake tells a lease at once", async () => {
  const gateway = new FakeGateway();
  const locks = new Locks({ fetch: gateway.fetch });
  const [lease, other] = [await locks.acquire("a"), await locks.acquire("b")];
  gateway.askFor("a");
  assert.deepEqual([lease.releaseRequested.aborted, lease.check()], [true, lease.token]);
  gateway.take("a", "it hangs");
  assert.throws(() => lease.check(), { name: "Lost", ended: "forced", reason: "it hangs" });
  assert.ok(lease.signal.aborted);
  assert.deepEqual([other.releaseRequested.aborted, other.check()], [false, other.token]);
  await other.release();
});
