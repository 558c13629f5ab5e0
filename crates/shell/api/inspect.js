// Formats a value as mongosh does, except that nothing is cut off. The text is valid input.

import { Bytes } from './buffer.js';
import { BSONRegExp, BSONSymbol, Binary, Code, DBRef, Decimal128, Long, MaxKey, MinKey, ObjectId } from './types.js';
import { SHOWN, Timestamp, TypedNumber, UUID } from './types.js';

const COLUMNS = 80;
/** A value with this many levels inside never shares one line. */
const INLINE_HEIGHT_MAX = 3;
/** A longer array of scalars fills its lines. */
const UNFILLED_ITEMS_MAX = 6;
const [GREEN, YELLOW, MAGENTA] = [32, 33, 35];

/** @typedef {{colors?: boolean, expand?: boolean}} Style */
/** @typedef {{text: string, width: number, height: number}} Piece `width` excludes colors, and is infinite for several lines. */

/** @type {(text: string) => string} */
function quote(text) {
  const escaped = JSON.stringify(text);
  return text.includes("'") ? escaped : `'${escaped.slice(1, -1).replaceAll('\\"', '"')}'`;
}

/** @type {(value: number) => string} */
const numeral = value => (Object.is(value, -0) ? '-0' : String(value));

/**
 * The constructor call for a BSON value.
 * @type {(value: any) => string | undefined}
 */
function call(value) {
  /** @type {(name: string, ...parts: any[]) => string} */
  const of = (name, ...parts) =>
    `${name}(${parts
      .filter(part => part !== undefined)
      .map(part => inspect(part))
      .join(', ')})`;
  if (value instanceof ObjectId) return of('ObjectId', value.str);
  if (value instanceof Date) return Number.isNaN(value.getTime()) ? 'Invalid Date' : of('ISODate', value.toISOString());
  if (value instanceof Timestamp) return of('Timestamp', { t: value.t, i: value.i });
  if (value instanceof Long) return of('Long', value.toString());
  if (value instanceof TypedNumber) return of(value.constructor.name, value.value);
  if (value instanceof Decimal128) return of('Decimal128', value.toString());
  if (value instanceof UUID) return of('UUID', value.toString());
  if (value instanceof Binary)
    return value.sub_type === 5 ? of('MD5', value.hex()) : of('Binary.createFromBase64', value.base64(), value.sub_type);
  if (value instanceof Bytes) return of('Buffer.from', value.toHex(), 'hex');
  if (value instanceof MinKey || value instanceof MaxKey) return of(value.constructor.name);
  if (value instanceof Code) return of('Code', value.code, value.scope ?? undefined);
  if (value instanceof BSONRegExp) return of('BSONRegExp', value.pattern, value.options);
  if (value instanceof BSONSymbol) return of('BSONSymbol', value.value);
  if (value instanceof DBRef && Object.keys(value.fields).length === 0) return of('DBRef', value.collection, value.oid, value.db);
  return value instanceof RegExp ? String(value) : undefined;
}

/** @type {(value: any, style: Style, indent: number, parents: any[]) => Piece} */
function format(value, style, indent, parents) {
  /** @type {(text: string, color?: number) => Piece} */
  const scalar = (text, color) => ({
    text: style.colors && color ? `\x1b[${color}m${text}\x1b[39m` : text,
    width: text.length,
    height: 0,
  });
  if (typeof value === 'string') return scalar(quote(value), GREEN);
  if (typeof value === 'number') return scalar(numeral(value), YELLOW);
  if (typeof value === 'bigint') return scalar(`${value}n`, YELLOW);
  if (typeof value === 'function') return scalar(`[Function: ${value.name || 'anonymous'}]`);
  if (value === null || typeof value !== 'object') return scalar(String(value), YELLOW);
  if (parents.includes(value)) return scalar('[Circular]');
  const text = call(value);
  if (text) return scalar(text, MAGENTA);
  if (value instanceof Error) return scalar(`${value.name}: ${value.message}`);
  if (value[SHOWN]) {
    const shown = value[SHOWN]();
    return typeof shown === 'string' ? scalar(shown) : format(shown, style, indent, parents);
  }
  const inside = [...parents, value];
  /** @type {(part: any, label?: string) => Piece} */
  const entry = (part, label = '') => {
    const piece = format(part, style, indent + 2, inside);
    return { text: label + piece.text, width: label.length + piece.width, height: piece.height };
  };
  if (Array.isArray(value))
    return layout(
      '[',
      Array.from(value, item => entry(item)),
      ']',
      style,
      indent,
    );
  if (value instanceof Uint8Array)
    return layout(
      `Uint8Array(${value.length}) [`,
      Array.from(value, item => entry(item)),
      ']',
      style,
      indent,
    );
  if (value instanceof Set)
    return layout(
      `Set(${value.size}) {`,
      [...value].map(item => entry(item)),
      '}',
      style,
      indent,
    );
  if (value instanceof Map)
    return layout(
      `Map(${value.size}) {`,
      [...value].map(([key, item]) => entry(item, `${inspect(key)} => `)),
      '}',
      style,
      indent,
    );
  const fields = Object.entries(value instanceof DBRef ? value.toJSON() : value);
  return layout(
    '{',
    fields.map(([name, part]) => entry(part, `${/^[A-Za-z_]\w*$/.test(name) ? name : quote(name)}: `)),
    '}',
    style,
    indent,
  );
}

/** @type {(open: string, entries: Piece[], close: string, style: Style, indent: number) => Piece} */
function layout(open, entries, close, style, indent) {
  if (entries.length === 0) return { text: open + close, width: open.length + 1, height: 0 };
  const height = 1 + entries.reduce((highest, entry) => Math.max(highest, entry.height), 0);
  const width = entries.reduce((sum, entry) => sum + entry.width + 2, open.length + 1);
  // The margin leaves room for the field's name.
  if (!style.expand && height <= INLINE_HEIGHT_MAX && indent + width + 8 <= COLUMNS) {
    return { text: `${open} ${entries.map(entry => entry.text).join(', ')} ${close}`, width, height };
  }
  const fills = !style.expand && close === ']' && height === 1 && entries.length > UNFILLED_ITEMS_MAX;
  const lines = [];
  let used = Infinity;
  for (const entry of entries) {
    used += entry.width + 2;
    if (fills && used <= COLUMNS) lines[lines.length - 1] += `, ${entry.text}`;
    else {
      lines.push(entry.text);
      used = indent + entry.width + 3;
    }
  }
  const margin = `\n${' '.repeat(indent)}`;
  return { text: `${open}${margin}  ${lines.join(`,${margin}  `)}${margin}${close}`, width: Infinity, height };
}

/** @type {(value: any, style?: Style) => string} */
export const inspect = (value, style = {}) => format(value, style, 0, []).text;
