import { onAbort } from "./abort.js";
import { warnEachTime } from "./options.js";
import { afterReading, clearInterval, setInterval } from "./time.js";
import type { Request } from "./transport.js";
import type { Work } from "./work.js";

/** A session that is closed in the client, and still open in the cluster. */
export interface Ending {
  readonly path: string;
  readonly ttl: number;
  readonly work: Work;
}

/** Keeps the session alive until its callbacks have settled, and then deletes it. If that fails, it expires. */
export async function endSession(
  { path, ttl, work }: Ending,
  stopTimeout: number,
  send: (request: Request) => Promise<unknown>,
): Promise<void> {
  if (work.isRunning) {
    const signal = work.stopped();
    const keepAlive = () =>
      send({ method: "POST", path: `${path}/keepalive`, maxSilence: ttl / 6, signal }).catch(() => {});
    const timer = setInterval(keepAlive, ttl / 4);
    void keepAlive();
    await new Promise<unknown>((resolve) => {
      onAbort(
        signal,
        afterReading(stopTimeout, () => resolve(undefined)),
      );
      onAbort(signal, resolve);
    });
    clearInterval(timer);
    if (work.isRunning) {
      warnEachTime(`a callback still runs ${stopTimeout} ms after the close; its locks are released (see stopTimeout)`);
    }
  }
  await send({ method: "DELETE", path }).catch(() => {});
}
