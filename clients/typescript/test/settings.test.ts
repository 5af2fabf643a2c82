import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { type IncomingMessage, createServer } from "node:http";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { type TestContext, it } from "node:test";

import { Locks, Refused, Unavailable } from "redlockd";
import { FakeGateway } from "redlockd/testing";

import { Gateway, PROGRAM, withProgram } from "./gateway.ts";

const FREE = JSON.stringify({ key: "job", state: "free" });

/** Starts a server that answers every request in the same way, and notes the requests. */
async function startServer(test: TestContext, status = 200, body = FREE): Promise<[string, IncomingMessage[]]> {
  const requests: IncomingMessage[] = [];
  const server = createServer((request, response) => {
    requests.push(request);
    response.writeHead(status).end(body);
  });
  server.listen(0, "127.0.0.1");
  await once(server, "listening");
  test.after(() => {
    server.close();
    server.closeAllConnections();
  });
  return [`http://127.0.0.1:${(server.address() as { port: number }).port}`, requests];
}

function folderOf(test: TestContext): string {
  const folder = mkdtempSync(join(tmpdir(), "redlockd-"));
  test.after(() => {
    rmSync(folder, { recursive: true });
  });
  return folder;
}

void it("the environment names gateway and token", async (test) => {
  const [url, requests] = await startServer(test);
  const file = join(folderOf(test), "token");
  const tokenSent = async (settings = {}) => {
    await new Locks(settings).get("job");
    return requests.at(-1)?.headers.authorization;
  };
  test.after(() => {
    for (const name of ["REDLOCKD_SERVER", "REDLOCKD_TOKEN", "REDLOCKD_TOKEN_FILE"]) {
      Reflect.deleteProperty(process.env, name);
    }
  });
  process.env["REDLOCKD_SERVER"] = `${url}/ ,`;
  assert.equal(await tokenSent(), undefined);
  process.env["REDLOCKD_TOKEN"] = ' "first" ';
  assert.equal(await tokenSent(), "Bearer first");
  process.env["REDLOCKD_TOKEN_FILE"] = file;
  writeFileSync(file, "second\n");
  assert.equal(await tokenSent(), "Bearer second");
  assert.equal(await tokenSent({ token: "third" }), "Bearer third");
  assert.equal(await tokenSent({ token: () => Promise.resolve("fourth") }), "Bearer fourth");
});

void it("an error names a token file that is not text", async (test) => {
  const [servers] = await startServer(test);
  const tokenFile = join(folderOf(test), "token");
  writeFileSync(tokenFile, "secret\x8b", "latin1");
  await assert.rejects(
    new Locks({ servers, tokenFile }).get("job"),
    (error: Error) => error.message.includes(tokenFile) && !error.message.includes("secret"),
  );
});

void it("a token that cannot be sent is never shown", async (test) => {
  const [servers, requests] = await startServer(test);
  for (const token of ["secret\nsecret", () => "", () => Promise.reject(new Error("no such file"))]) {
    await assert.rejects(new Locks({ servers, token }).get("job"), (error) => {
      assert(error instanceof Unavailable);
      assert.equal(error.code, "no_token");
      assert.doesNotMatch(error.stack ?? "", /secret\nsecret/);
      return true;
    });
  }
  assert.equal(requests.length, 0);
});

void it("wrong addresses are refused at once", () => {
  for (const servers of [
    "localhost:8080",
    "127.0.0.1",
    "ftp://a.example",
    "http://a.example/?a=b",
    "http://u:p@a.example",
  ]) {
    assert.throws(() => new Locks({ servers }), /^TypeError: servers: write each address as an http or https URL/);
  }
});

void it("a gateway can be below a path", async (test) => {
  const [url, requests] = await startServer(test);
  for (const servers of [`${url}/locks-api`, `${url}/locks-api/`]) {
    await new Locks({ servers }).get("jobs/7");
    assert.equal(requests.at(-1)?.url, "/locks-api/locks/jobs/7");
    const locks = new Locks({ servers, fetch: new FakeGateway().fetch });
    assert.equal(await locks.request("locks/7", (lease) => lease.name), "locks/7");
  }
});

void it("the User-Agent has the version of package.json", async (test) => {
  const [servers, requests] = await startServer(test);
  const { version } = JSON.parse(readFileSync("package.json", "utf8")) as { version: string };
  for (const settings of [{ servers }, { servers, fetch }]) {
    await new Locks(settings).get("job");
    assert.equal(requests.at(-1)?.headers["user-agent"], `redlockd-typescript/${version}`);
  }
});

void it("answers that do not come from a gateway", async (test) => {
  const [page] = await startServer(test, 200, "<html>");
  await assert.rejects(new Locks({ servers: page }).acquire("job", { wait: 0 }), Unavailable);
  const [empty] = await startServer(test, 200, "{}");
  await assert.rejects(new Locks({ servers: empty }).acquire("job", { wait: 0 }), Unavailable);
  const [missing] = await startServer(test, 404, "<html>");
  await assert.rejects(new Locks({ servers: missing }).acquire("job"), Refused);
});

void it("an own CA, a client certificate and a token", withProgram, async (test) => {
  const folder = folderOf(test);
  const path = (name: string) => join(folder, name);
  const certificate = (name: string, extensions: string[], issuer: string[] = []) => {
    const key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", path(`${name}.key`)];
    const subject = ["-subj", `/CN=${name}`, "-days", "2", "-out", path(`${name}.crt`)];
    const options = extensions.flatMap((extension) => ["-addext", extension]);
    execFileSync("openssl", ["req", "-x509", ...key, ...subject, ...options, ...issuer], { stdio: "pipe" });
  };
  const notCa = "basicConstraints=critical,CA:FALSE";
  certificate("server", ["subjectAltName=IP:127.0.0.1", notCa]);
  certificate("ca", []);
  certificate("client", ["subjectAltName=DNS:client", notCa], ["-CA", path("ca.crt"), "-CAkey", path("ca.key")]);
  const newToken = ["token", "new", "--name", "ada", "--allow", "*:", "--file", path("tokens.toml")];
  writeFileSync(path("token"), execFileSync(PROGRAM ?? "", newToken, { env: {} }));
  const gateway = await Gateway.start(test, [
    ...["--tls-cert-file", path("server.crt"), "--tls-key-file", path("server.key")],
    ...["--tls-client-ca-file", path("ca.crt"), "--tokens-file", path("tokens.toml")],
  ]);

  for (const name of ["client.crt", "client.key"]) {
    writeFileSync(path(name), `\ufeff${readFileSync(path(name), "utf8")}`, "utf16le"); // As PowerShell saves it.
  }
  const files = { certFile: path("client.crt"), keyFile: path("client.key"), tokenFile: path("token") };
  const locks = new Locks({ servers: gateway.url, caFile: path("server.crt"), ...files });
  await locks.request("job", async () => {
    assert.equal((await locks.get("job")).holders[0]?.owner, "ada");
  });
  await assert.rejects(new Locks({ servers: gateway.url, ...files }).get("job"), /self-signed certificate/);
  const token = readFileSync(path("token"), "utf8").trim().slice(0, -1);
  await assert.rejects(
    new Locks({ servers: gateway.url, caFile: path("server.crt"), ...files, token }).acquire("job"),
    Refused,
  );
});
