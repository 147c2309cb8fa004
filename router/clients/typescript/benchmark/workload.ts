import { randomBytes, randomUUID } from "node:crypto";

const FEATURES = [
  "lock",
  "contend",
  "lock-set",
  "campaign",
  "session",
  "register",
  "get",
  "put",
  "txn-put",
  "txn-get",
  "list",
  "cache",
  "watch",
  "lookup",
] as const;
const CONCURRENT_PREPARATIONS = 32;

export type Feature = (typeof FEATURES)[number];

/** Does something with one lock, path, watcher or instance of a caller. */
type Step = (caller: number, index: number) => PromiseLike<unknown>;

/** A feature with its inputs. Both systems get the same names and values. */
export class Workload {
  readonly feature: Feature;
  readonly callers: number;
  /** The number of locks, paths, watchers or instances of one operation. */
  readonly count: number;
  readonly seconds: number;
  /** Text that does not compress well. */
  readonly value: Buffer;
  /** This is the same in each run, so that the stored data does not grow with the runs. */
  readonly prefix: string;
  readonly #run = randomUUID().slice(0, 8);

  constructor(feature: Feature, callers: number, count: number, bytes: number, seconds: number) {
    this.feature = feature;
    this.callers = callers;
    this.count = count;
    this.seconds = seconds;
    this.value = Buffer.from(randomBytes(bytes).toString("base64").slice(0, bytes));
    this.prefix = `bench/${feature}-${count}-${bytes}/`;
  }

  get lastPath(): string {
    return this.path(0, this.count - 1);
  }

  path(caller: number, index = 0): string {
    return `${this.prefix}${caller}/${index}`;
  }

  /** Returns a name of a lock or a service that no earlier run can have left in use. */
  name(caller: number, index = 0): string {
    return `bench-${this.#run}-${caller}-${index}`;
  }

  /** Makes the items of one operation. */
  items<T>(make: (index: number) => T): T[] {
    return Array.from({ length: this.count }, (_, index) => make(index));
  }

  /** Runs `step` for all items of the first `callers`, many at once. The last item comes after all others. */
  async forEach(callers: number, step: Step): Promise<void> {
    const last = callers * this.count - 1;
    const run = (item: number) => step(Math.floor(item / this.count), item % this.count);
    let next = 0;
    const work = async () => {
      while (next < last) await run(next++);
    };
    await Promise.all(Array.from({ length: CONCURRENT_PREPARATIONS }, work));
    await run(last);
  }
}

/** Reads `FEATURE CALLERS COUNT BYTES SECONDS`. */
export function parseLine(line: string): Workload {
  const [name, ...inputs] = /^(\S+) ([1-9]\d*) ([1-9]\d*) (\d+) (\d*\.?\d+)$/.exec(line.trim())?.slice(1) ?? [];
  const feature = FEATURES.find((known) => known === name);
  if (!feature) throw new Error(`${JSON.stringify(line)} is not FEATURE CALLERS COUNT BYTES SECONDS`);
  return new Workload(feature, ...(inputs.map(Number) as [number, number, number, number]));
}
