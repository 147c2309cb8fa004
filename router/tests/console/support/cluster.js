// A cluster of real processes on loopback.

import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync, mkdtempSync, openSync, readFileSync, readlinkSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { promisify } from "node:util";
import { Gateway, TIMEOUT_MS, until } from "./gateway.js";

const BINARY = process.env.WARDLOCK_BINARY ?? "wardlock";
/** Below the ports that Linux gives to outgoing connections. */
const FIRST_PORT = Number(process.env.WARDLOCK_TEST_PORT ?? 27200);
const FOUNDERS = [1, 2, 3];

export class Cluster {
  dir = mkdtempSync(join(tmpdir(), "wardlock-console-"));
  /** @type {Map<string, import("node:child_process").ChildProcess>} */
  #processes = new Map();
  #firstPort;
  #shards;

  /**
   * @param {number} block The number of its block of ports. Each test file has its own.
   * @param {number} shards
   */
  constructor(block, shards) {
    this.#firstPort = FIRST_PORT + 20 * block;
    this.#shards = shards;
    process.on("exit", () => this.stop());
    for (const signal of ["SIGINT", "SIGTERM"]) process.on(signal, () => process.exit(1));
  }

  /**
   * Starts three nodes, and returns when their leaderships are even.
   * @param {number} block
   */
  static async start(block, shards = 5) {
    const cluster = new Cluster(block, shards);
    await cluster.run(
      "certs",
      "--dir",
      "certs",
      "--client=localhost",
      ...[1, 2, 3, 4].flatMap((id) => ["--node", `${id}=localhost`]),
    );
    await Promise.all(FOUNDERS.map((id) => cluster.startNode(id)));
    await until(async () => {
      /** @type {Api.Nodes} */
      const { nodes } = await cluster.gateway(1).get("/cluster/nodes");
      return nodes.every((node) => (node.leads ?? 0) >= Math.floor(shards / nodes.length));
    });
    return cluster;
  }

  /**
   * The gateway of a node, or from 5 on of a router.
   * @param {number} id
   */
  gateway(id) {
    return new Gateway(`http://${this.#address(id)}`);
  }

  /**
   * Starts a node, and returns when it is ready.
   * @param {number} id
   * @param {string[]} flags
   */
  async startNode(id, ...flags) {
    const peers = FOUNDERS.map((founder) => `${founder}=${this.#address(founder)}`).join(",");
    const members = FOUNDERS.includes(id) ? `--peers ${peers} --shards ${this.#shards}` : `--join ${this.#address(1)}`;
    const command = `node --data-dir data-${id} ${members} ${this.#nodeFlags(id)}`;
    await this.#serve(id, [...command.split(" "), ...flags]);
  }

  /**
   * @param {number} id
   * @param {string[]} flags
   */
  async startRouter(id, ...flags) {
    await this.#serve(id, ["router", "--join", this.#address(1), "--listen-http", this.#address(id), ...flags]);
    return this.gateway(id);
  }

  /**
   * Starts a router that serves HTTPS, as one does that listens beyond loopback. Returns its origin.
   * @param {number} id
   */
  async startSecureRouter(id) {
    const origin = `https://localhost:${this.#firstPort + id}`;
    // The probes get the next port, so the gateway after this one must stay unused.
    const listeners = ["--listen-http", `0.0.0.0:${this.#firstPort + id}`, "--listen-probes", this.#address(id + 1)];
    await this.#serve(id + 1, ["router", "--join", this.#address(1), ...listeners], "/readyz");
    return origin;
  }

  /** Replaces the cluster by one that is restored from its backup, and has only node 1. */
  async restore() {
    await this.run("backup", "save", "backup");
    await Promise.all(FOUNDERS.map((id) => this.kill(id)));
    await this.run("backup", "restore", "backup", "--data-dir", "restored", "--stopped-at", "now", "--wait", "0");
    await this.#serve(1, `node --data-dir restored ${this.#nodeFlags(1)}`.split(" "));
  }

  /**
   * Starts `wardlock console`. Returns the address that it prints, and the argument that it gives the browser.
   * @param {string[]} flags
   */
  async startConsole(...flags) {
    const name = `console-${this.#processes.size}`;
    const browser = join(this.dir, name);
    writeFileSync(browser, '#!/bin/sh\nln -s "$1" "$0.argument"', { mode: 0o700 });
    const { stdout } = this.#spawn(name, ["console", ...flags], { BROWSER: browser, TMPDIR: this.dir });
    for await (const line of stdout ? createInterface(stdout) : []) {
      await until(() => existsSync(`${browser}.argument`));
      return { address: new URL(line.slice(line.indexOf("http://"))), argument: readlinkSync(`${browser}.argument`) };
    }
    throw new Error("wardlock console has printed no address");
  }

  /** @param {number} id */
  async kill(id) {
    const child = this.#processes.get(String(id));
    if (child?.kill("SIGKILL")) await once(child, "exit");
  }

  /**
   * Runs a command, and returns its output. Retries while the cluster is unavailable.
   * @param {string[]} args
   */
  async run(...args) {
    const deadline = Date.now() + TIMEOUT_MS;
    for (;;) {
      try {
        return (await promisify(execFile)(BINARY, args, this.#options())).stdout.trim();
      } catch (error) {
        if (!String(error).includes("unavailable") || Date.now() > deadline) throw error;
      }
    }
  }

  stop() {
    for (const child of this.#processes.values()) child.kill("SIGKILL");
    rmSync(this.dir, { recursive: true, force: true, maxRetries: 5 });
  }

  /** @param {number} id */
  #address(id) {
    return `127.0.0.1:${this.#firstPort + id}`;
  }

  /** @param {number} id */
  #nodeFlags(id) {
    const listeners = `--listen-quic ${this.#address(id)} --listen-http ${this.#address(id)}`;
    // Long timeouts keep a busy test machine from causing elections.
    const tuning = "--election-min-ms 1500 --election-max-ms 2000 --disk-reserve-mib 1 --disk-low-mark-mib 2";
    return `--node ${id} --exit-with-stdin ${listeners} ${tuning}`;
  }

  /** @param {Record<string, string>} [variables] */
  #options(variables) {
    const settings = { WARDLOCK_CERTS: "certs", WARDLOCK_CLUSTER: "production" };
    const seeds = FOUNDERS.map((id) => this.#address(id)).join(",");
    return { cwd: this.dir, env: { PATH: process.env.PATH, ...settings, WARDLOCK_SERVER: seeds, ...variables } };
  }

  /**
   * @param {string} name
   * @param {string[]} args
   * @param {Record<string, string>} [variables]
   */
  #spawn(name, args, variables) {
    const log = openSync(join(this.dir, `${name}.log`), "a");
    const child = spawn(BINARY, args, { ...this.#options(variables), stdio: ["pipe", "pipe", log] });
    this.#processes.set(name, child);
    return child;
  }

  /**
   * @param {number} id
   * @param {string[]} args
   */
  async #serve(id, args, probe = "/api/v1/readyz") {
    const child = this.#spawn(String(id), args);
    const isReady = () =>
      this.gateway(id)
        .send("GET", probe)
        .then(
          ({ status }) => status === 200,
          () => false,
        );
    await until(async () => {
      if (child.exitCode !== null) throw new Error(readFileSync(join(this.dir, `${id}.log`), "utf8"));
      return isReady();
    });
  }
}
