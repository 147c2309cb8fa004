// Measures features with one system's usual library. The contract is in ../../suite/README.md.

import { readFileSync } from "node:fs";
import { createInterface } from "node:readline";
import { etcd } from "./etcd.js";
import { measure } from "./measure.js";
import type { System } from "./system.js";
import { wardlock } from "./wardlock.js";
import { parseLine } from "./workload.js";

const SYSTEMS = new Map<string | undefined, System>([
  ["wardlock", wardlock],
  ["etcd", etcd],
]);

const [name, address] = process.argv.slice(2);
const system = SYSTEMS.get(name);
if (!system || !address) {
  console.error("usage: bench wardlock|etcd HOST:PORT, with lines FEATURE CALLERS COUNT BYTES SECONDS on stdin");
  process.exit(2);
}

const manifest = new URL(`../node_modules/${system.library}/package.json`, import.meta.url);
const library = `${system.library} ${JSON.parse(readFileSync(manifest, "utf8")).version}`;

for await (const line of createInterface(process.stdin)) {
  const workload = parseLine(line);
  const cleanup = new AsyncDisposableStack();
  const operation = await system.prepare(address, workload, cleanup);
  const result = await measure(operation, workload);
  await cleanup.disposeAsync();
  console.log(JSON.stringify({ library, ...result }));
}
