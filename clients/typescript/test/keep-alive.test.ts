import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer } from "node:https";
import type { AddressInfo, Socket } from "node:net";
import { join } from "node:path";
import { type TestContext, it } from "node:test";

import { type Fetch, Locks, type RedlockdError } from "redlockd";

import { temporaryFolder } from "./gateway.ts";

/** Returns a client whose gateway responds with `gateway.status`, and a function that returns the preferences of its next requests. */
function start(server: string) {
  const gateway = { status: 503, preferences: [] as (string | null)[] };
  const fetch: Fetch = (_, { headers }) => {
    gateway.preferences.push(new Headers(headers).get("Prefer"));
    const code = gateway.status === 503 ? "no_quorum" : "forbidden";
    return Promise.resolve(Response.json({ code }, { status: gateway.status }));
  };
  const locks = new Locks({ fetch, servers: [server] });
  const preferencesOf = async (count: number) => {
    while (gateway.preferences.length < count) {
      await assert.rejects(locks.get("a"));
    }
    return gateway.preferences.splice(0);
  };
  return { gateway, locks, preferencesOf };
}

const none = (count: number) => Array.from({ length: count }, () => null);

void it("a client moves ten times and then once a second, until it gets another response than 503", async (test) => {
  let time = 0;
  test.mock.method(performance, "now", () => time);
  const { gateway, locks, preferencesOf } = start("https://127.0.0.1:1");
  assert.deepEqual(await preferencesOf(13), [...none(11), "keep-alive", "keep-alive"]);
  time += 1000;
  assert.deepEqual(await preferencesOf(3), [null, "keep-alive", "keep-alive"]);
  time += 3_600_000;
  assert.deepEqual(await preferencesOf(11), [...none(10), "keep-alive"]);

  gateway.status = 403;
  await assert.rejects(locks.acquire("a", { limit: 2 }));
  assert.deepEqual(await preferencesOf(1), ["will-wait, keep-alive"]);
  gateway.status = 503;
  assert.deepEqual(await preferencesOf(12), [...none(11), "keep-alive"]);
});

void it("plain HTTP has no preference", async () => {
  assert.deepEqual(await start("http://127.0.0.1:1").preferencesOf(20), none(20));
});

/** Starts a balancer that leads each connection to the gateway that is active when it opens. That one responds with `status`. */
async function startBalancer(test: TestContext) {
  const folder = temporaryFolder(test);
  const options =
    "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=gateway -keyout key -out crt " +
    "-addext subjectAltName=IP:127.0.0.1";
  execFileSync("openssl", options.split(" "), { cwd: folder, stdio: "pipe" });
  const [key, cert] = [readFileSync(join(folder, "key")), readFileSync(join(folder, "crt"))];
  const balancer = { status: 503, connections: new Map<Socket, number>() };
  const server = createServer({ key, cert, keepAliveTimeout: 0 }, (request, response) => {
    const status = balancer.connections.get(request.socket) ?? 500;
    const closes = status === 503 && request.headers["prefer"] !== "keep-alive";
    response.writeHead(status, closes ? { Connection: "close" } : {});
    response.end(JSON.stringify({ code: status === 503 ? "no_quorum" : "forbidden" }));
  });
  server.on("secureConnection", (socket) => balancer.connections.set(socket, balancer.status));
  await once(server.listen(0, "127.0.0.1"), "listening");
  test.after(() => server.close().closeAllConnections());
  const { port } = server.address() as AddressInfo;
  return { balancer, locks: new Locks({ servers: `https://127.0.0.1:${port}`, caFile: join(folder, "crt") }) };
}

void it("kept connections do not hold a client at a gateway that the balancer has left", async (test) => {
  let time = 0;
  test.mock.method(performance, "now", () => time);
  const { balancer, locks } = await startBalancer(test);
  const codesOf = async (count: number) => {
    const code = () => locks.get("a").catch((error: unknown) => (error as RedlockdError).code);
    return [...new Set(await Promise.all(Array.from({ length: count }, code)))];
  };
  for (let call = 0; call < 11; call++) {
    assert.deepEqual(await codesOf(1), ["no_quorum"]);
  }
  assert.deepEqual(await codesOf(20), ["no_quorum"]);
  const opened = balancer.connections.size;

  time += 1000;
  assert.deepEqual(await codesOf(2), ["no_quorum"]);
  assert.equal(balancer.connections.size, opened + 1);

  balancer.status = 403;
  time += 1000;
  assert.deepEqual(await codesOf(1), ["forbidden"]);
  assert.deepEqual(await codesOf(20), ["forbidden"]);
});
