import assert from "node:assert/strict";
import { it } from "node:test";

import { type Fetch, Locks, Lost } from "redlockd";
import { FakeGateway } from "redlockd/testing";

void it("a refused connection does not hide a loss", async () => {
  const gateway = new FakeGateway();
  let releases = 0;
  const fetch: Fetch = async (url, options) => {
    if (options.method !== "DELETE") {
      return gateway.fetch(url, options);
    }
    if (releases++ === 0) {
      throw new TypeError("fetch failed", { cause: { code: "ECONNREFUSED" } });
    }
    return Response.json({ code: "not_holder" }, { status: 409 });
  };
  const lease = await new Locks({ fetch }).acquire("job");
  await assert.rejects(lease.release(), Lost);
});

void it("only a lock that was granted is reported as not released", async () => {
  const gateway = new FakeGateway();
  const lines: string[] = [];
  const fetch: Fetch = async (url, options) => {
    if (options.method === "DELETE") {
      return Response.json({ code: "forbidden" }, { status: 403 });
    }
    return url.includes("failed") ? Response.json({ code: "no_quorum" }, { status: 503 }) : gateway.fetch(url, options);
  };
  const locks = new Locks({ fetch, log: (line) => lines.push(line) });
  await assert.rejects(locks.acquire("failed", { wait: 0 }), { code: "no_quorum" });
  await locks.request("granted", () => undefined);
  assert.deepEqual(lines.join("\n").match(/\w+ was not released/g), ["granted was not released"]);
});
