import { cpuUsage } from "node:process";

/** The time between two samples. Answers come in batches, so a shorter one would often seem busy. */
const INTERVAL = 500;
/** From this share of a core, more calls at once only slow the process down. A cluster gains from them. */
const BUSY_SHARE = 0.7;

let [sampledAt, usedMs, wasBusy] = [0, 0, false];

/** Tells whether the process has lately used most of a core, or may be about to. */
export function isProcessBusy(time: number): boolean {
  if (time - sampledAt >= INTERVAL) {
    const { user, system } = cpuUsage();
    const used = (user + system) / 1000;
    // The time without calls says nothing about the load that now begins.
    wasBusy = time - sampledAt > 2 * INTERVAL || used - usedMs > BUSY_SHARE * (time - sampledAt);
    [sampledAt, usedMs] = [time, used];
  }
  return wasBusy;
}
