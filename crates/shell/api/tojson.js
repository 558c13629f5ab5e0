// The legacy shell's JSON-like format, which scripts search for text such as `"ok" : 1`.

import { Binary, DBRef, Decimal128, Long, MaxKey, MinKey, ObjectId, SHOWN, Timestamp, TypedNumber, UUID } from './types.js';

/** A shorter value is written on one line. */
const COLUMNS = 80;

/** @type {(value: any) => string | undefined} */
function scalar(value) {
  if (typeof value === 'string') return JSON.stringify(value);
  if (value === null || typeof value !== 'object' || value instanceof RegExp || value instanceof TypedNumber)
    return String(value);
  if (value instanceof ObjectId) return `ObjectId("${value.str}")`;
  if (value instanceof Date && !Number.isNaN(value.getTime())) return `ISODate("${value.toISOString().replace('.000Z', 'Z')}")`;
  if (value instanceof Timestamp) return `Timestamp(${value.t}, ${value.i})`;
  if (value instanceof Long)
    return value.compare(value.low) === 0 ? `NumberLong(${value.low})` : `NumberLong("${value.toString()}")`;
  if (value instanceof Decimal128) return `NumberDecimal("${value}")`;
  if (value instanceof UUID) return `UUID("${value}")`;
  if (value instanceof Binary) return `BinData(${value.sub_type},"${value.base64()}")`;
  if (value instanceof MinKey || value instanceof MaxKey) return `{ "$${value instanceof MinKey ? 'min' : 'max'}Key" : 1 }`;
  return value instanceof DBRef ? `DBRef("${value.collection}", ${tojsononeline(value.oid)})` : undefined;
}

/** @type {(value: any, indent: string | null) => string} */
function format(value, indent) {
  const text = scalar(value);
  if (text !== undefined) return text;
  if (value[SHOWN]) {
    const shown = value[SHOWN]();
    return typeof shown === 'string' ? shown : format(shown, indent);
  }
  const inner = indent === null ? null : `${indent}\t`;
  const [open, close] = Array.isArray(value) ? '[]' : '{}';
  const entries = Array.isArray(value)
    ? value.map(item => format(item, inner))
    : Object.entries(value).map(([name, part]) => `${JSON.stringify(name)} : ${format(part, inner)}`);
  if (entries.length === 0) return `${open} ${close}`;
  return inner === null
    ? `${open} ${entries.join(', ')} ${close}`
    : `${open}\n${inner}${entries.join(`,\n${inner}`)}\n${indent}${close}`;
}

/** @type {(value: any) => string} */
export const tojsononeline = value => format(value, null);

/** @type {(value: any, indent?: string, oneLine?: boolean) => string} */
export function tojson(value, indent, oneLine) {
  const line = tojsononeline(value);
  return (oneLine ?? line.length < COLUMNS) ? line : format(value, indent ?? '');
}
