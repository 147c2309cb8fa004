// Measures how one client keeps its deadlines when it is offered more locks than it or its cluster can serve.
//
// Each call takes and releases a lock with a new name, under `AbortSignal.timeout`. With --wait it also has a `wait`.
// "Short deadlines" in loadtest/FIGURES.md has the method and the targets.

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { parseArgs } from "node:util";
import { hasCode, Wardlock } from "wardlock";

const MAX_DELAY = 100;
const MIN_SHARE = 0.8;
const MAX_LATE_SHARE = 0.01;
const OVERLOADS = 3;
/** For this long after an overload, the client may still refuse calls. */
const OVERLOAD_MEMORY = 2000;
/** The best rate is reached with one of these numbers of callers. */
const CALLER_COUNTS = [128, 256, 384, 512, 1024];

const { values } = parseArgs({
  options: {
    deadline: { type: "string", default: "250" },
    duration: { type: "string", default: "6000" },
    load: { type: "string", default: "2" },
    wait: { type: "boolean", default: false },
  },
});
const [deadline, duration, load] = [Number(values.deadline), Number(values.duration), Number(values.load)];
assert(
  deadline > 0 && duration > 0 && load > 1,
  "--deadline and --duration must be positive, and --load must exceed 1",
);
const wait = values.wait ? (deadline * 7) / 8 : undefined;

await using client = new Wardlock();

/** One kind of load, with its result. */
class Round {
  readonly prefix = `overload/${randomUUID()}/`;
  started = 0;
  inTime = 0;
  refused = 0;
  failed = 0;
  late = 0;
  /** The rate of the calls that have succeeded in time. */
  rate = 0;
  held = 0;

  /** Runs callers that make one call after the other. Their signals cost as much, but are too long to cause refusals. */
  async loop(callers: number, length: number): Promise<void> {
    const end = performance.now() + length;
    const caller = async () => {
      while (performance.now() < end) await this.#call({ signal: AbortSignal.timeout(10 * deadline) });
    };
    await Promise.all(Array.from({ length: callers }, caller));
  }

  /** Starts calls at a steady rate, whatever becomes of the earlier ones. */
  async offer(rate: number, length: number): Promise<void> {
    const start = performance.now();
    for (let elapsed = 0; elapsed < length; await sleep(1)) {
      elapsed = Math.min(performance.now() - start, length);
      while (this.started < (rate * elapsed) / 1000) void this.#call({ signal: AbortSignal.timeout(deadline), wait });
    }
    while (this.inTime + this.refused + this.failed < this.started) await sleep(1);
  }

  /** Takes and releases a lock, and counts the result. */
  async #call(options: { signal: AbortSignal; wait?: number | undefined }): Promise<void> {
    const due = performance.now() + deadline;
    const error = await client.locks.request(this.prefix + this.started++, options, () => {}).catch((error) => error);
    const delay = performance.now() - due;
    if (!error && delay <= 0) this.inTime++;
    else if (hasCode(error, "unavailable") && delay < 0) this.refused++;
    else this.failed++;
    if (delay > MAX_DELAY) this.late++;
  }
}

/** Runs a round, and prints its result. */
async function measure(title: string, run: (round: Round) => Promise<void>): Promise<Round> {
  const [round, start, cpuBefore] = [new Round(), performance.now(), process.cpuUsage()];
  await run(round);
  const [seconds, { user, system }] = [(performance.now() - start) / 1000, process.cpuUsage(cpuBefore)];
  // Cancels and releases go on in the background.
  if (round.inTime < round.started) await sleep(1000);
  round.rate = round.inTime / seconds;
  round.held = (await client.locks.list(round.prefix)).items.length;
  const { rate, refused, failed, late, held } = round;
  const figures = [rate, refused, failed, late, held, process.memoryUsage.rss() / 1e6, (user + system) / seconds / 1e4];
  console.log(`| ${title} | ${figures.map(Math.round).join(" | ")} % |`);
  return round;
}

async function rateOf(callers: number): Promise<number> {
  return (await measure(`${callers} callers`, (round) => round.loop(callers, duration))).rate;
}

function median(figures: number[]): number {
  return figures.toSorted((a, b) => a - b)[figures.length >> 1] ?? Number.NaN;
}

console.log(`\
| load | in time/s | refused early | other failures | over 100 ms late | held afterwards | client MB | client CPU |
|---|---|---|---|---|---|---|---|`);
let [bestCallers, bestRate] = [0, 0];
for (const callers of CALLER_COUNTS) {
  const rate = await rateOf(callers);
  if (rate > bestRate) [bestCallers, bestRate] = [callers, rate];
}
const overloads: Round[] = [];
const shares: number[] = [];
while (overloads.length < OVERLOADS) {
  // The machine's speed drifts, so each overload has a best rate of its own.
  const best = await rateOf(bestCallers);
  assert(best > 0, "no call succeeds in time");
  // The signals of those callers must not fire during the overload.
  await sleep(10 * deadline);
  const overload = await measure(`${Math.round(load * best)} calls/s`, (round) => round.offer(load * best, duration));
  overloads.push(overload);
  shares.push(overload.rate / best);
  await sleep(OVERLOAD_MEMORY);
}
const share = median(shares);
const lateShare = median(overloads.map(({ late, started }) => late / started));
const isClean = overloads.every(({ held }) => held === 0);
console.log(`\nat ${load} times the best rate, ${Math.round(100 * share)} % of it succeeds in time`);
assert(share >= MIN_SHARE && lateShare <= MAX_LATE_SHARE && isClean, "the client does not withstand the overload");
