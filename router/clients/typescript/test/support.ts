import assert from "node:assert/strict";
import { type ChildProcessWithoutNullStreams, execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { type AddressInfo, connect, createServer, type Socket } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import type { TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { type WebSocket, WebSocketServer } from "ws";

/** The client's folder. */
export const root = fileURLToPath(new URL("../..", import.meta.url));

/** Waits until `condition` holds. */
export async function eventually(condition: () => unknown): Promise<void> {
  for (const end = performance.now() + 30_000; !(await condition()); await sleep(20)) {
    assert(performance.now() < end, `this never became true: ${condition}`);
  }
}

export async function aborted(signal: AbortSignal): Promise<void> {
  if (!signal.aborted) await once(signal, "abort");
}

export interface Program {
  child: ChildProcessWithoutNullStreams;
  lines: string[];
  exited: Promise<number | null>;
}

/** Runs Node.js against a cluster, and kills it at the end of the test if it still runs. */
export function runNode(t: TestContext, url: string, args: string[]): Program {
  const child = spawn(process.execPath, args, { env: { ...process.env, WARDLOCK_SERVER: url } });
  const lines: string[] = [];
  createInterface(child.stdout).on("line", (line) => lines.push(line));
  child.stderr.pipe(process.stderr);
  t.after(() => child.kill("SIGKILL"));
  return { child, lines, exited: once(child, "close").then(([status]) => status) };
}

/** Returns the arguments with which Node.js runs `code`, which finds a `client`, and `block` to block the event loop. */
export function withClient(code: string, options = "{ ttl: 600000 }"): string[] {
  const prelude = `import { Wardlock } from "${import.meta.resolve("wardlock")}";
    const block = (ms) => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
    const client = new Wardlock(undefined, ${options});`;
  return ["--input-type=module", "--eval", `${prelude} ${code}`];
}

/** Installs the packed client and `packages` in an empty project outside the checkout. */
export async function newProject(t: TestContext, url: string, ...packages: string[]) {
  const cwd = await mkdtemp(join(tmpdir(), "wardlock-"));
  t.after(() => rm(cwd, { recursive: true }));
  const options = { cwd, env: { ...process.env, WARDLOCK_SERVER: url }, timeout: 300_000 };
  const run = (program: string, ...args: string[]) =>
    promisify(execFile)(program, args, options).then(
      ({ stdout }) => stdout,
      (error) => assert.fail(`${error.message}${error.stdout}`),
    );
  const write = (file: string, text: string) => writeFile(join(cwd, file), text);
  const install = (...specs: string[]) =>
    run("npm", "install", "--prefer-offline", "--ignore-scripts", "--no-audit", "--no-fund", ...specs);
  await write("package.json", "{}");
  await install(join(root, "build/wardlock.tgz"), ...packages);
  return { run, write, install };
}

/** Passes connections on to a gateway. While it is `silent`, it drops all bytes. */
export async function startRelay(t: TestContext, target: string, host = "127.0.0.1", port = 0) {
  const sockets: Socket[] = [];
  const server = createServer({ noDelay: true }, (near) => {
    const far = connect({ host: "127.0.0.1", port: Number(new URL(target).port), noDelay: true });
    const pass = (from: Socket, to: Socket) =>
      from
        .on("data", (data) => {
          relay.bytes += data.length;
          if (!relay.silent) to.write(data);
        })
        .on("error", () => {})
        .on("close", () => to.destroy());
    sockets.push(pass(near, far), pass(far, near));
    relay.connections++;
  });
  await once(server.listen(port, host), "listening");
  const disconnect = () => {
    for (const socket of sockets.splice(0)) socket.destroy();
  };
  t.after(() => server.close() && disconnect());
  const bound = (server.address() as AddressInfo).port;
  const relay = { url: `http://${host}:${bound}`, port: bound, silent: false, connections: 0, bytes: 0, disconnect };
  return relay;
}

export interface MockCall {
  id: number;
  method: string;
  path: string;
  key?: string;
  timeout?: string;
  body?: Record<string, unknown>;
  attached?: number;
  /** Its attached bytes. */
  bytes: Buffer;
}

/** `bytes` are attached to the answer. */
export type MockAnswer = { status: number; body: object; more?: boolean; bytes?: Buffer } | undefined;

/** Sends answers in one message. */
export function sendAnswers(socket: WebSocket, answers: ({ id: number } & Partial<MockAnswer>)[]): void {
  const json = JSON.stringify(answers.map(({ bytes, ...rest }) => ({ ...rest, attached: bytes?.length || undefined })));
  const attached = Buffer.concat(answers.flatMap(({ bytes }) => bytes ?? []));
  socket.send(attached.length > 0 ? Buffer.concat([Buffer.from(`${json}\0`), attached]) : json);
}

function readCalls(message: Buffer): (MockCall & { abandon?: boolean; drain?: boolean; failed?: number })[] {
  const end = message.includes(0) ? message.indexOf(0) : message.length;
  let rest = message.subarray(end + 1);
  return JSON.parse(message.toString("utf8", 0, end)).map((call: MockCall) => {
    const bytes = rest.subarray(0, call.attached ?? 0);
    rest = rest.subarray(bytes.length);
    return { ...call, bytes };
  });
}

export function problem(status: number, code: string): MockAnswer {
  return { status, body: { status, code, title: "Refused", detail: code } };
}

/** Starts a gateway that answers as `answer` says, for failures that a real cluster does not produce on demand. */
export async function mockGateway(t: TestContext, answer: (call: MockCall, socket: WebSocket) => MockAnswer) {
  const server = new WebSocketServer({ host: "127.0.0.1", port: 0 });
  const messages: MockCall[][] = [];
  const tokens: (string | undefined)[] = [];
  const agents: (string | undefined)[] = [];
  const abandoned: number[] = [];
  /** The counts of the items `failed`. */
  const failed: number[] = [];
  const sockets: WebSocket[] = [];
  server.on("connection", (socket, request) => {
    sockets.push(socket);
    tokens.push(request.headers.authorization);
    agents.push(request.headers["user-agent"]);
    socket.on("message", (data) => {
      const items = readCalls(data as Buffer);
      abandoned.push(...items.filter(({ abandon }) => abandon).map(({ id }) => id));
      failed.push(...items.flatMap((item) => item.failed ?? []));
      if (items.some(({ drain }) => drain)) socket.close(1001);
      const calls = items.filter(({ path }) => path);
      messages.push(calls);
      const answers = calls.map((call) => ({ id: call.id, ...answer(call, socket) }));
      sendAnswers(
        socket,
        answers.filter(({ status }) => status),
      );
    });
  });
  t.after(() => {
    for (const socket of server.clients) socket.terminate();
    server.close();
  });
  await once(server, "listening");
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  return { url, messages, tokens, agents, abandoned, failed, sockets };
}
