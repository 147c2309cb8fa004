// Takes locks with node-redis-warlock. The protocol is described in ../lockers.py.

import { createRequire } from "node:module";
import { createInterface } from "node:readline";
import { Redis } from "ioredis";

const client = new Redis(Number(process.argv[2]), "127.0.0.1");
// The client reconnects by itself, and a command that fails reports its own error.
client.on("error", () => {});
const warlock = createRequire(import.meta.url)("node-redis-warlock")(client);
// The library would add a suffix to the key.
warlock.makeKey = String;

/** @type {(key: string, millis: string) => Promise<string | undefined>} Returns the lock's value. */
const lock = (key, millis) =>
  new Promise((resolve, reject) => {
    /** @type {(error: Error | null, isLocked: unknown, value: string) => void} */
    const finish = (error, isLocked, value) => (error ? reject(error) : resolve(isLocked ? value : undefined));
    warlock.lock(key, millis, finish);
  });

/** @type {(key: string, value: string | undefined) => Promise<number>} */
const unlock = (key, value) =>
  new Promise((resolve, reject) => {
    /** @type {(error: Error | null, released: number) => void} */
    const finish = (error, released) => (error ? reject(error) : resolve(released));
    warlock.unlock(key, value, finish);
  });

/** @type {string | undefined} */
let value;
for await (const line of createInterface({ input: process.stdin })) {
  const [verb, key, millis] = line.split(" ");
  try {
    let done;
    if (verb === "lock") done = value = await lock(key, millis);
    else if (verb === "extend") done = await warlock.touch(key, value, millis);
    else done = await unlock(key, value);
    console.log(done ? "yes" : "no");
  } catch (error) {
    console.log("no", JSON.stringify(String(error)));
  }
}
client.disconnect();
