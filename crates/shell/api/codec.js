// The conversions that src/codec.rs leaves to JavaScript, and the driver options that change them.

import { adopted } from './buffer.js';
import { EngineDate } from './date.js';
import { unsupported } from './errors.js';
import { BSONRegExp, BSONSymbol, Code, DBRef, Decimal128, Double, Int32, Long, MaxKey, MinKey, ObjectId } from './types.js';
import { PARTS, SHOWN, Timestamp, binary, bsonError, decoded } from './types.js';

/** The type and parts of decoded values that JavaScript cannot represent exactly, so that writing one back keeps it. */
const ORIGINALS = new WeakMap();

/** @type {(milliseconds: string | number) => Date} */
export function dateOf(milliseconds) {
  const date = new EngineDate(Number(milliseconds));
  if (Number.isNaN(date.getTime()) && /^-?\d+$/.test(String(milliseconds))) ORIGINALS.set(date, [9, milliseconds]);
  return date;
}

/** @type {(pattern: string, options: string) => RegExp | BSONRegExp} */
function regexOf(pattern, options) {
  try {
    const isPortable = /^[ims]*$/.test(options);
    const regex = new RegExp(pattern, isPortable ? options : options.replace(/[^ims]/g, ''));
    if (isPortable && regex.source === pattern) return regex;
    if (__host.legacy) return exactRegex(pattern, options);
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
  if (value instanceof EngineDate)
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
    if (__host.legacy)
      return typeof $ref === 'string' && $id !== undefined && $db !== null ? new DBRef($ref, $id, $db, fields) : document;
    const isReference = typeof $ref === 'string' && $id != null && typeof ($db ?? '') === 'string' && $db !== null;
    return isReference && !Object.keys(fields).some(name => name.startsWith('$')) ? new DBRef($ref, $id, $db, fields) : document;
  },
  5: (bytes, subtype) => (subtype === 4 ? decoded(binary(bytes, subtype)) : binary(bytes, subtype)),
  7: hex => new ObjectId(hex),
  9: dateOf,
  11: regexOf,
  12: json => {
    const { $ref, $id } = JSON.parse(json).$dbPointer;
    return new DBRef($ref, new ObjectId($id.$oid));
  },
  13: code => new Code(code),
  14: text => (__host.legacy ? new BSONSymbol(text) : text),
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
 * @type {(options: Doc) => Conversions}
 */
export function conversionsOf(options) {
  const { promoteValues, promoteLongs, promoteBuffers, useBigInt64, bsonRegExp, serializeFunctions } = options;
  if (__host.legacy) return {};
  /** @type {Conversions} */
  const conversions = options.ignoreUndefined ? { omitsUndefined: true } : {};
  if ((promoteValues ?? promoteLongs ?? promoteBuffers ?? useBigInt64 ?? bsonRegExp ?? serializeFunctions) == null) return conversions;
  const promotes = promoteValues ?? true;
  if (useBigInt64 && !(promotes && promoteLongs)) throw bsonError('useBigInt64 requires promoteLongs and promoteValues');
  /** @type {Revivers} */
  const revivers = {
    ...(promotes ? promoteLongs && { 18: useBigInt64 ? text => BigInt(text) : promotedLong } : UNPROMOTED),
    ...(promotes && promoteBuffers && { 5: adopted }),
    ...(bsonRegExp && { 11: exactRegex }),
  };
  if (Object.keys(revivers).length > 0)
    conversions.revive = (type, first, second) => (revivers[type] ?? REVIVERS[type])(first, second);
  // A symbol is omitted.
  if (serializeFunctions === false)
    conversions.describe = value => (typeof value === 'function' && !value.toBSON ? [0, Symbol()] : __host.describe(value));
  return conversions;
}

function rejectRaw() {
  throw unsupported('reading a document that was requested with the option raw or fieldsAsRaw');
}

/** Stands for a document that mongosh returns as undecoded bytes. Only a script that uses the document fails. */
const RAW = new Proxy({}, /** @type {any} */ ({ get: rejectRaw, set: rejectRaw, has: rejectRaw, ownKeys: rejectRaw }));

/**
 * Replaces the embedded documents that the options `raw` and `fieldsAsRaw` apply to.
 * @type {(document: Doc, options: Doc | undefined) => Doc}
 */
export function withoutRaw(document, options) {
  if (__host.legacy || !(options?.raw || options?.fieldsAsRaw)) return document;
  /** @type {(value: any, isRaw: boolean) => any} */
  const replaced = (value, isRaw) => {
    if (Array.isArray(value)) return value.map(item => replaced(item, isRaw));
    const isPlain = value != null && Object.getPrototypeOf(value) === Object.prototype;
    return isRaw && (isPlain || value instanceof DBRef) ? RAW : isPlain ? withoutRaw(value, options) : value;
  };
  for (const [name, value] of Object.entries(document))
    document[name] = replaced(value, options.raw || (Array.isArray(value) && options.fieldsAsRaw[name]));
  return document;
}

/**
 * Applies the option `checkKeys` to a write. As in mongosh, it also rejects operators, in filters too.
 * @type {(value: any, options: Doc | undefined) => void}
 */
export function checkKeys(value, options) {
  if (options?.checkKeys !== true || __host.legacy || value === null || typeof value !== 'object') return;
  if (Array.isArray(value)) return value.forEach(item => checkKeys(item, options));
  const [type, first] = __host.describe(value);
  if (type === 0) checkKeys(first, options);
  for (const [name, part] of type === 3 ? first : []) {
    if (/^\$(?!(ref|id|db)$)|\./.test(name)) throw bsonError(`key ${name} must not start with '$' or contain '.'`);
    checkKeys(part, options);
  }
}
