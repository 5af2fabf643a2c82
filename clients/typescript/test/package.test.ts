import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { it } from "node:test";

import { Gateway, withProgram } from "./gateway.js";

void it("the packed file works in an empty folder", withProgram, async (test) => {
  const folder = mkdtempSync(join(tmpdir(), "redlockd-"));
  test.after(() => {
    rmSync(folder, { recursive: true });
  });
  const { url } = await Gateway.start(test);
  const run = (command: string, ...options: string[]) =>
    execFileSync(command, options, { cwd: folder, encoding: "utf8", env: { ...process.env, REDLOCKD_SERVER: url } });

  run("npm", "pack", "--ignore-scripts", "--silent", resolve("."));
  writeFileSync(join(folder, "package.json"), "{}");
  run("npm", "install", "--offline", "--no-audit", "--silent", "./redlockd-0.2.0.tgz");

  const [, example] = /```js\n(.*?)```/s.exec(readFileSync("README.md", "utf8")) ?? [];
  writeFileSync(join(folder, "example.mjs"), example ?? "");
  assert.match(run("node", "example.mjs"), /^The lock is ours. Its fencing token is \d+\n$/);
  assert.equal(
    run("node", "-p", 'typeof require("redlockd").Locks + typeof require("redlockd/testing").FakeGateway'),
    "functionfunction\n",
  );

  // Programs for browsers have no types of Node.js.
  writeFileSync(join(folder, "example.mts"), example ?? "");
  const target = { module: "nodenext", target: "es2022", lib: ["es2022", "dom"], types: [], noEmit: true };
  const compilerOptions = { ...target, strict: true, exactOptionalPropertyTypes: true };
  writeFileSync(join(folder, "tsconfig.json"), JSON.stringify({ compilerOptions, files: ["example.mts"] }));
  run(resolve("node_modules/.bin/tsc"));
});
