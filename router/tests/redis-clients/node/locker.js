// Takes locks with node-redlock or its fork. The protocol is described in ../lockers.py.

import { createRequire } from "node:module";
import { createInterface } from "node:readline";
import { Redis } from "ioredis";

const [library, port] = process.argv.slice(2);
const loaded = createRequire(import.meta.url)(library);
/** @type {typeof import("redlock")} All agree in the calls that are used here. */
const Redlock = loaded.Redlock ?? loaded.default ?? loaded;

const client = new Redis(Number(port), "127.0.0.1");
// The client reconnects by itself, and a command that fails reports its own error.
client.on("error", () => {});
// The type declarations of redlock predate those of ioredis.
const redlock = new Redlock([/** @type {never} */ (client)], { retryCount: 0 });
// Version 4 reports the server's error only as an event.
let cause = "";
redlock.on("clientError", (error) => (cause = String(error)));

/** @type {import("redlock").Lock | undefined} */
let lock;
for await (const line of createInterface({ input: process.stdin })) {
  const [verb, key, millis] = line.split(" ");
  try {
    // A second key covers the scripts' loops.
    if (verb === "lock") lock = await redlock.acquire([`${key}:second`, key], Number(millis));
    else if (!lock) throw new Error("no lock");
    else if (verb === "extend") lock = await lock.extend(Number(millis));
    else await redlock.release(lock);
    console.log("yes");
  } catch (error) {
    console.log("no", JSON.stringify(`${error} ${cause}`));
    cause = "";
  }
}
client.disconnect();
