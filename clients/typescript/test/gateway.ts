import { type ChildProcess, spawn, spawnSync } from "node:child_process";
import { randomInt } from "node:crypto";
import { createSocket } from "node:dgram";
import { once } from "node:events";
import { existsSync, mkdtempSync, rmSync, statSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

// Tests stop gateways, and their requests must not go to the proxy of this machine then.
for (const name of Object.keys(process.env).filter((name) => /_proxy$/i.test(name))) {
  Reflect.deleteProperty(process.env, name);
}

const BUILT = ["release", "debug"]
  .map((profile) => `../../target/${profile}/redlockd`)
  .filter((file) => existsSync(file))
  .sort((one, other) => statSync(other).mtimeMs - statSync(one).mtimeMs);

/** The gateway that tests start: `TEST_REDLOCKD`, or what `cargo build` has built last. */
export const PROGRAM = process.env["TEST_REDLOCKD"] ?? BUILT.at(0);

/** Skips tests that need a gateway, if there is none. */
export const withProgram = { skip: PROGRAM === undefined && "build redlockd first, or set TEST_REDLOCKD" };

const hasRedis = spawnSync("redis-server", ["--version"]).status === 0;
export const withRedis = { skip: withProgram.skip || (!hasRedis && "needs redis-server") };

/** Returns the first result of `look` that is not false. Fails after ten seconds. */
export async function until<T>(look: () => Promise<T | false> | T | false): Promise<T> {
  const start = performance.now();
  while (performance.now() - start < 10_000) {
    const result = await look();
    if (result !== false) {
      return result;
    }
    await sleep(20);
  }
  throw new Error(`not within 10 s: ${look.toString()}`);
}

/** Waits until `signal` is aborted. Returns at once if it already is, because the event fires only once. */
export async function untilAborted(signal: AbortSignal): Promise<void> {
  if (!signal.aborted) {
    await once(signal, "abort");
  }
}

/** Returns a port that no other test gets until this process ends. See "Ports" in tests/README.md. */
export async function freePort(): Promise<number> {
  for (let attempt = 0; attempt < 100; attempt++) {
    const [port, claim, probe] = [randomInt(30_000, 32_700), createSocket("udp4").unref(), createServer()];
    try {
      await once(claim.bind(port, "127.0.0.1"), "listening");
      await once(probe.listen(port, "127.0.0.1"), "listening");
      await once(probe.close(), "close");
      return port;
    } catch {
      claim.close();
    }
  }
  throw new Error("no port is free");
}

export function temporaryFolder(test: TestContext): string {
  const folder = mkdtempSync(join(tmpdir(), "redlockd-"));
  test.after(() => {
    rmSync(folder, { recursive: true, force: true });
  });
  return folder;
}

/** A real gateway that ends with its test. */
export class Gateway {
  url = "";
  #process: ChildProcess | undefined;
  #arguments: string[] = [];

  /** Starts a gateway with one node inside, or with the given Redis servers. */
  static async start(test: TestContext, options: string[] = []): Promise<Gateway> {
    const gateway = new Gateway();
    const port = await freePort();
    const isTls = options.includes("--tls-cert-file");
    const nodes = options.includes("--node") ? [] : ["--data-dir", temporaryFolder(test)];
    gateway.url = `${isTls ? "https" : "http"}://127.0.0.1:${port}`;
    gateway.#arguments = ["--listen", `127.0.0.1:${port}`, "--drain-delay", "0s", ...nodes, ...options];
    test.after(() => gateway.kill());
    await gateway.restart();
    return gateway;
  }

  async restart(): Promise<void> {
    this.#process = spawn(PROGRAM ?? "", this.#arguments, { stdio: "ignore", env: {} });
    const port = Number(new URL(this.url).port);
    const isTls = this.url.startsWith("https:");
    // With TLS the gateway refuses a plain request, or cuts the connection. Both show that it listens.
    const isReady = () => fetch(`http://127.0.0.1:${port}/readyz`).then(({ ok }) => ok || isTls);
    await until(() => isReady().catch((error: unknown) => !String((error as Error).cause).includes("ECONNREFUSED")));
  }

  async kill(signal: NodeJS.Signals = "SIGKILL"): Promise<void> {
    const process = this.#process;
    if (process?.exitCode === null && process.signalCode === null) {
      process.kill(signal);
      await once(process, "exit");
    }
  }

  freeze(): void {
    this.#process?.kill("SIGSTOP");
  }

  thaw(): void {
    this.#process?.kill("SIGCONT");
  }

  /** Takes a lock by force, or asks its holder first. */
  async force(name: string, reason: string, askFirst = false): Promise<void> {
    const anyHolder = { fencing_token: String(Number.MAX_SAFE_INTEGER), exact: "false" };
    const query = new URLSearchParams({ force: "true", ...anyHolder, reason, ...(askFirst && { ask_first: "true" }) });
    const answer = await fetch(`${this.url}/locks/${name}?${query.toString()}`, { method: "DELETE" });
    if (!answer.ok) {
      throw new Error(await answer.text());
    }
  }
}

/** Starts three Redis servers and gateways on top of them. */
export async function startCluster(test: TestContext, gateways: number): Promise<Gateway[]> {
  const nodes = await Promise.all(
    [1, 2, 3].map(async () => {
      const port = String(await freePort());
      const redis = spawn("redis-server", ["--port", port, "--save", "", "--dir", temporaryFolder(test)], {
        stdio: "ignore",
      });
      test.after(() => redis.kill("SIGKILL"));
      return ["--node", `redis://127.0.0.1:${port}`];
    }),
  );
  const initialize = () => spawnSync(PROGRAM ?? "", ["init", ...nodes.flat()], { env: {} }).status === 0;
  await until(initialize);
  return Promise.all(Array.from({ length: gateways }, () => Gateway.start(test, nodes.flat())));
}
