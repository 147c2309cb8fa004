// Takes locks with the Mutex of redis-semaphore. The protocol is described in ../lockers.py.

import { createInterface } from "node:readline";
import { Redis } from "ioredis";
import { Mutex } from "redis-semaphore";

/** A mutex without the library's key prefix, which refreshes when it is told to instead of on a timer. */
class DrivenMutex extends Mutex {
  /**
   * @param {string} key
   * @param {number} lockTimeout
   */
  constructor(key, lockTimeout) {
    super(client, key, { lockTimeout, acquireAttemptsLimit: 1, refreshInterval: 0 });
    Object.assign(this, { _key: key });
  }

  refresh() {
    return this._refresh();
  }
}

const client = new Redis(Number(process.argv[2]), "127.0.0.1");
// The client reconnects by itself, and a command that fails reports its own error.
client.on("error", () => {});

let mutex = new DrivenMutex("unused", 1);
for await (const line of createInterface({ input: process.stdin })) {
  const [verb, key, millis] = line.split(" ");
  try {
    let done = true;
    if (verb === "lock") {
      mutex = new DrivenMutex(key, Number(millis));
      done = await mutex.tryAcquire();
    } else if (verb === "extend") done = await mutex.refresh();
    else await mutex.release();
    console.log(done ? "yes" : "no");
  } catch (error) {
    console.log("no", JSON.stringify(String(error)));
  }
}
client.disconnect();
