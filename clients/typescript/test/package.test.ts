import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { after, before, describe, it } from "node:test";

import { Gateway, withProgram } from "./gateway.ts";

const JEST_TEST = `
const { setTimeout: sleep } = require("node:timers/promises");
const { Locked, Locks, Lost } = require("redlockd");
const { FakeGateway } = require("redlockd/testing");

test("a held lock is refused, and a lost one is reported", async () => {
  const gateway = new FakeGateway();
  const locks = new Locks({ fetch: gateway.fetch });
  const request = locks.request("job", { ttl: 3000 }, async (lease) => {
    await expect(locks.acquire("job", { wait: 0 })).rejects.toBeInstanceOf(Locked);
    gateway.take("job");
    await sleep(60_000, undefined, { signal: lease.signal });
  });
  await expect(request).rejects.toBeInstanceOf(Lost);
}, 60_000);

test("a held lock is refused under fake timers", async () => {
  jest.useFakeTimers();
  const gateway = new FakeGateway();
  const locks = new Locks({ fetch: gateway.fetch });
  gateway.hold("job");
  expect(await locks.request("job", { ifAvailable: true }, (lease) => lease)).toBe(null);
  const waiting = locks.acquire("job", { wait: 10_000 }).catch((error) => error);
  await jest.advanceTimersByTimeAsync(15_000);
  expect(await waiting).toBeInstanceOf(Locked);
}, 20_000);

afterEach(() => jest.useRealTimers());

test("a real gateway grants a lock", async () => {
  expect(await new Locks().request("job", (lease) => lease.name)).toBe("job");
}, 60_000);
`;

const TYPED = `
import { type Lease, Locks } from "redlockd";
import { FakeGateway } from "redlockd/testing";

export const lease: Promise<Lease> = new Locks({ fetch: new FakeGateway().fetch }).acquire("job");
`;

const BOTH_WAYS = `
import { createRequire } from "node:module";
import * as imported from "redlockd";

const required = createRequire(import.meta.url)("redlockd");
class Own extends imported.Locked {}
const error = new required.Locked("", "locked");
const kinds = [imported.Locked, imported.RedlockdError, imported.Lost, Own];
console.log(imported.Locks === required.Locks, ...kinds.map((kind) => error instanceof kind), new Own() instanceof Own);
`;

void describe("The packed file, installed in an empty project,", () => {
  const folder = mkdtempSync(join(tmpdir(), "redlockd-"));
  const write = (name: string, text: string) => writeFileSync(join(folder, name), text);
  const tool = (name: string) => resolve("node_modules/.bin", name);
  const run = (command: string, options: string[], variables = {}) =>
    new Promise<string>((resolve, reject) => {
      execFile(command, options, { cwd: folder, env: { ...process.env, ...variables } }, (error, output) => {
        if (error) {
          reject(new Error(error.message + output));
        }
        resolve(output);
      });
    });
  const [, example = ""] = /```js\n(.*?)```/s.exec(readFileSync("README.md", "utf8")) ?? [];
  let packed = "";

  before(async () => {
    packed = (await run("npm", ["pack", "--ignore-scripts", "--silent", resolve(".")])).trim();
    write("package.json", "{}");
    await run("npm", ["install", "--offline", "--no-audit", "--silent", `./${packed}`]);
  });
  after(() => rmSync(folder, { recursive: true }));

  void it("runs the example of the README", withProgram, async (test) => {
    const { url } = await Gateway.start(test);
    write("example.mjs", example);
    const output = await run("node", ["example.mjs"], { REDLOCKD_SERVER: url });
    assert.match(output, /^The lock is ours. Its fencing token is \d+\n$/);
  });

  void it("works in Jest with default settings", withProgram, async (test) => {
    const { url } = await Gateway.start(test);
    write("locks.test.js", JEST_TEST);
    await run(tool("jest"), ["--cacheDirectory", join(folder, "cache")], { REDLOCKD_SERVER: url });
  });

  void it("has the same errors for import and require", async () => {
    write("both.mjs", BOTH_WAYS);
    assert.equal(await run("node", ["both.mjs"]), "true true true false false true\n");
    const withTwoCopies = await run("node", ["--no-experimental-require-module", "both.mjs"]);
    assert.equal(withTwoCopies, "false true true false false true\n");
  });

  for (const [module, moduleResolution, files] of [
    ["commonjs", "node10", ["typed.ts"]],
    ["node16", "node16", ["typed.ts", "example.mts"]],
    ["nodenext", "nodenext", ["typed.ts", "example.mts"]],
    ["esnext", "bundler", ["typed.ts"]],
  ] as const) {
    void it(`compiles with the module ${module} and the resolution ${moduleResolution}`, async () => {
      write("typed.ts", TYPED);
      write("example.mts", example);
      // Programs for browsers have no types of Node.js.
      const target = { module, moduleResolution, target: "es2022", lib: ["es2022", "dom"], types: [] };
      const checks = { strict: true, exactOptionalPropertyTypes: true, skipDefaultLibCheck: true };
      const compilerOptions = { ...target, ...checks, noEmit: true, ignoreDeprecations: "6.0" };
      write("tsconfig.json", JSON.stringify({ compilerOptions, files }));
      // TypeScript 7 lacks the resolution node10.
      await run(tool(moduleResolution === "node10" ? "tsc6" : "tsc"), []);
    });
  }

  void it("passes publint", async () => {
    await run(tool("publint"), ["run", packed, "--strict"]);
  });

  void it("passes arethetypeswrong", async () => {
    await run(tool("attw"), [packed, "--no-definitely-typed"]);
  });
});
