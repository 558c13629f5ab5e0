// The conversions that src/codec.rs leaves to JavaScript, and the driver options that change them.

import { viewOf } from './buffer.js';
import { BSONRegExp, BSONSymbol, Code, DBRef, Decimal128, Double, Int32, Long, MaxKey, MinKey, ObjectId } from './types.js';
import { PARTS, SHOWN, Timestamp, binary, bsonError } from './types.js';

/** The type and parts of decoded values that JavaScript cannot represent exactly, so that writing one back keeps it. */
const ORIGINALS = new WeakMap();

/** @type {(milliseconds: string) => Date} */
export function dateOf(milliseconds) {
  const date = new Date(Number(milliseconds));
  if (Number.isNaN(date.getTime()) && /^-?\d+$/.test(milliseconds)) ORIGINALS.set(date, [9, milliseconds]);
  return date;
}

/** @type {(pattern: string, options: string) => RegExp | BSONRegExp} */
function regexOf(pattern, options) {
  try {
    const regex = new RegExp(pattern, options.replace(/[^ims]/g, ''));
    ORIGINALS.set(regex, [11, pattern, options]);
    return regex;
  } catch {
    // PCRE accepts patterns that JavaScript does not.
    return exactRegex(pattern, options);
  }
}

/** @type {(pattern: string, options: string) => BSONRegExp} */
const exactRegex = (pattern, options) => Object.assign(new BSONRegExp(pattern), { options });

/** @type {(regex: RegExp) => string} mongosh stores the flag `g` as the option `s`. */
const optionsOf = regex => regex.flags.replace(/[^im]/g, '') + (regex.dotAll || (regex.global && !__host.legacy) ? 's' : '');

/** A BSON type number and parts. Type 0 means that the first part is stored instead. */
__host.describe = value => {
  if (typeof value === 'bigint') {
    if (value !== BigInt.asIntN(64, value)) throw bsonError(`${value} is out of range for a 64-bit integer`);
    return [18, String(value)];
  }
  if (value[PARTS]) return value[PARTS]();
  if (typeof value.toBSON === 'function' && !value[SHOWN]) return [0, value.toBSON()];
  if (typeof value === 'function') return [13, String(value)];
  if (value[SHOWN]) throw bsonError(`cannot convert a ${value.constructor.name} to BSON; for a cursor, call toArray()`);
  // mongosh stores an invalid date as 1970.
  if (value instanceof Date)
    return Number.isNaN(value.getTime()) ? (ORIGINALS.get(value) ?? [9, '0']) : [9, String(value.getTime())];
  if (value instanceof RegExp) return ORIGINALS.get(value) ?? [11, value.source, optionsOf(value)];
  if (value instanceof Uint8Array) return [5, value.toHex(), 0];
  if (Array.isArray(value)) return [0, [...value]];
  return [3, value instanceof Map ? [...value] : Object.entries(value)];
};

/** @typedef {Record<number, (first: any, second: any) => any>} Revivers */

/** @type {Revivers} */
const REVIVERS = {
  1: value => value,
  3: document => {
    const { $ref, $id, $db, ...fields } = document;
    const isReference = typeof $ref === 'string' && $id != null && typeof ($db ?? '') === 'string' && $db !== null;
    return isReference && !Object.keys(fields).some(name => name.startsWith('$')) ? new DBRef($ref, $id, $db, fields) : document;
  },
  5: binary,
  7: hex => new ObjectId(hex),
  9: dateOf,
  11: regexOf,
  12: json => {
    const { $ref, $id } = JSON.parse(json).$dbPointer;
    return new DBRef($ref, new ObjectId($id.$oid));
  },
  13: code => new Code(code),
  14: text => text,
  15: (code, scope) => new Code(code, scope),
  16: value => value,
  17: (time, increment) => new Timestamp(time, increment),
  18: text => new Long(text),
  19: text => new Decimal128(text),
  127: () => new MaxKey(),
  255: () => new MinKey(),
};
__host.revive = (type, first, second) => REVIVERS[type](first, second);

/** @type {Revivers} */
const UNPROMOTED = { 1: value => new Double(value), 14: text => new BSONSymbol(text), 16: value => new Int32(value) };

/** @type {(text: string) => number | Long} */
const promotedLong = text => (BigInt(text) >= -(2n ** 53n) && BigInt(text) <= 2n ** 53n ? Number(text) : new Long(text));

/**
 * The conversions that an operation's options ask for in place of the default ones.
 * @type {(options: Doc | undefined) => Conversions}
 */
export function conversionsOf(options) {
  const { promoteValues, promoteLongs, promoteBuffers, useBigInt64, bsonRegExp, serializeFunctions } = options ?? {};
  const promotes = promoteValues ?? true;
  if (useBigInt64 && !(promotes && promoteLongs)) throw bsonError('useBigInt64 requires promoteLongs and promoteValues');
  /** @type {Revivers} */
  const revivers = {
    ...(promotes ? promoteLongs && { 18: useBigInt64 ? text => BigInt(text) : promotedLong } : UNPROMOTED),
    ...(promotes && promoteBuffers && { 5: viewOf }),
    ...(bsonRegExp && { 11: exactRegex }),
  };
  /** @type {Conversions} */
  const conversions = {};
  if (Object.keys(revivers).length > 0)
    conversions.revive = (type, first, second) => (revivers[type] ?? REVIVERS[type])(first, second);
  // A symbol is omitted.
  if (serializeFunctions === false)
    conversions.describe = value => (typeof value === 'function' && !value.toBSON ? [0, Symbol()] : __host.describe(value));
  return conversions;
}

/**
 * The option `checkKeys`.
 * @type {(value: any) => void}
 */
export function checkKeys(value) {
  if (value === null || typeof value !== 'object') return;
  if (Array.isArray(value)) return value.forEach(checkKeys);
  const [type, first] = __host.describe(value);
  if (type === 0) checkKeys(first);
  for (const [name, part] of type === 3 ? first : []) {
    if (/^\$(?!(ref|id|db)$)|\./.test(name)) throw bsonError(`key ${name} must not start with '$' or contain '.'`);
    checkKeys(part);
  }
}
