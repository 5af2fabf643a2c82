import { once } from "node:events";
import http, { type ClientRequest, type IncomingMessage, type RequestOptions } from "node:http";
import https from "node:https";
import { BlockList, isIP } from "node:net";
import type { Duplex } from "node:stream";
import tls from "node:tls";
import { urlToHttpOptions } from "node:url";

import { withPoolForWaits } from "./pools.js";

/** How long a proxy may take to open a tunnel. */
const TUNNEL_TIMEOUT = 5000;

/** An HTTP proxy that the environment names. */
export interface Proxy {
  /** The name of the variable, for errors. Its value may contain a password. */
  variable: string;
  url: URL;
}

/** Returns the proxy for a gateway, unless there is none, `no_proxy` excludes the gateway, or it is no HTTP or HTTPS proxy. */
export function proxyFor(gateway: URL): Proxy | undefined {
  const own = `${gateway.protocol.slice(0, -1)}_proxy`;
  const variable = [own, own.toUpperCase(), "all_proxy", "ALL_PROXY"].find((name) => process.env[name]);
  if (variable === undefined || isExcluded(gateway.hostname.replace(/^\[|\]$/g, ""))) {
    return undefined;
  }
  const value = process.env[variable] ?? "";
  const url = URL.parse(value.includes("://") ? value : `http://${value}`);
  return url?.protocol === "http:" || url?.protocol === "https:" ? { variable, url } : undefined;
}

/** Returns whether `no_proxy` has `*`, the host, a domain above it, or a network with its address. */
function isExcluded(host: string): boolean {
  const entries = (process.env["no_proxy"] || process.env["NO_PROXY"] || "").toLowerCase().split(",");
  const matches = (entry: string) =>
    isIP(host) ? isInNetwork(host, entry) : `.${host}`.endsWith(`.${entry.replace(/^\./, "")}`);
  return entries.map((entry) => entry.trim()).some((entry) => entry === "*" || (entry !== "" && matches(entry)));
}

function isInNetwork(address: string, entry: string): boolean {
  const [family, size] = isIP(address) === 4 ? (["ipv4", 32] as const) : (["ipv6", 128] as const);
  const [network = "", bits = size] = entry.split("/");
  try {
    const list = new BlockList();
    list.addSubnet(network, Number(bits), family);
    return list.check(address, family);
  } catch {
    return false; // The entry is a name, or an address of the other family.
  }
}

const plain = withPoolForWaits(new http.Agent({ keepAlive: true }));
const secure = withPoolForWaits(new https.Agent({ keepAlive: true }));

/** Starts a request to the proxy itself. Its `path` and its header `Host` name the gateway. */
export function requestTo({ url }: Proxy, options: RequestOptions & { headers: object }): ClientRequest {
  const { hostname, port, auth } = urlToHttpOptions(url);
  const credentials = auth ? { "Proxy-Authorization": `Basic ${Buffer.from(auth).toString("base64")}` } : {};
  const all = { ...options, hostname, port, headers: Object.assign({}, options.headers, credentials) };
  // Without `servername`, Node.js would expect the name in `Host` in the certificate of the proxy.
  return url.protocol === "https:"
    ? https.request({ ...all, agent: secure, servername: isIP(hostname ?? "") ? "" : url.hostname })
    : http.request({ ...all, agent: plain });
}

/**
 * Reaches HTTPS gateways through a tunnel of the proxy. TLS runs from end to end, so the proxy sees
 * no API token.
 *
 * The agent's own option `proxyEnv` words its errors differently in each runtime, and in Deno 2.9
 * cannot reach an HTTPS proxy by its IP address.
 */
export class TunnelAgent extends https.Agent {
  readonly #proxy: Proxy;

  constructor(proxy: Proxy, options: https.AgentOptions) {
    super(options);
    this.#proxy = proxy;
  }

  override createConnection(options: RequestOptions, done?: (error: Error | null, socket: Duplex) => void): undefined {
    const host = options.host ?? "";
    const path = `${isIP(host) === 6 ? `[${host}]` : host}:${String(options.port)}`;
    const open = async () => {
      const request = requestTo(this.#proxy, { method: "CONNECT", path, headers: { Host: path } });
      const timer = setTimeout(() => request.destroy(new Error("it opened no tunnel in time")), TUNNEL_TIMEOUT);
      const opened = once(request.end(), "connect").finally(() => clearTimeout(timer));
      const [{ statusCode = 0 }, socket] = (await opened) as [IncomingMessage, Duplex];
      if (statusCode !== 200) {
        socket.destroy();
        throw new Error(`it responded ${statusCode}`);
      }
      const secure = tls.connect({ ...(options as tls.ConnectionOptions), socket }).unref();
      // A request that has ended cannot close a socket that it never got, so that keeps no process alive either.
      const limit = setTimeout(() => secure.destroy(new Error("TLS did not start in time")), TUNNEL_TIMEOUT).unref();
      // With Node.js 26, a request that is written during the handshake sometimes fails with "socket hang up".
      await once(secure, "secureConnect").finally(() => clearTimeout(limit));
      return secure.ref();
    };
    open().then((socket) => done?.(null, socket), done as (error: unknown) => void);
    return undefined;
  }
}
