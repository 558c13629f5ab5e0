// What the Node scenarios share. A wait has no timeout of its own: compare.py limits the whole scenario.
import { Console } from 'node:console';
import { setTimeout } from 'node:timers/promises';

export const [uri, packageName] = process.argv.slice(2);

// Only results go to standard output; the applications' own messages go to the log.
globalThis.console = new Console(process.stderr);

export function show(label, value) {
  process.stdout.write(`${label} ${JSON.stringify(value)}\n`);
}

export async function until(condition) {
  while (!(await condition())) await setTimeout(5);
}

// What `describe` makes of the error that `promise` must fail with.
export function failure(promise, describe) {
  return promise.then(() => Promise.reject(new Error('the operation should have failed')), describe);
}
