// Measures how one client keeps its deadlines when it is offered more locks than it or its cluster can serve.
//
// Each call takes and releases a lock with a new name, under `AbortSignal.timeout`. With --wait it also has a `wait`.
// The best rate is the highest one at which calls have succeeded in time, under any load. The program offers a multiple
// of it, and starts again if that sets a new record. It fails unless 80 % of the best rate still succeeds in time, no
// call returns more than 100 ms late, and no lock is held a second later.

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { parseArgs } from "node:util";
import { hasCode, Wardlock } from "wardlock";

const MAX_DELAY = 100;
const MIN_SHARE = 0.8;
/** These make the first estimate. They move in waves, so a steady load a little above it often achieves more. */
const CALLERS = 256;
const PROBING_LOAD = 1.3;
/** This tells a new record from noise. */
const MIN_GAIN = 1.05;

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

  /** Runs callers that make one call after the other. */
  async loop(length: number): Promise<void> {
    const end = performance.now() + length;
    const caller = async () => {
      // A caller that is refused at once would spin without the pause.
      while (performance.now() < end) if (!(await this.#call())) await sleep(deadline);
    };
    await Promise.all(Array.from({ length: CALLERS }, caller));
  }

  /** Starts calls at a steady rate, whatever becomes of the earlier ones. */
  async offer(rate: number, length: number): Promise<void> {
    const start = performance.now();
    for (let elapsed = 0; elapsed < length; await sleep(1)) {
      elapsed = Math.min(performance.now() - start, length);
      while (this.started < (rate * elapsed) / 1000) void this.#call();
    }
    while (this.inTime + this.refused + this.failed < this.started) await sleep(1);
  }

  /** Returns whether the cluster has granted the lock. */
  async #call(): Promise<boolean> {
    const due = performance.now() + deadline;
    const options = { signal: AbortSignal.timeout(deadline), wait };
    const error = await client.locks.request(this.prefix + this.started++, options, () => {}).catch((error) => error);
    const delay = performance.now() - due;
    if (!error && delay <= 0) this.inTime++;
    else if (hasCode(error, "unavailable") && delay < 0) this.refused++;
    else this.failed++;
    if (delay > MAX_DELAY) this.late++;
    return !error;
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

/** Offers a multiple of the best rate, until that stops growing. */
async function exceed(best: number, multiple: number, length: number): Promise<{ last: Round; best: number }> {
  const offered = multiple * best;
  const last = await measure(`${Math.round(offered)} calls/s`, (round) => round.offer(offered, length));
  return last.rate < MIN_GAIN * best ? { last, best: Math.max(best, last.rate) } : exceed(last.rate, multiple, length);
}

console.log(`\
| load | in time/s | refused early | other failures | over 100 ms late | held afterwards | client MB | client CPU |
|---|---|---|---|---|---|---|---|`);
const first = await measure(`${CALLERS} callers`, (round) => round.loop(duration / 4));
assert(first.rate > 0, "no call succeeds in time");
const probed = await exceed(first.rate, PROBING_LOAD, duration / 4);
const { last, best: record } = await exceed(probed.best, load, duration);
// The speed of a shared machine drifts by a third within seconds, so the best rate must still be there afterwards.
const again = await measure("near the best rate", (round) => round.offer(PROBING_LOAD * record, duration / 4));
const best = Math.min(record, Math.max(again.rate, last.rate));
console.log(`\nat ${load} times the best rate, ${Math.round((100 * last.rate) / best)} % of it succeeds in time`);
assert(last.rate >= MIN_SHARE * best && last.late + last.held === 0, "the client does not withstand the overload");
