/// <reference lib="esnext.disposable" />

export interface ReplicaSetOptions {
  /** Default: 1. */
  members?: 1 | 3;
  /** Passed to each `cstore serve`. */
  flags?: readonly string[];
}

/** A running replica set. It is stopped and deleted by `stop`, by `await using`, or when this process exits or is killed. */
export interface ReplicaSet extends AsyncDisposable {
  /** The connection string. */
  readonly uri: string;
  /** Stops the members and deletes their data. May be called repeatedly. */
  stop(): Promise<void>;
}

/** The replica set did not start. The message includes the server's. */
export class StartError extends Error {}

/** The path of the server's executable. */
export const binary: string;

/**
 * Starts a replica set on free loopback ports, with its data in a temporary directory, and waits until it is ready. It does not
 * keep this process alive. Rejects with a `StartError`.
 */
export function startReplicaSet(options?: ReplicaSetOptions): Promise<ReplicaSet>;
