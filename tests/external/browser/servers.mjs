// Starts the servers of the browser tests.
import assert from 'node:assert/strict';
import { randomInt } from 'node:crypto';
import { createSocket } from 'node:dgram';
import { once } from 'node:events';
import { createServer } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';

/** Returns a port that no other test gets until this process ends. See "Ports" in tests/README.md. */
export async function freePort() {
  for (let attempt = 0; attempt < 100; attempt++) {
    const [port, claim, probe] = [randomInt(30_000, 32_700), createSocket('udp4').unref(), createServer()];
    try {
      await once(claim.bind(port, '127.0.0.1'), 'listening');
      await once(probe.listen(port, '127.0.0.1'), 'listening');
      await once(probe.close(), 'close');
      return String(port);
    } catch {
      claim.close();
    }
  }
  throw new Error('no port is free');
}

/** Retries `check` until it returns true. @param {string} what @param {() => Promise<boolean>} check */
export async function eventually(what, check) {
  for (const end = Date.now() + 20_000; Date.now() < end; await sleep(50)) {
    if (await check().catch(() => false)) return;
  }
  assert.fail(`timed out: ${what}`);
}

/**
 * Starts a gateway with `run`, and returns its URL when `path` responds.
 * @param {(program: string, ...options: string[]) => unknown} run @param {string} program @param {string[]} options
 */
export async function launchGateway(run, program, options, path = 'readyz') {
  const address = `127.0.0.1:${await freePort()}`;
  run(program, '--listen', address, ...options);
  await eventually(`${address} responds`, async () => (await fetch(`http://${address}/${path}`)).ok);
  return `http://${address}`;
}
