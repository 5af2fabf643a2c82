import assert from "node:assert/strict";
import { it } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { Locks, Lost } from "redlockd";

import { Gateway, untilAborted } from "./gateway.js";

const RELEASED = process.env["TEST_RELEASED"];

void it(
  "a released gateway, which cannot wait in extensions",
  { skip: RELEASED === undefined && "set TEST_RELEASED to its program" },
  async (test) => {
    const gateway = await Gateway.start(test, ["--max-wait", "2s"], RELEASED);
    const locks = new Locks({ servers: gateway.url });
    const held = locks.request("job", { ttl: 6000 }, async (lease) => {
      await sleep(7000);
      lease.check();
      await gateway.force("job", "test");
      await untilAborted(lease.signal);
    });
    await Promise.all([
      assert.rejects(held, Lost),
      // It refuses a wait of more than two seconds.
      locks.request("job", (lease) => assert(lease.token)),
    ]);
    assert.equal((await locks.get("job")).state, "free");
  },
);
