// Campaigns in an election, and leads until Ctrl-C is pressed. After a loss it campaigns again.
//
// Start `wardlock dev`, run `npm run build`, then `node build/examples/leader.js alice`, and in another terminal the
// same with `bob`. Bob takes over when you stop Alice. `WARDLOCK_SERVER` names another cluster.

import { setTimeout as sleep } from "node:timers/promises";
import { hasCode, type Leadership, Wardlock } from "wardlock";

const candidate = process.argv[2] ?? `candidate-${process.pid}`;
const client = new Wardlock();
// Closing stops the work and then resigns, so the next candidate need not wait for the TTL.
process.once("SIGINT", () => void client.close());

try {
  await client.elections.lead("scheduler", { candidate }, schedule);
} catch (error) {
  if (!hasCode(error, "closed")) throw error;
}

/** Stands in for the leader's work, which must stop when the signal aborts. */
async function schedule({ token, signal }: Leadership): Promise<void> {
  for (;;) {
    console.log(`${candidate} leads with fencing token ${token}`);
    await sleep(5000, undefined, { signal });
  }
}
