// Reads server-sent events with `fetch`, because `EventSource` cannot send a bearer token.

import { call } from "./api.js";

/** The gateway sends something every 15 seconds, so a longer silence means that the connection is dead. */
const SILENCE_MS = 40_000;

/** @typedef {{id?: string, event?: string, data?: string}} Message */

/**
 * Passes on the messages of a stream until it ends, or the signal is aborted.
 * @param {string} path
 * @param {string | undefined} lastId The id after which to continue.
 * @param {AbortSignal} signal
 * @param {(message: Message) => void} receive
 */
export async function readStream(path, lastId, signal, receive) {
  const silence = new AbortController();
  const watchdog = () => setTimeout(() => silence.abort(), SILENCE_MS);
  let timer = watchdog();
  try {
    const headers = lastId === undefined ? undefined : { "last-event-id": lastId };
    const { body } = await call(path, { headers, signal: AbortSignal.any([signal, silence.signal]) });
    const reader = body?.pipeThrough(new TextDecoderStream()).getReader();
    let pending = "";
    for (let chunk = await reader?.read(); chunk && !chunk.done; chunk = await reader?.read()) {
      clearTimeout(timer);
      timer = watchdog();
      const blocks = (pending + chunk.value).split("\n\n");
      pending = blocks.pop() ?? "";
      for (const block of blocks) if (!signal.aborted) receive(parse(block));
    }
  } finally {
    clearTimeout(timer);
  }
}

/**
 * The gateway writes each field on one line, as `name: value`.
 * @param {string} block
 * @returns {Message}
 */
function parse(block) {
  return Object.fromEntries(block.split("\n").map((line) => /^(\w+): (.*)$/s.exec(line)?.slice(1) ?? []));
}
