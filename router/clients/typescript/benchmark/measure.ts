import type { Operation } from "./system.js";
import type { Feature, Workload } from "./workload.js";

const WARM_UP_SECONDS = 0.2;
/** V8 needs this long to optimize the code of a feature. */
const FIRST_WARM_UP_SECONDS = 2;

const warmed = new Set<Feature>();

interface Measurement {
  operations: number;
  seconds: number;
  cpuSeconds: number;
}

export async function measure(operation: Operation, { feature, callers, seconds }: Workload): Promise<Measurement> {
  await repeat(operation, callers, warmed.has(feature) ? WARM_UP_SECONDS : FIRST_WARM_UP_SECONDS);
  warmed.add(feature);
  const startedAt = performance.now();
  const cpuAtStart = process.cpuUsage();
  const operations = await repeat(operation, callers, seconds);
  const { user, system } = process.cpuUsage(cpuAtStart);
  return { operations, seconds: (performance.now() - startedAt) / 1000, cpuSeconds: (user + system) / 1e6 };
}

/** Counts whole operations only, so that the rate of a slow one is not rounded. */
async function repeat(operation: Operation, callers: number, seconds: number): Promise<number> {
  const end = performance.now() + seconds * 1000;
  let operations = 0;
  const call = async (caller: number) => {
    for (; performance.now() < end; operations++) await operation(caller);
  };
  await Promise.all(Array.from({ length: callers }, (_, caller) => call(caller)));
  return operations;
}
