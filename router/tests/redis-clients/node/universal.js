// Takes locks with redlock-universal. The protocol is described in ../lockers.py.

import { createInterface } from "node:readline";
import { Redis } from "ioredis";
import { createLock, IoredisAdapter } from "redlock-universal";

const client = new Redis(Number(process.argv[2]), "127.0.0.1");
// The client reconnects by itself, and a command that fails reports its own error.
client.on("error", () => {});
const adapter = new IoredisAdapter(client);

/** @type {import("redlock-universal").LockHandle | undefined} */
let handle;
for await (const line of createInterface({ input: process.stdin })) {
  const [verb, key, millis] = line.split(" ");
  try {
    const ttl = Number(millis);
    const lock = createLock({ adapter, key, ttl, retryAttempts: 0 });
    let done = true;
    if (verb === "lock") handle = await lock.acquire();
    else if (!handle) throw new Error("no lock");
    else if (verb === "extend") {
      const isExtended = await lock.extend(handle, ttl);
      // `using` renews with this other script, on a timer.
      const atomic = await adapter.atomicExtend(key, handle.value, 1, ttl);
      done = isExtended && atomic.resultCode === 1 && (await adapter.inspect(key))?.value === handle.value;
    } else done = await lock.release(handle);
    console.log(done ? "yes" : "no");
  } catch (error) {
    console.log("no", JSON.stringify(String(error)));
  }
}
client.disconnect();
