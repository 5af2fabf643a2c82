// Times cycles of the TypeScript client, whose folder is the argument. See ../kinds.py.
import console from "node:console";
import http from "node:http";
import https from "node:https";
import { createRequire } from "node:module";
import { performance } from "node:perf_hooks";
import process from "node:process";
import { createInterface } from "node:readline";

/** @typedef {{ plain: boolean, keys: string[], shared: boolean, limit: number | null, metadata: Record<string, string> }} Order */

const { Locks } = createRequire(`${process.argv[2]}/`)("redlockd");
const locks = new Locks();
const server = process.env.REDLOCKD_SERVER ?? "";
const library = server.startsWith("https:") ? https : http;
const agent = new library.Agent({ keepAlive: true });

/**
 * @param {string} method
 * @param {string} url
 * @param {Record<string, string>} headers
 * @returns {Promise<{ lease_id: string }>}
 */
function send(method, url, headers) {
  return new Promise((resolve, reject) => {
    const request = library.request(url, { method, headers, agent }, (response) => {
      let body = "";
      response.on("data", (piece) => (body += piece));
      response.on("end", () => (response.statusCode === 200 ? resolve(JSON.parse(body)) : reject(new Error(body))));
    });
    request.on("error", reject).end();
  });
}

/** @param {Order} order */
async function cycle({ plain, keys, shared, limit, metadata }) {
  if (plain) {
    const url = `${server}/locks/${keys[0]}`;
    const lease = await send("POST", url, {});
    await send("DELETE", url, { "Lease-Id": lease.lease_id });
    return;
  }
  const options = { mode: shared ? "shared" : undefined, limit: limit ?? undefined, metadata };
  await locks.request(keys.length > 1 ? keys : keys[0], options, () => {});
}

for await (const line of createInterface(process.stdin)) {
  const order = JSON.parse(line);
  const times = new Float64Array(order.cycles);
  for (const index of times.keys()) {
    const begun = performance.now();
    await cycle(order);
    times[index] = performance.now() - begun;
  }
  console.log(Math.round(1000 * (times.sort().at(times.length / 2) ?? NaN)));
}
