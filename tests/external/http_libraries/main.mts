// Uses a lock through each HTTP library of Node.js, with its default settings.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { test } from 'node:test';

import axios, { type AxiosError } from 'axios';
import { EventSource } from 'eventsource';
import got, { type HTTPError as GotError } from 'got';
import ky, { type HTTPError as KyError } from 'ky';
import superagent, { type ResponseError } from 'superagent';

const locks = `${process.argv[2]}/locks`;

type Body = Record<string, unknown>;
type Problem = { status: number; holder: { owner: string } };

interface Library {
  send(method: 'POST' | 'PUT' | 'DELETE', url: string, options?: Body): Promise<Body>;
  /** Returns the answer inside an error that `send` has thrown. */
  problem(error: unknown): Problem | undefined;
}

const libraries: Record<string, Library> = {
  axios: {
    send: async (method, url, data) => (await axios(url, { method, data })).data,
    problem: (error: AxiosError<Problem>) => error.response?.data,
  },
  got: {
    send: (method, url, json) => got(url, { method, json }).json(),
    problem: (error: GotError) => JSON.parse(error.response.body as string),
  },
  ky: {
    send: (method, url, json) => ky(url, { method, json }).json(),
    problem: (error: KyError<Problem>) => error.data as Problem,
  },
  superagent: {
    send: async (method, url, options) => (await superagent(method, url).send(options)).body,
    problem: (error: ResponseError) => error.response?.body,
  },
};

for (const [name, { send, problem }] of Object.entries(libraries)) {
  await test(`${name} acquires, is refused, extends, releases and waits`, async () => {
    const url = `${locks}/${name}`;
    const { lease_id, ttl_ms, fencing_token } = await send('POST', url, { ttl: '20s', owner: 'Zoë' });
    assert.equal(ttl_ms, 20_000);

    const refusal = await send('POST', url).then(() => assert.fail('the second acquire did not throw'), problem);
    assert.equal(refusal?.status, 423);
    assert.equal(refusal.holder.owner, 'Zoë');

    assert.equal((await send('PUT', url, { lease_id, ttl: '40s' })).ttl_ms, 40_000);
    assert.equal((await send('DELETE', url, { lease_id, fencing_token })).released, true);

    const expiring = await send('POST', url, { ttl: '1s' });
    const awaited = await send('POST', url, { wait: '20s' });
    assert(Number(expiring.fencing_token) < Number(awaited.fencing_token));
  });
}

await test('EventSource holds a lock until it is closed', async () => {
  const url = `${locks}/eventsource`;
  const source = new EventSource(url, { fetch: (input, init) => fetch(input, { ...init, method: 'POST' }) });
  try {
    await once(source, 'acquired');
    assert.equal((await got(url).json<Body>()).state, 'held');
  } finally {
    source.close();
  }
  assert.equal((await got(`${url}?wait=10s`).json<Body>()).state, 'free');
});
