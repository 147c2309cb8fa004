// Follows a configuration value: prints it now, and again after each change.
//
// Start `wardlock dev`, run `npm run build`, then `node build/examples/watcher.js`, and in another terminal
// `wardlock config set payments/limit 200`. `WARDLOCK_SERVER` names another cluster.

import { hasCode, Wardlock } from "wardlock";

const path = "payments/limit";
const client = new Wardlock();

async function show(): Promise<void> {
  const entry = await client.config.get(path);
  console.log(path, "is", entry ? entry.value : "not set");
}

for (;;) {
  // The watch begins before the first read, so no change can fall between them.
  const watch = client.watch({ config: path });
  await watch.ready;
  await show();
  try {
    for await (const _ of watch) await show();
  } catch (error) {
    // Events were missed, and the next round catches up.
    if (!hasCode(error, "compacted", "restored")) throw error;
  }
}
