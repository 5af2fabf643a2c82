import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { closeSync, openSync, writeFileSync } from "node:fs";
import { open, stat } from "node:fs/promises";
import { join } from "node:path";
import { it } from "node:test";

import { Locks } from "redlockd";

import { Gateway, PROGRAM, temporaryFolder, until, withProgram } from "./gateway.ts";

/** Runs `work` while every thread of the pool waits for a writer to open the named pipe. */
async function withFullPool(pipe: string, work: () => Promise<void>): Promise<void> {
  execFileSync("mkfifo", [pipe]);
  const readers = Array.from({ length: Number(process.env["UV_THREADPOOL_SIZE"] ?? 4) }, () => open(pipe));
  const probe = stat(pipe).then(() => assert.fail("the pool is not full"));
  try {
    await Promise.race([work(), probe]);
  } finally {
    const writer = openSync(pipe, "r+");
    await Promise.all(readers.map(async (reader) => (await reader).close()));
    closeSync(writer);
  }
}

void it("a full thread pool delays neither a renewal nor a replaced file", withProgram, async (test) => {
  const folder = temporaryFolder(test);
  const run = (program: string, line: string) => execFileSync(program, line.split(" "), { cwd: folder, stdio: "pipe" });
  const [certFile, keyFile, tokenFile] = [join(folder, "crt"), join(folder, "key"), join(folder, "token")];
  run(
    "openssl",
    "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=gateway -keyout key -out crt " +
      "-addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=critical,CA:FALSE",
  );
  const tokens = join(folder, "tokens.toml");
  const newToken = (name: string) =>
    execFileSync(PROGRAM ?? "", ["token", "new", "--name", name, "--allow", "*:", "--file", tokens], { env: {} });
  const [first, second] = [newToken("ada"), newToken("bob")];
  const tls = ["--tls-cert-file", certFile, "--tls-key-file", keyFile];
  const gateway = await Gateway.start(test, [...tls, "--tokens-file", tokens]);
  writeFileSync(tokenFile, first);
  const locks = new Locks({ servers: gateway.url, caFile: certFile, certFile, keyFile, tokenFile });

  const ttl = 5000;
  await locks.request("job", { ttl }, (lease) =>
    withFullPool(join(folder, "pipe"), async () => {
      const firstExpiry = performance.now() + ttl;
      await until(() => lease.check() > 0 && firstExpiry < performance.now());

      writeFileSync(tokenFile, second);
      const { holders } = await locks.request("other", () => locks.get("other"));
      assert.equal(holders[0]?.owner, "bob");
      await lease.release();
      writeFileSync(keyFile, "no key");
      await assert.rejects(locks.get("job"), { name: "Unavailable" });
    }),
  );
});
