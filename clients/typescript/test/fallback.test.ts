import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { type IncomingMessage, type RequestListener, createServer } from "node:http";
import https from "node:https";
import net, { type AddressInfo, type Server, type Socket } from "node:net";
import { join } from "node:path";
import { type TestContext, it } from "node:test";

import { Locks, Unavailable } from "redlockd";

import { temporaryFolder } from "./gateway.ts";

const isFree: RequestListener = (_, response) => response.end(JSON.stringify({ key: "job", state: "free" }));

/** Starts a server that ends with the test, and returns its host and port. */
async function listen(test: TestContext, server: Server): Promise<string> {
  server.on("connection", (socket: Socket) => socket.unref());
  await once(server.listen(0, "127.0.0.1"), "listening");
  test.after(() => server.close());
  return `127.0.0.1:${(server.address() as AddressInfo).port}`;
}

/** Returns a port that refuses connections. It is the local end of a connection, so no other test can get it. */
async function closedPort(test: TestContext): Promise<number> {
  const { port } = new URL(`http://${await listen(test, net.createServer())}`);
  const socket = net.connect({ host: "127.0.0.1", port: Number(port), localAddress: "127.0.0.1" });
  await once(socket, "connect");
  test.after(() => socket.destroy());
  return socket.localPort ?? 0;
}

function setVariable(test: TestContext, name: string, value: string): void {
  process.env[name] = value;
  test.after(() => Reflect.deleteProperty(process.env, name));
}

/** Starts a proxy that responds in place of the gateway, and returns the requests that it gets. */
async function startProxy(test: TestContext, respond = isFree): Promise<IncomingMessage[]> {
  const requests: IncomingMessage[] = [];
  const proxy = createServer(respond).on("request", (request: IncomingMessage) => requests.push(request));
  setVariable(test, "HTTP_PROXY", `http://ada:p%40ss@${await listen(test, proxy)}`);
  return requests;
}

void it("a request that has a direct connection never goes to the proxy", async (test) => {
  const requests = await startProxy(test);
  await new Locks({ servers: `http://${await listen(test, createServer(isFree))}` }).get("job");
  const cutting = createServer((request) => request.socket.destroy());
  await assert.rejects(new Locks({ servers: `http://${await listen(test, cutting)}` }).get("job"), Unavailable);
  assert.equal(requests.length, 0);
});

void it("the proxy is used if no direct connection is possible", async (test) => {
  const requests = await startProxy(test);
  const host = `127.0.0.1:${await closedPort(test)}`;
  await new Locks({ servers: `http://${host}/api` }).get("job");
  assert.equal(requests[0]?.url, `http://${host}/api/locks/job`);
  assert.equal(requests[0].headers.host, host);
  assert.equal(requests[0].headers["proxy-authorization"], `Basic ${btoa("ada:p@ss")}`);
});

void it("no_proxy excludes names, addresses and networks", async (test) => {
  await startProxy(test);
  const port = await closedPort(test);
  for (const [host, list, isExcluded] of [
    ["127.0.0.1", "*", true],
    ["127.0.0.1", "a.example, 127.0.0.1", true],
    ["127.0.0.1", "::1,127.0.0.0/8", true],
    ["127.0.0.1", "0.1,10.0.0.0/8,", false],
    ["localhost", ".LocalHost", true],
    ["localhost", "host", false],
  ] as const) {
    setVariable(test, "NO_PROXY", list);
    const read = new Locks({ servers: `http://${host}:${port}` }).get("job");
    await (isExcluded ? assert.rejects(read, Unavailable) : read);
  }
});

void it("the proxy is preferred until it fails, and its error page is an outage", async (test) => {
  let isBroken = false;
  const requests = await startProxy(test, (request, response) =>
    isBroken ? response.writeHead(403).end("<html>") : isFree(request, response),
  );
  const locks = new Locks({ servers: `http://127.0.0.1:${await closedPort(test)}` });
  await locks.get("job");
  isBroken = true;
  await assert.rejects(locks.get("job"), /^Unavailable: .* answer: over the proxy in HTTP_PROXY: it responded 403$/);
  await assert.rejects(
    locks.get("job"),
    /^Unavailable: .*ECONNREFUSED.*; over the proxy in HTTP_PROXY: it responded 403$/,
  );
  assert.equal(requests.length, 3);
});

void it("a direct connection that hangs is replaced by a tunnel, with the client's certificates", async (test) => {
  const [keyFile, certFile] = ["key", "cert"].map((name) => join(temporaryFolder(test), name)) as [string, string];
  const newKey = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", keyFile];
  const subject = ["-subj", "/CN=gateway", "-addext", "subjectAltName=IP:127.0.0.1", "-out", certFile];
  execFileSync("openssl", ["req", "-x509", ...newKey, ...subject], { stdio: "pipe" });
  const [key, cert] = [readFileSync(keyFile), readFileSync(certFile)];
  const gateway = await listen(test, https.createServer({ key, cert, ca: cert, requestCert: true }, isFree));

  const tunnels: unknown[] = [];
  const proxy = createServer().on("connect", (request: IncomingMessage, socket: Socket) => {
    tunnels.push(request.url);
    const upstream = net.connect(Number(gateway.split(":")[1]), "127.0.0.1").unref();
    socket.on("error", () => upstream.destroy());
    upstream.on("error", () => socket.destroy());
    socket.write("HTTP/1.1 200 OK\r\n\r\n");
    socket.pipe(upstream).pipe(socket);
  });
  setVariable(test, "https_proxy", await listen(test, proxy));

  const silent = await listen(
    test,
    net.createServer((socket) => socket.on("error", () => undefined)),
  );
  const locks = new Locks({ servers: `https://${silent}`, caFile: certFile, certFile, keyFile });
  assert.equal((await locks.get("job")).state, "free");
  await locks.get("job");
  assert.deepEqual(tunnels, [silent]);
  await assert.rejects(new Locks({ servers: `https://${gateway}` }).get("job"), /https_proxy: self-signed certificate/);
});
