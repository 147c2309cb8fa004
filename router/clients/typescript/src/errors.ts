import { format } from "node:util";

/**
 * The cause of a {@link WardlockError}. These are the client's own codes and the most common ones of the API, which
 * may send any of those in its manual.
 */
export type ErrorCode =
  | "held"
  | "wait-timeout"
  | "already-held"
  | "lock-lost"
  | "unavailable"
  | "outcome-unknown"
  | "tls"
  | "no-socket"
  | "unauthenticated"
  | "credential-expired"
  | "access-denied"
  | "version-mismatch"
  | "deadlock"
  | "compacted"
  | "restored"
  | "session-ended"
  | "closed"
  | (string & {});

/** The API's description of an error (RFC 9457). Further fields depend on the code. */
export interface Problem {
  readonly code: ErrorCode;
  /** The HTTP status. */
  readonly status: number;
  readonly title: string;
  readonly detail: string;
  /** With `version-mismatch`, the version that the path has. */
  readonly currentVersion?: number;
  /** With `compacted`, the watch token from which to continue. */
  readonly resume?: string;
  readonly [field: string]: unknown;
}

/**
 * An error of the cluster or the client. Branch on its {@link WardlockError.code | code}.
 *
 * A call that you abort rejects with the reason of your signal instead, as `fetch` does. The exception is a change
 * that may have been applied and that the client cannot undo: it rejects with `outcome-unknown`.
 */
export class WardlockError extends Error {
  override readonly name = "WardlockError";
  readonly code: ErrorCode;
  /** The gateway's response, if the error is one. */
  readonly problem: Problem | undefined;

  constructor(code: ErrorCode, message: string, options?: { cause?: unknown; problem?: Problem }) {
    super(message, options);
    this.code = code;
    this.problem = options?.problem;
  }
}

/**
 * Tells whether `error` is a {@link WardlockError} with one of these codes, or wraps one. To read `code` or `problem` of
 * an error that may be wrapped, use {@link findError}.
 */
export function hasCode<Code extends ErrorCode>(
  error: unknown,
  ...codes: Code[]
): error is WardlockError & { code: Code } {
  return findError(error, ...codes) !== undefined;
}

/**
 * Returns the {@link WardlockError} with one of these codes that `error` is or wraps. It looks into the `SuppressedError`
 * of `await using`, an `AggregateError`, and any `cause`, such as that of the `AbortError` of Node.js.
 */
export function findError(error: unknown, ...codes: ErrorCode[]): WardlockError | undefined {
  // These are the usual cases, and an overloaded client meets them with each refusal.
  if (error === undefined) return undefined;
  if (error instanceof WardlockError) return codes.includes(error.code) ? error : undefined;
  const errors = new Set<unknown>([error]);
  for (const each of errors) {
    // Its own cause does not count: an `outcome-unknown` must not pass for the `unavailable` that led to it.
    if (each instanceof WardlockError) {
      if (codes.includes(each.code)) return each;
      continue;
    }
    const wrapper: Record<string, unknown> = Object(each);
    for (const inner of [wrapper.error, wrapper.suppressed, wrapper.cause, wrapper.errors].flat()) errors.add(inner);
  }
  return undefined;
}

/** @internal */
export function fromProblem(problem: Problem): WardlockError {
  return new WardlockError(problem.code, `${problem.title}: ${problem.detail}`, { problem });
}

/** @internal Returns a rejection handler that turns errors with these codes into `undefined`. */
export function ignore(...codes: ErrorCode[]): (error: unknown) => undefined {
  return (error) => {
    if (!hasCode(error, ...codes)) throw error;
  };
}

/** @internal */
export function messageOf(error: unknown): string {
  // Under Jest, the errors of Node.js are no instances of the global `Error`.
  const { message } = Object(error);
  return typeof message === "string" ? message.trim() : format("%s", error);
}

/** @internal The error has no stack trace, which would take most of the time of a refusal, and would show no caller. */
export function overloadError(): WardlockError {
  const { stackTraceLimit } = Error;
  Reflect.set(Error, "stackTraceLimit", 0);
  const error = new WardlockError("unavailable", "the client is overloaded, and did not send the call");
  Reflect.set(Error, "stackTraceLimit", stackTraceLimit);
  return error;
}
