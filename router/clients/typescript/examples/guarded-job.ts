// Runs a job under a lock, and stops it if the lock is lost.
//
// Start `wardlock dev`, run `npm run build`, then `node build/examples/guarded-job.js` in two terminals: the second job
// waits for the first. `WARDLOCK_SERVER` names another cluster.

import { setTimeout as sleep } from "node:timers/promises";
import { Wardlock } from "wardlock";

await using client = new Wardlock();

await client.locks.request("reports/daily", { wait: 60_000 }, async (lock) => {
  for (let page = 1; page <= 3; page++) {
    // Send the fencing token with every write, so that the storage can refuse a former holder.
    console.log(`writing page ${page} with fencing token ${lock.token}`);
    await sleep(300, undefined, { signal: lock.signal });
  }
});
