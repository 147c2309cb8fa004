// The package as a user gets it. `check` packs it beforehand, because that rewrites files which other tests use.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { mkdtemp, readFile, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { startCluster } from "wardlock/testing";

const root = fileURLToPath(new URL("../..", import.meta.url));

test("the packed file installs elsewhere, where the README's program type-checks and takes a lock", async (t) => {
  await using cluster = await startCluster();
  const cwd = await mkdtemp(join(tmpdir(), "wardlock-"));
  t.after(() => rm(cwd, { recursive: true }));
  const env = { ...process.env, WARDLOCK_SERVER: cluster.url };
  const run = async (program: string, ...args: string[]) =>
    (await promisify(execFile)(program, args, { cwd, env })).stdout;

  await writeFile(join(cwd, "package.json"), '{"type": "module"}');
  await run("npm", "install", "--prefer-offline", "--no-audit", "--no-fund", join(root, "build/wardlock.tgz"));
  const [, program = ""] = /```js\n(.*?)```/s.exec(await readFile(join(root, "README.md"), "utf8")) ?? [];
  await writeFile(join(cwd, "main.ts"), `import "wardlock/testing";\n${program}`);

  // This also checks the package's declarations, which must not need those of `ws`.
  const options = ["--strict", "--module", "nodenext", "--typeRoots", join(root, "node_modules/@types")];
  await run(join(root, "node_modules/.bin/tsc"), ...options, "main.ts").catch((error) => assert.fail(error.stdout));
  assert.match(await run(process.execPath, "main.js"), /^fencing token \d+\n$/);
});
