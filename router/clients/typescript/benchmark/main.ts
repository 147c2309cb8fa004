// Measures acquire and release with one system's usual library. The contract is in ../../suite/README.md.

import { readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { Etcd3 } from "etcd3";
import { Redis } from "ioredis";
import Redlock from "redlock";
import { Wardlock } from "wardlock";

const WARM_UP = 2000;

interface System {
  library: string;
  /** Acquires a lock and releases it. */
  pair(name: string): PromiseLike<unknown>;
}

function described(name: string): string {
  const { version } = JSON.parse(
    readFileSync(new URL(`../node_modules/${name}/package.json`, import.meta.url), "utf8"),
  );
  return `${name} ${version}`;
}

function connect(system: string | undefined, address: string): System | undefined {
  switch (system) {
    case "wardlock": {
      const client = new Wardlock(`http://${address}`);
      return { library: described("wardlock"), pair: (name) => client.locks.request(name, () => {}) };
    }
    case "etcd": {
      const client = new Etcd3({ hosts: address });
      return { library: described("etcd3"), pair: (name) => client.lock(name).do(() => {}) };
    }
    case "redis": {
      // The types of redlock describe an older ioredis.
      const redlock = new Redlock([new Redis(`redis://${address}`) as unknown as Redlock.CompatibleRedisClient]);
      const library = `${described("redlock")} with ${described("ioredis")}`;
      return { library, pair: (name) => redlock.lock(name, 10_000).then((lock) => lock.unlock()) };
    }
    default:
      return undefined;
  }
}

const [name, address, inFlight, seconds] = process.argv.slice(2);
const system = address && Number(inFlight) >= 1 && Number(seconds) > 0 ? connect(name, address) : undefined;
if (!system) {
  console.error("usage: bench wardlock|etcd|redis HOST:PORT IN_FLIGHT SECONDS");
  process.exit(2);
}

let pairs = 0;
let running = true;
const tasks = Array.from({ length: Number(inFlight) }, async (_, task) => {
  for (; running; pairs++) await system.pair(`bench/${process.pid}/${task}`);
});

await sleep(WARM_UP);
pairs = 0;
const [startedAt, cpuAtStart] = [performance.now(), process.cpuUsage()];
await sleep(Number(seconds) * 1000);
const cpu = process.cpuUsage(cpuAtStart);
const elapsed = (performance.now() - startedAt) / 1000;
const result = { library: system.library, pairs, seconds: elapsed, cpuSeconds: (cpu.user + cpu.system) / 1e6 };

running = false;
await Promise.all(tasks);
process.stdout.write(`${JSON.stringify(result)}\n`, () => process.exit());
