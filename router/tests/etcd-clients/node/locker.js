// Uses the lock or the election of npm's etcd3. The protocol is described in ../lockers.py.

import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createInterface } from "node:readline";
import { setTimeout } from "node:timers/promises";
import { noop } from "cockatiel";
import { Election, Etcd3, EtcdLockFailedError } from "etcd3";

const BRIEFLY_MILLIS = 500;
const PATIENCE_MILLIS = 90_000;

const [family, port] = process.argv.slice(2);
const { LOCKER_TOKEN: password, LOCKER_CA: ca } = process.env;
const client = new Etcd3({
  hosts: ca ? `https://localhost:${port}` : `127.0.0.1:${port}`,
  credentials: ca ? { rootCertificate: readFileSync(ca) } : undefined,
  auth: password ? { username: "ci", password } : undefined,
  // By default a few errors stop all calls to the only host for 5 seconds, also the keep-alives.
  faultHandling: { host: () => noop },
});

/** @typedef {{ key: string, lease: string, proclaim?(value: string): Promise<void>, end(): Promise<void> }} Hold */
/** @type {Map<string, Hold>} */
const held = new Map();

/** @type {(key: string, ttl?: number) => Election} The library puts its prefix before the name. */
const election = (key, ttl) => client.election(key.slice(Election.prefix.length + 1), ttl);

/** @type {(key: string, ttl: number, signal: AbortSignal) => Promise<Hold>} */
async function lock(key, ttl, signal) {
  for (;;) {
    const taken = client.lock(key).ttl(ttl);
    try {
      await taken.acquire();
      return { key, lease: String(await taken.leaseId()), end: () => taken.release() };
    } catch (error) {
      if (!(error instanceof EtcdLockFailedError)) {
        // The library goes on renewing the lease, which may have got the lock.
        await taken.release();
        throw error;
      }
      await setTimeout(200, undefined, { signal });
    }
  }
}

/** @type {(name: string, ttl: number, signal: AbortSignal) => Promise<Hold>} */
async function campaign(name, ttl, signal) {
  const running = election(name, ttl).campaign("candidate");
  // A later error shows when the leadership is extended.
  running.on("error", () => {});
  try {
    await once(running, "elected", { signal });
  } catch (error) {
    await running.resign();
    throw error;
  }
  const key = await running.getCampaignKey();
  const lease = key.slice(name.length + 1);
  return { key, lease, proclaim: (value) => running.proclaim(value), end: () => running.resign() };
}

/** @type {(hold: Hold, value: string) => Promise<void>} */
async function extend(hold, value) {
  const stream = await client.leaseClient.leaseKeepAlive();
  await new Promise((resolve, reject) => stream.on("data", resolve).on("error", reject).write({ ID: hold.lease }));
  stream.end();
  await hold.proclaim?.(value);
  const { kvs } = await client.get(hold.key).exec();
  if (kvs[0]?.lease !== hold.lease) throw new Error("the key is gone");
}

/** @type {(key: string, value: string, signal: AbortSignal) => Promise<void>} */
async function observe(key, value, signal) {
  const observer = await election(key).observe();
  while (observer.leader() !== value) await once(observer, "change", { signal });
  await observer.cancel();
}

for await (const line of createInterface({ input: process.stdin })) {
  const [verb, key, millis] = line.split(" ");
  const signal = AbortSignal.timeout(verb === "lock" ? BRIEFLY_MILLIS : PATIENCE_MILLIS);
  const hold = held.get(key);
  try {
    if (verb === "lock" || verb === "wait") {
      held.set(key, await (family === "election" ? campaign : lock)(key, Number(millis) / 1000, signal));
    } else if (verb === "observe") await observe(key, millis, signal);
    else if (verb === "put") await client.put(key).value("value");
    else if (!hold) throw new Error("no lock");
    else if (verb === "extend") await extend(hold, millis);
    else await hold.end();
    console.log("yes");
  } catch (error) {
    console.log("no", JSON.stringify(String(error)));
  }
}
process.exit();
