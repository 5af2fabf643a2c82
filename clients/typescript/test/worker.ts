// A process that works under a lock, for the test that freezes it.
import { setTimeout as sleep } from "node:timers/promises";

import { Locks } from "redlockd";

const locks = new Locks({ servers: process.argv[2] });
try {
  await locks.request("job", { ttl: 1000 }, async (lease) => {
    process.send?.(lease.token);
    for (;;) {
      lease.check();
      await sleep(10);
    }
  });
} catch (error) {
  process.send?.(String(error));
}
process.disconnect?.();
