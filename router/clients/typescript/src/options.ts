/** Warns of options that the client does not know. They are no error, because programs that pass them do work. */

/** The minimum time between two warnings of a failure that lasts. */
export const WARNING_INTERVAL = 60_000;
const MAX_WARNINGS = 100;
const warned = new Set<string>();

/** The keys of `CallOptions`, and the one that a cache adds to its reads. */
export const CALL_OPTIONS = ["signal", "timeout", "background"] as const;

export function checkOptions(owner: string, options: unknown, known: readonly string[] = CALL_OPTIONS): void {
  if (options === undefined) return;
  if (typeof options !== "object" || options instanceof AbortSignal) {
    warn(`${owner} ignores an argument that is not an object of options`);
    return;
  }
  for (const key in options) {
    if (!known.includes(key)) warn(`${owner} ignores the unknown option ${JSON.stringify(key)}`);
  }
}

/** Emits a warning of the process, once for each message. */
export function warn(message: string): void {
  if (warned.has(message) || warned.size >= MAX_WARNINGS) return;
  warned.add(message);
  warnEachTime(message);
}

export function warnEachTime(message: string): void {
  process.emitWarning(message, "WardlockWarning");
}
