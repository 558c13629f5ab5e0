// `print` and its relatives.

import { inspect } from './inspect.js';
import { tojson } from './tojson.js';
import { SHOWN } from './types.js';

/** The method that returns the text for an object that is printed on its own, such as a cursor. */
export const PRINTED = Symbol('printed');

/** @type {(value: any, expand?: boolean) => string} */
export function textOf(value, expand) {
  if (value?.[PRINTED]) return value[PRINTED](expand);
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

/** @type {(data: any, columns?: string[]) => void} */
function printTable(data, columns) {
  if (data === null || typeof data !== 'object' || data[SHOWN] || data instanceof Map || data instanceof Set) return print(data);
  const hasFields = (/** @type {any} */ row) => Object(row) === row && !row._bsontype && !(row instanceof Date || row instanceof RegExp);
  /** @type {[string, Doc][]} */
  const entries = Object.entries(data).map(([index, row]) => [index, hasFields(row) ? row : { Values: row }]);
  const names = columns ?? [...new Set(entries.flatMap(([, row]) => Object.keys(row)))];
  /** @type {(row: Doc) => string[]} */
  const cells = row => names.map(name => (Object.hasOwn(row, name) ? inspect(row[name]).replace(/\n */g, ' ') : ''));
  const rows = [['(index)', ...names], ...entries.map(([index, row]) => [index, ...cells(row)])];
  const widths = rows[0].map((_, column) => rows.reduce((width, row) => Math.max(width, row[column].length), 0));
  const [head, ...body] = rows.map(row => `│ ${row.map((cell, column) => cell.padEnd(widths[column])).join(' │ ')} │`);
  /** @type {(corners: string) => string} */
  const rule = ([left, middle, right]) => left + widths.map(width => '─'.repeat(width + 2)).join(middle) + right;
  print([rule('┌┬┐'), head, rule('├┼┤'), ...body, rule('└┴┘')].join('\n'));
}

/** @type {Map<string, number>} The start times of `console.time`. */
const starts = new Map();

// mongosh writes `console.error` to standard output too, and scripts redirect accordingly.
export const console = {
  log: print,
  info: print,
  debug: print,
  dir: (/** @type {any} */ value) => print(inspect(value)),
  warn: print,
  error: print,
  trace: printError,
  table: printTable,
  group: print,
  groupEnd() {},
  clear: () => void (__host.interactive && __host.write('\x1b[H\x1b[2J')),
  assert: (/** @type {any} */ condition, /** @type {any[]} */ ...values) =>
    void (condition || print(`Assertion failed${values.length > 0 ? ':' : ''}`, ...values)),
  time: (label = 'default') => void starts.set(label, performance.now()),
  timeEnd: (label = 'default') => print(`${label}: ${(performance.now() - (starts.get(label) ?? NaN)).toFixed(3)}ms`),
};
