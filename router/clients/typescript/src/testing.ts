/**
 * A real cluster for your tests, with any test runner.
 *
 * @packageDocumentation
 */

import { spawn } from "node:child_process";
import { createInterface } from "node:readline";
import { variable } from "./environment.js";
import { ignore } from "./errors.js";
import { BROKEN, type Guard } from "./guard.js";
import { checkOptions } from "./options.js";

/** A cluster of one node on this machine. It also stops if the test process dies. */
export interface TestCluster extends AsyncDisposable {
  /** The address to give to `new Wardlock`. */
  readonly url: string;
  /** Stops the cluster and deletes its data. */
  close(): Promise<void>;
}

/** The options of {@link startCluster}. */
export interface TestClusterOptions {
  /** The `wardlock` program. The default is `WARDLOCK_BINARY`, or else `wardlock` from `PATH`. */
  binary?: string;
  /** Further arguments for `wardlock dev`. */
  args?: readonly string[];
}

/**
 * Starts `wardlock dev` on a free port, and waits until it is ready. Call it in each test, so that the test finds no
 * values and no job records of another one.
 *
 * If `WARDLOCK_TEST_SERVER` has the URL of a running `wardlock dev` and no option is given, all tests share that cluster
 * and its data instead.
 *
 * @example
 * ```ts
 * import { startCluster } from "wardlock/testing";
 *
 * test("checkout", async () => {
 *   await using cluster = await startCluster();
 *   await using client = new Wardlock(cluster.url);
 * });
 * ```
 */
export async function startCluster(options: TestClusterOptions = {}): Promise<TestCluster> {
  checkOptions("startCluster", options, ["binary", "args"]);
  const running = variable("WARDLOCK_TEST_SERVER");
  if (running && !options.binary && !options.args) {
    const close = async () => {};
    return { url: running, close, [Symbol.asyncDispose]: close };
  }
  const { binary = variable("WARDLOCK_BINARY") ?? "wardlock", args = [] } = options;
  const child = spawn(binary, ["dev", "--nodes", "1", "--listen-http", "127.0.0.1:0", "--exit-with-stdin", ...args]);
  const exited = new Promise((resolve) => child.once("close", resolve));
  const close = async () => {
    child.stdin.destroy();
    await exited;
  };
  let log = "";
  child.stderr.setEncoding("utf8").on("data", (text) => {
    log = (log + text).slice(-4096);
  });
  const url = await new Promise<string>((resolve, reject) => {
    child.once("error", (cause) => {
      reject(new Error(`cannot run ${binary}: install Wardlock, or set WARDLOCK_BINARY to its program`, { cause }));
    });
    child.once("close", () => reject(new Error(`${binary} dev ended before it was ready:\n${log}`)));
    createInterface(child.stdout).on("line", (line) => {
      const ready = /^Wardlock is ready at (\S+)/.exec(line);
      if (ready?.[1]) resolve(ready[1]);
    });
  });
  return { url, close, [Symbol.asyncDispose]: close };
}

/**
 * Ends a lock, a set, a leadership or a registration in the cluster, as an operator would. When this resolves, the guard
 * has reported the loss, and another client can take its place. Other holders of a shared lock keep it.
 *
 * @example
 * ```ts
 * await lose(lock);
 * assert(lock.signal.aborted);
 * ```
 */
export async function lose(guard: Guard): Promise<void> {
  if (guard.state === "lost") return;
  await guard.revoke().catch(ignore("expired", "lock-free", "no-such-instance"));
  guard.lose(BROKEN);
}
