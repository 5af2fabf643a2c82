// Makes the calls of the pressure benchmark with the TypeScript client, whose folder is the argument. See ../callers.py.
import console from "node:console";
import { once } from "node:events";
import { createRequire } from "node:module";
import process from "node:process";
import { createInterface } from "node:readline";

const { Locks } = createRequire(`${process.argv[2]}/`)("redlockd");
const locks = new Locks();

/** @param {string} key */
async function call(key) {
  console.log("started", key);
  const isKept = key.startsWith("held/");
  /** @param {{ signal: AbortSignal }} lease */
  const work = async ({ signal }) => {
    console.log("granted", key);
    if (isKept) {
      await once(signal, "abort");
    }
  };
  try {
    await locks.request(key, { ttl: isKept ? 1000 * Number(process.env.HELD_SECONDS) : 30_000, wait: 5000 }, work);
  } catch {
    console.log("failed", key);
  }
}

createInterface(process.stdin)
  .on("line", call)
  .on("close", () => process.exit());
