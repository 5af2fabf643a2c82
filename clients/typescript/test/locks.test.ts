import assert from "node:assert/strict";
import { type TestContext, describe, it } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { inspect } from "node:util";

import { type Lease, Locked, Locks, Lost, Refused } from "redlockd";
import { FakeGateway } from "redlockd/testing";

import { Gateway, until, untilAborted, withProgram } from "./gateway.ts";

/** What an operator does, at a real gateway or at the fake one. */
interface Operator {
  take(name: string, reason: string): Promise<void> | void;
  askFor(name: string, reason: string): Promise<void> | void;
}

function startFake(): Promise<[Locks, Operator]> {
  const gateway = new FakeGateway();
  return Promise.resolve([new Locks({ fetch: gateway.fetch }), gateway]);
}

async function startReal(test: TestContext): Promise<[Locks, Operator]> {
  const gateway = await Gateway.start(test);
  const operator = {
    take: (name: string, reason: string) => gateway.force(name, reason),
    askFor: (name: string, reason: string) => gateway.force(name, reason, true),
  };
  return [new Locks({ servers: gateway.url }), operator];
}

for (const [kind, start, options] of [
  ["the fake gateway", startFake, {}],
  ["a real gateway", startReal, withProgram],
] as const) {
  void describe(`With ${kind}`, { concurrency: true, ...options }, () => {
    const test = (name: string, run: (locks: Locks, operator: Operator) => Promise<void>) =>
      it(name, async (context) => run(...(await start(context))));

    void test("only the taker releases a lease that was handed over", async (locks) => {
      for (const [names, options] of [
        ["a", {}],
        ["a", { mode: "shared" }],
        ["a", { limit: 2 }],
        [["b", "a"], {}],
      ] as const) {
        const [giver, id] = await locks.request(
          names,
          options,
          async (lease) => [lease, await lease.handOver()] as const,
        );
        assert.throws(() => giver.check(), /handed over/);
        await assert.rejects(giver.handOver(), Lost);
        await assert.rejects(locks.takeOver("another name", id), Lost);
        await assert.rejects(locks.takeOver(names, id, { ...options, signal: AbortSignal.abort() }), {
          name: "AbortError",
        });
        await assert.rejects(locks.takeOver(names, id, options, undefined as never), TypeError);
        const taker = await locks.takeOver(names, id, { ...options, ttl: 60_000 });
        assert.deepEqual([taker.check(), taker.slot, taker.names], [giver.token, giver.slot, giver.names]);
        const printed = inspect([giver, taker], { showHidden: true, getters: true, depth: 5 }) + JSON.stringify(taker);
        assert.ok(!printed.includes(id));
        await taker.release();
        await assert.rejects(taker.handOver(), Lost);
        await assert.rejects(
          locks.takeOver(names, id, options, () => assert.fail("the work has started")),
          Lost,
        );
        assert.equal(giver.signal.aborted, false);
      }
    });

    void test("a leader that has handed over can be stopped, and does not lead again", async (locks) => {
      const stop = new AbortController();
      let isTold = false;
      await locks.lead("handed/1", { signal: stop.signal }, async (lease) => {
        await (await locks.takeOver(lease.name, await lease.handOver())).release();
        stop.abort();
        isTold = lease.signal.aborted;
      });
      assert.ok(isTold);
      const leading = locks.lead("handed/2", async (lease) => {
        await (await locks.takeOver(lease.name, await lease.handOver())).release();
        lease.check();
      });
      await assert.rejects(leading, /handed over/);
    });

    void test("a lease is handed over once, and not after its release or loss", async (locks, operator) => {
      const [twice, released, lost] = await Promise.all([locks.acquire("a"), locks.acquire("b"), locks.acquire("c")]);
      const results = await Promise.allSettled([twice.handOver(), twice.handOver()]);
      const [id = "", ...others] = results.flatMap((result) => (result.status === "fulfilled" ? [result.value] : []));
      assert.deepEqual(others, []);
      assert.equal(await locks.takeOver("a", id, (lease) => lease.token), twice.token);
      await Promise.all([assert.rejects(released.handOver(), Lost), released.release()]);
      await operator.take("c", "it hangs");
      await assert.rejects(lost.handOver(), Lost);
      assert.ok(lost.signal.aborted);
    });

    void test("a lock is held while the callback runs, and its result is returned", async (locks) => {
      const result = await locks.request("orders/42", { owner: "ada", metadata: { job: "7" } }, async (lease) => {
        assert.equal(lease.name, "orders/42");
        assert.equal(lease.mode, "exclusive");
        assert.equal(lease.check(), lease.token);
        assert.deepEqual(lease.headers, { "Fencing-Token": String(lease.token) });
        const { state, holders } = await locks.get("orders/42");
        assert.equal(state, "held");
        assert.equal(holders[0]?.owner, "ada");
        assert.equal(holders[0].token, lease.token);
        assert.deepEqual(holders[0].metadata, { job: "7" });
        return "done";
      });
      assert.equal(result, "done");
      assert.equal((await locks.get("orders/42")).state, "free");
    });

    void test("callers get the lock one after the other, with greater tokens", async (locks) => {
      let inside = 0;
      const tokens: number[] = [];
      const work = async (lease: Lease) => {
        assert.equal(++inside, 1);
        tokens.push(lease.token);
        await sleep(5);
        inside--;
      };
      await Promise.all(Array.from({ length: 12 }, () => locks.request("counter", work)));
      assert.equal(tokens.length, 12);
      assert.deepEqual(
        tokens,
        tokens.toSorted((one, other) => one - other),
      );
    });

    void test("a held lock is refused with its holder, or null", async (locks) => {
      await locks.request("deploy", { owner: "ada" }, async () => {
        assert.equal(await locks.request("deploy", { ifAvailable: true }, (lease) => lease), null);
        await assert.rejects(locks.acquire("deploy", { wait: 0 }), (error) => {
          assert(error instanceof Locked);
          assert.equal(error.message, "deploy is held by ada");
          assert.equal(error.holder?.owner, "ada");
          return true;
        });
        await assert.rejects(locks.acquire("deploy", { wait: 100 }), Locked);
      });
    });

    void test("a wait ends with the reason of its signal, and leaves nothing", async (locks) => {
      const lease = await locks.acquire("deploy");
      const stop = new AbortController();
      const waits = locks.acquire("deploy", { signal: stop.signal });
      const reason = new Error("the user has left");
      setTimeout(() => stop.abort(reason), 100);
      await assert.rejects(waits, reason);
      await assert.rejects(locks.acquire("deploy", { signal: AbortSignal.abort(reason) }), reason);
      await lease.release();
      await locks.request("deploy", { wait: 0 }, () => undefined);
    });

    void test("shared locks, slots and several locks", async (locks) => {
      const readers = await Promise.all([1, 2].map(() => locks.acquire("config", { mode: "shared" })));
      await assert.rejects(locks.acquire("config", { wait: 0 }), Locked);
      assert.equal((await locks.get("config")).holders.length, 2);

      const workers = await Promise.all([1, 2].map(() => locks.acquire("imports", { limit: 2 })));
      assert.deepEqual(workers.map((lease) => lease.slot).sort(), [1, 2]);
      await assert.rejects(locks.acquire("imports", { limit: 2, wait: 0 }), Locked);
      await assert.rejects(locks.acquire("imports", { limit: 3, wait: 0 }), {
        name: "Refused",
        message:
          "imports: limit=3 was given, but the current holders use limit=2. Use the same limit. To change it, see docs/how-to/sharing.md#change-the-limit-of-a-semaphore.",
      });
      const slots = await locks.getSlots("imports");
      assert.equal(slots.limit, 2);
      assert.deepEqual(slots.holders.map(({ slot }) => slot).sort(), [1, 2]);

      const both = await locks.acquire(["account/9", "account/7"]);
      assert.deepEqual(both.names, ["account/7", "account/9"]);
      await assert.rejects(locks.acquire("account/7", { wait: 0 }), Locked);

      const names = [];
      for await (const lock of locks.list("account/")) {
        names.push(lock.name);
      }
      assert.deepEqual(names, ["account/7", "account/9"]);
      for await (const { name } of locks.listSlots()) {
        assert.equal(name, "imports");
      }
      await Promise.all([...readers, ...workers, both].map((lease) => lease.release()));
    });

    void test("a lock that is taken by force aborts the signal, and the request fails", async (locks, operator) => {
      const isLost = (error: unknown) => {
        assert(error instanceof Lost);
        assert.equal(error.message, "deploy was released by force: the disk is full");
        assert.equal(error.ended, "forced");
        assert.equal(error.reason, "the disk is full");
        return true;
      };
      const request = locks.request("deploy", { ttl: 6000 }, async (lease) => {
        await sleep(1200); // Then a request listens.
        const taken = performance.now();
        await operator.take("deploy", "the disk is full");
        await untilAborted(lease.signal);
        assert(performance.now() - taken < 800, "the loss was noticed late");
        assert.throws(() => lease.check(), isLost);
      });
      await assert.rejects(request, isLost);
    });

    void test("a loss is noticed at the release", async (locks, operator) => {
      const takeIt = async () => operator.take("deploy", "test");
      await assert.rejects(locks.request("deploy", takeIt), Lost);
      const mistake = new Error("the work has failed by itself");
      const work = async () => {
        await operator.take("deploy", "test");
        throw mistake;
      };
      await assert.rejects(locks.request("deploy", work), mistake);
    });

    void test("an operator asks for the lock", async (locks, operator) => {
      let asked: unknown;
      await locks.request("deploy", { ttl: 6000 }, async (lease) => {
        asked = operator.askFor("deploy", "an upgrade");
        await untilAborted(lease.releaseRequested);
        assert.match(String(lease.releaseRequested.reason), /an operator asks for it: an upgrade/);
        assert(!lease.signal.aborted);
      });
      await asked;
    });

    void test("a leader takes turns until it is stopped", async (locks, operator) => {
      const stop = new AbortController();
      const turns: number[] = [];
      const leading = locks.lead("leader", { ttl: 3000, signal: stop.signal }, async (lease) => {
        turns.push(lease.token);
        await untilAborted(lease.signal);
        throw new Error("the work was interrupted");
      });
      await until(() => turns.length === 1);
      await operator.take("leader", "test");
      await until(() => turns.length === 2);
      stop.abort();
      await leading;
      assert.equal((await locks.get("leader")).state, "free");
      await assert.rejects(
        locks.lead("leader", () => Promise.reject(new Error("a mistake"))),
        /a mistake/,
      );
    });

    void test("maxLifetime ends a lease that is renewed", async (locks) => {
      const request = locks.request("hanging", { ttl: 4000, maxLifetime: 6000 }, (lease) => untilAborted(lease.signal));
      await assert.rejects(request, /hanging was lost: its maxLifetime is over/);
    });

    void test("a call that is given the signal of a lost lease makes the request reject with the loss", async (locks, operator) => {
      const request = locks.request("slow", async (lease) => {
        await operator.take("slow", "it hangs");
        await sleep(20_000, undefined, { signal: lease.signal });
      });
      await assert.rejects(request, Lost);
      const broken = locks.request("slow", () => Promise.reject(new Error("broken", { cause: new Error("a pipe") })));
      await assert.rejects(broken, /broken/);
    });

    void test("a lease can be released twice, and not used afterwards", async (locks) => {
      const lease = await locks.acquire("deploy");
      await Promise.all([lease.release(), lease.release()]);
      assert.throws(() => lease.check(), /^Lost: deploy was released/);
      assert(!lease.signal.aborted);
    });

    void test("names", async (locks) => {
      const name = "names/with a slash, 100 % and ü?#";
      await locks.request(name, async (lease) => {
        assert.equal(lease.name, name);
        assert.equal((await locks.get(name)).state, "held");
      });
      for (const wrong of ["", ".", "a/../b", "a//b", "a/"]) {
        await assert.rejects(locks.acquire(wrong), Refused);
      }
      await assert.rejects(locks.acquire([]), TypeError);
      await assert.rejects(locks.acquire(["a", "b"], { limit: 2 }), TypeError);
    });
  });
}
