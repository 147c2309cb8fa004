// Callbacks that ask for their own locks.

import assert from "node:assert/strict";
import { after, test } from "node:test";
import { type LockOptions, type Locks, type SetMember, Wardlock } from "wardlock";
import { startCluster } from "wardlock/testing";

const cluster = await startCluster({ args: ["--shards", "1"] });
const client = new Wardlock(cluster.url, { ttl: 600_000 });
after(() => client.close().then(cluster.close));

type Ask = [target: string | SetMember[], options?: LockOptions];

/** Takes each lock inside the callback of the one before. Returns `ok` or the code of the error. */
async function nest(locks: Locks, ...asks: Ask[]): Promise<string> {
  const [target, options] = asks[0] ?? [];
  if (!target) return "ok";
  const inner = () => nest(locks, ...asks.slice(1));
  return locks.request(target as string, { wait: 20_000, ...options }, inner).catch(({ code }) => code);
}

const shared = { mode: "shared" } as const;
const tree = (mode?: LockOptions["mode"]) => ({ hierarchy: true, mode });
const permit: Ask = ["permits", { permits: 2 }];

const CASES: [expected: string, ...Ask[]][] = [
  ["already-held", ["a"], ["b"], ["a"]],
  ["already-held", ["a", shared], ["a"]],
  ["already-held", [["a", "b"]], [["c", "b"]]],
  ["already-held", permit, permit, permit],
  ["already-held", ["{t}", tree()], ["{t}/a", tree("shared")]],
  ["already-held", ["{t}/a", tree()], ["{t}", tree("shared")]],
  ["held", ["a"], ["a", { wait: 0 }]],
  ["ok", ["a", shared], ["a", shared]],
  ["ok", permit, permit],
  ["ok", ["a"], ["a/b"]],
  ["ok", ["{t}/a", tree()], ["{t}/ab", tree()]],
  ["ok", ["{t}", tree("intent-exclusive")], ["{t}", tree("intent-exclusive")], ["{t}/a", tree()]],
];

test("a request fails at once if it would wait for its own caller, and only then", async () => {
  for (const [expected, ...asks] of CASES)
    assert.equal(await nest(client.locks, ...asks), expected, JSON.stringify(asks));
});

test("an explicit session uses a name only once", async () => {
  await using session = await client.openSession();
  assert.equal(await nest(session.locks, ["a", shared], ["a", shared]), "already-held");
});

test("leaders and jobs own their names, too", async () => {
  const { locks, elections } = client;
  await assert.rejects(
    elections.lead("chief", () => elections.lead("chief", () => {})),
    { code: "already-held" },
  );
  assert.equal(await elections.lead("chief", () => nest(locks, ["chief"])), "ok");
  await assert.rejects(
    locks.once("job", { atLeast: 100 }, () => locks.acquire("job")),
    { code: "already-held" },
  );
});

test("a request waits for a bare guard, and not for a lock that was converted or released", async () => {
  const { locks } = client;
  const bare = await locks.acquire("bare");
  assert.deepEqual(await Promise.all([nest(locks, ["bare"]), bare.release()]), ["ok", undefined]);
  await locks.request("changed", async (lock) => {
    await lock.convert("shared");
    assert.equal(await nest(locks, ["changed", shared]), "ok");
    await lock.release();
    assert.equal(await nest(locks, ["changed"]), "ok");
  });
});
