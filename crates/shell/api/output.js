// `print` and its relatives.

import { inspect } from './inspect.js';
import { tojson } from './tojson.js';
import { SHOWN } from './types.js';

/** The method that returns the text for an object that is printed on its own, such as a cursor. */
export const PRINTED = Symbol('printed');

/** @type {(value: any, expand?: boolean) => string} */
export function textOf(value, expand) {
  if (value?.[PRINTED]) return value[PRINTED]();
  if (value?.[SHOWN]) value = value[SHOWN]();
  if (value === undefined) return __host.legacy ? 'undefined' : '';
  if (typeof value === 'string') return value;
  if (value instanceof Error)
    return Object.keys(value).length > 0 && !__host.legacy ? `${value} ${inspect({ ...value })}` : String(value);
  return __host.legacy ? tojson(value) : inspect(value, { colors: __host.colors, expand });
}

/** @type {(...values: any[]) => void} */
export const print = (...values) => __host.write(`${values.map(value => textOf(value)).join(' ')}\n`);

/** @type {(...values: any[]) => void} */
export const printjson = (...values) =>
  print(...values.map(value => (__host.legacy && typeof value === 'string' ? tojson(value) : textOf(value, true))));

/**
 * Rows as aligned columns; those in `right` are aligned to the right.
 * @type {(rows: string[][], right?: number[]) => string}
 */
export function table(rows, right = []) {
  /** @type {number[]} */
  const widths = [];
  for (const row of rows) row.forEach((cell, column) => (widths[column] = Math.max(widths[column] ?? 0, cell.length)));
  /** @type {(cell: string, column: number) => string} */
  const pad = (cell, column) => (right.includes(column) ? cell.padStart(widths[column]) : cell.padEnd(widths[column]));
  return rows.map(row => row.map(pad).join('  ').trimEnd()).join('\n');
}

/** @type {(...values: any[]) => void} */
const printError = (...values) => __host.write(`${values.map(value => textOf(value)).join(' ')}\n`, true);

/** @type {Map<string, number>} The start times of `console.time`. */
const starts = new Map();

// mongosh writes `console.error` to standard output too, and scripts redirect accordingly.
export const console = {
  log: print,
  info: print,
  debug: print,
  dir: print,
  warn: print,
  error: print,
  trace: printError,
  table: print,
  group: print,
  groupEnd() {},
  assert: (/** @type {any} */ condition, /** @type {any[]} */ ...values) =>
    void (condition || print('Assertion failed', ...values)),
  time: (label = 'default') => void starts.set(label, performance.now()),
  timeEnd: (label = 'default') => print(`${label}: ${(performance.now() - (starts.get(label) ?? NaN)).toFixed(3)}ms`),
};
