import type { Feature, Workload } from "./workload.js";

/** Uses a feature once, as one of the callers. */
export type Operation = (caller: number) => PromiseLike<unknown>;

/** Each stores what its feature reads, and returns its operation. */
export type Features = Record<Feature, () => Operation | Promise<Operation>>;

export interface System {
  /** The name of the client's package. */
  library: string;
  /** Connects a new client, and prepares the workload's feature. `cleanup` gets all that must be closed. */
  prepare(address: string, workload: Workload, cleanup: AsyncDisposableStack): Operation | Promise<Operation>;
}

/** Checks that a call has returned all that it should. */
export function expect(got: number | undefined, wanted: number): void {
  if (got !== wanted) throw new Error(`got ${got} items or bytes instead of ${wanted}`);
}
