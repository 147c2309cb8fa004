import { Queue } from "./queue.js";

interface Windowed {
  readonly bytes: number;
  /** This is set while the call queues. */
  leaveQueue?: () => void;
}

/**
 * Limits the calls that the cluster has yet to work through, so that a burst does not delay the keep-alives.
 *
 * A call that waits for a lock is no such work, but has no answer either. So a full window can send a probe: when that
 * is answered, the cluster has kept up, and the calls before it no longer count.
 */
export class Window<Call extends Windowed> {
  readonly #maxBytes: number;
  readonly #start: (call: Call) => void;
  readonly #probe: ((call: Call) => Promise<unknown>) | undefined;
  readonly #counted = new Set<Call>();
  readonly #queue = new Queue<Call>();
  #bytes = 0;
  #probing = false;

  constructor(maxBytes: number, start: (call: Call) => void, probe?: (call: Call) => Promise<unknown>) {
    this.#maxBytes = maxBytes;
    this.#start = start;
    this.#probe = probe;
  }

  add(call: Call): void {
    if (this.#queue.first || this.#bytes >= this.#maxBytes) call.leaveQueue = this.#queue.add(call);
    else this.#admit(call);
    this.#serve();
  }

  delete(call: Call): void {
    call.leaveQueue?.();
    if (this.#counted.delete(call)) this.#bytes -= call.bytes;
    // This comes later, because whatever ends this call may be about to end the queued ones too.
    if (this.#queue.first) void Promise.resolve().then(() => this.#serve());
  }

  #admit(call: Call): void {
    this.#counted.add(call);
    this.#bytes += call.bytes;
    this.#start(call);
  }

  #serve(): void {
    for (let call = this.#queue.first; call && this.#bytes < this.#maxBytes; call = this.#queue.first) {
      call.leaveQueue?.();
      call.leaveQueue = undefined;
      this.#admit(call);
    }
    if (!this.#queue.first || !this.#probe || this.#probing) return;
    this.#probing = true;
    const earlier = [...this.#counted];
    const pass = () => {
      this.#probing = false;
      for (const call of earlier) this.delete(call);
    };
    this.#probe(this.#queue.first).then(pass, pass);
  }
}
