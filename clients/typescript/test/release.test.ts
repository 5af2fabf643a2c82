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
