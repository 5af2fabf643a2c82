// Runs the conformance cases: ../conformance/run.py node conformance/driver.mjs
import { readFileSync } from "node:fs";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";

import { Locked, Locks, Lost, RedlockdError } from "redlockd";

const clients = new Map();
const outcomes = {};

function clientOf({ servers, token_file: tokenFile, ca_file: caFile }) {
  const client = clients.get(servers) ?? new Locks({ servers, tokenFile, caFile });
  clients.set(servers, client);
  return client;
}

function isLost(lease) {
  try {
    lease.check();
    return false;
  } catch (error) {
    return error instanceof Lost;
  }
}

async function run({ name, keys = name, work, yields, cancel, shared, ttl, wait, limit, ...rest }) {
  const start = performance.now();
  const outcome = { result: "done" };
  const options = {
    ttl,
    wait,
    limit,
    mode: shared ? "shared" : "exclusive",
    signal: rest.signal ?? (cancel && AbortSignal.timeout(cancel)),
  };
  try {
    let held;
    const use = async (lease) => {
      held = lease;
      outcome.token = lease.token;
      await new Promise((resolve) => {
        setTimeout(resolve, work);
        lease.signal.addEventListener("abort", resolve);
        if (yields) {
          lease.releaseRequested.addEventListener("abort", resolve);
        }
      });
      if (rest.hand_over !== undefined) {
        const result = await lease.handOver().catch((error) => error.name.toLowerCase());
        await sleep(rest.hand_over, undefined, { signal: lease.signal });
        outcome.hand_over = { result, is_held: !isLost(lease) };
      }
    };
    const locks = clientOf(rest);
    if (rest.delay !== undefined) {
      await sleep(rest.delay);
    }
    if ("take_over" in rest) {
      await locks.takeOver(keys, rest.take_over, options, use);
    } else {
      await locks[rest.lead ? "lead" : "request"](keys, options, use);
    }
    outcome.slot = held.slot;
    if (rest.check_after_release) {
      outcome.is_lost = isLost(held);
      outcome.is_signalled = held.signal.aborted;
    }
  } catch (error) {
    outcome.error = error.message;
    const owner = error instanceof Locked ? ` by ${error.holder.owner}` : "";
    outcome.result = error instanceof RedlockdError ? error.name.toLowerCase() + owner : "cancelled";
  }
  outcomes[name] = { ...outcome, ms: Math.round(performance.now() - start) };
}

/** Starts or cancels a case for each line of the input, and prints each outcome when it is known. */
async function interact() {
  const controllers = new Map();
  for await (const line of createInterface(process.stdin)) {
    const fields = JSON.parse(line);
    const { name } = fields;
    if (name === undefined) {
      controllers.get(fields.cancel_now).abort();
    } else {
      controllers.set(name, new AbortController());
      const signal = fields.cancel && controllers.get(name).signal;
      void run({ ...fields, signal }).then(() => console.log(JSON.stringify({ [name]: outcomes[name] })));
    }
  }
}

async function runTable(file) {
  const cases = JSON.parse(readFileSync(file, "utf8"));
  // The first connection to each gateway takes some milliseconds of work, and the cases measure times.
  const servers = [...new Set(cases.map((fields) => fields.servers))];
  await Promise.all(cases.map((fields) => sleep(20 * servers.indexOf(fields.servers)).then(() => run(fields))));
  console.log(JSON.stringify(outcomes));
}

await (process.argv[2] === "-" ? interact() : runTable(process.argv[2]));
