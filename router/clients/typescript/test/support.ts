import assert from "node:assert/strict";
import { type ChildProcessWithoutNullStreams, spawn } from "node:child_process";
import { once } from "node:events";
import type { AddressInfo } from "node:net";
import { createInterface } from "node:readline";
import type { TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { type WebSocket, WebSocketServer } from "ws";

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

/** Returns the arguments with which Node.js runs `code`, which finds a client in `client`. */
export function withClient(code: string): string[] {
  const load = `import { Wardlock } from "${import.meta.resolve("wardlock")}";`;
  return ["--input-type=module", "--eval", `${load} const client = new Wardlock(undefined, { ttl: 600000 }); ${code}`];
}

export interface MockCall {
  id: number;
  method: string;
  path: string;
  key?: string;
  body?: Record<string, unknown>;
}

type MockAnswer = { status: number; body: object } | undefined;

export function problem(status: number, code: string): MockAnswer {
  return { status, body: { status, code, title: "Refused", detail: code } };
}

/** Starts a gateway that answers as `answer` says, for failures that a real cluster does not produce on demand. */
export async function mockGateway(t: TestContext, answer: (call: MockCall, socket: WebSocket) => MockAnswer) {
  const server = new WebSocketServer({ host: "127.0.0.1", port: 0 });
  const messages: MockCall[][] = [];
  const tokens: (string | undefined)[] = [];
  server.on("connection", (socket, request) => {
    tokens.push(request.headers.authorization);
    socket.on("message", (data) => {
      const calls: MockCall[] = JSON.parse(data.toString()).filter((item: MockCall) => item.path);
      messages.push(calls);
      const answers = calls.map((call) => ({ id: call.id, ...answer(call, socket) }));
      socket.send(JSON.stringify(answers.filter(({ status }) => status)));
    });
  });
  t.after(() => {
    for (const socket of server.clients) socket.terminate();
    server.close();
  });
  await once(server, "listening");
  return { url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`, messages, tokens };
}
