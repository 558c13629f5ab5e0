// The BSON types that JavaScript lacks, and their conversion for src/codec.rs.

import { invalid, named, noteUnknownNames } from './errors.js';
import { bytesOf } from './buffer.js';

/** The method that returns a value's BSON type number and parts. */
export const PARTS = Symbol('parts');
/** The method that returns what is printed for a value: a text, or another value. */
export const SHOWN = Symbol('shown');

/** @type {(message: string) => Error} */
export const bsonError = message => named('BSONError', message);

export class ObjectId {
  #hex;
  /** @param {any} [value] */
  constructor(value) {
    if (value == null) this.#hex = __host.objectId();
    else if (typeof value === 'number') this.#hex = (value >>> 0).toString(16).padStart(8, '0') + __host.objectId().slice(8);
    else this.#hex = (value instanceof Uint8Array ? value.toHex() : String(value)).toLowerCase();
    if (!/^[0-9a-f]{24}$/.test(this.#hex))
      throw bsonError('input must be a 24 character hex string, 12 byte Uint8Array, or an integer');
  }
  /** @type {(value: any) => boolean} */
  static isValid = value => value instanceof ObjectId || typeof value === 'number' || /^[0-9a-f]{24}$/i.test(value);
  /** @type {(hex: string) => ObjectId} */
  static createFromHexString = hex => new ObjectId(hex);
  /** @type {(seconds: number) => ObjectId} */
  static createFromTime = seconds => new ObjectId((seconds >>> 0).toString(16).padStart(8, '0').padEnd(24, '0'));
  /** @type {(date: Date) => ObjectId} */
  static fromDate = date => ObjectId.createFromTime(date.getTime() / 1000);
  get id() {
    return bytesOf(this.#hex, 'hex');
  }
  get str() {
    return this.#hex;
  }
  /** @param {any} other */
  equals(other) {
    return this.#hex === (other instanceof ObjectId ? other.#hex : String(other).toLowerCase());
  }
  getTimestamp() {
    return new Date(parseInt(this.#hex.slice(0, 8), 16) * 1000);
  }
  toHexString() {
    return this.#hex;
  }
  toString() {
    return __host.legacy ? `ObjectId("${this.#hex}")` : this.#hex;
  }
  valueOf() {
    return __host.legacy ? this.#hex : this;
  }
  toJSON() {
    return this.#hex;
  }
  [PARTS]() {
    return [7, this.#hex];
  }
}

/** @type {(value: any) => bigint} */
function toBigInt(value) {
  if (value instanceof Long) return value.toBigInt();
  if (typeof value === 'bigint') return value;
  if (typeof value === 'string' && /^\s*[-+]?\d+\s*$/.test(value)) return BigInt(value);
  if (!Number.isFinite(Number(value))) throw bsonError(`${value} is not a valid 64-bit integer`);
  return BigInt(Math.trunc(Number(value)));
}

export class Long {
  /**
   * @param {any} [value] The number, or its low half.
   * @param {any} [high]
   */
  constructor(value = 0, high) {
    const whole =
      typeof high === 'number' && typeof value === 'number' ? (BigInt(high) << 32n) | BigInt(value >>> 0) : toBigInt(value);
    this.high = Number(BigInt.asIntN(32, whole >> 32n));
    this.low = Number(BigInt.asIntN(32, whole));
    this.unsigned = false;
    if (typeof value !== 'bigint' && high === undefined && whole !== BigInt.asIntN(64, whole)) {
      throw bsonError(`${value} is out of range for a 64-bit integer`);
    }
  }
  /** @type {(value: any) => Long} */
  static fromValue = value => new Long(value);
  static fromNumber = Long.fromValue;
  static fromInt = Long.fromValue;
  /** @type {(text: string, unsigned?: boolean | number, radix?: number) => Long} */
  static fromString(text, unsigned, radix = typeof unsigned === 'number' ? unsigned : 10) {
    const prefix = { 2: '0b', 8: '0o', 10: '', 16: '0x' }[radix];
    if (prefix === undefined) throw bsonError(`the radix ${radix} is not supported`);
    return new Long(prefix ? BigInt(prefix + text.replace('-', '')) * (text.startsWith('-') ? -1n : 1n) : text);
  }
  static fromBigInt = Long.fromValue;
  /** @type {(low: number, high: number) => Long} */
  static fromBits = (low, high) => new Long(low, high);
  /** @type {(value: any) => boolean} */
  static isLong = value => value instanceof Long;
  toBigInt() {
    return (BigInt(this.high) << 32n) | BigInt(this.low >>> 0);
  }
  toNumber() {
    return Number(this.toBigInt());
  }
  toInt() {
    return this.low;
  }
  getLowBits() {
    return this.low;
  }
  getHighBits() {
    return this.high;
  }
  /** @param {number} [radix] */
  toString(radix) {
    return this.toBigInt().toString(radix);
  }
  // In mongosh, `Long(5) + 1` concatenates.
  valueOf() {
    return __host.legacy ? this.toNumber() : this;
  }
  /** @param {any} other */
  compare(other) {
    return Math.sign(Number(this.toBigInt() - toBigInt(other)));
  }
  isZero() {
    return this.compare(0) === 0;
  }
  isNegative() {
    return this.high < 0;
  }
  negate() {
    return new Long(-this.toBigInt());
  }
  /** @returns {any[]} */
  [PARTS]() {
    return [18, this.toString()];
  }
}

for (const [name, value] of Object.entries({
  MAX_VALUE: 2n ** 63n - 1n,
  MIN_VALUE: -(2n ** 63n),
  ZERO: 0,
  ONE: 1,
  NEG_ONE: -1,
})) {
  Object.defineProperty(Long, name, { value: new Long(value) });
}

/** @type {Record<string, (a: bigint, b: bigint) => bigint | boolean>} */
const LONG_OPERATORS = {
  add: (a, b) => a + b,
  'subtract sub': (a, b) => a - b,
  'multiply mul': (a, b) => a * b,
  'divide div': (a, b) => a / b,
  'modulo mod': (a, b) => a % b,
  and: (a, b) => a & b,
  or: (a, b) => a | b,
  xor: (a, b) => a ^ b,
  shiftLeft: (a, b) => a << (b & 63n),
  shiftRight: (a, b) => a >> (b & 63n),
  'equals eq': (a, b) => a === b,
  'notEquals neq': (a, b) => a !== b,
  'greaterThan gt': (a, b) => a > b,
  'greaterThanOrEqual gte': (a, b) => a >= b,
  'lessThan lt': (a, b) => a < b,
  'lessThanOrEqual lte': (a, b) => a <= b,
};
for (const [names, operator] of Object.entries(LONG_OPERATORS)) {
  /** @type {(this: Long, other: any) => Long | boolean} */
  const value = function (other) {
    const result = operator(this.toBigInt(), toBigInt(other));
    return typeof result === 'bigint' ? new Long(result) : result;
  };
  for (const name of names.split(' ')) Object.defineProperty(Long.prototype, name, { value });
}

export class Timestamp extends Long {
  /**
   * @param {any} [time] Seconds, or `{t, i}`.
   * @param {number} [increment]
   */
  constructor(time = 0, increment = 0) {
    const { t, i } =
      time instanceof Long
        ? { t: time.high >>> 0, i: time.low >>> 0 }
        : typeof time === 'object'
          ? time
          : { t: time, i: increment };
    if (![t, i].every(part => part >= 0 && part < 2 ** 32))
      throw bsonError('the parts of a Timestamp must be unsigned 32-bit integers');
    super(Number(i), Math.trunc(t));
  }
  get t() {
    return this.high >>> 0;
  }
  get i() {
    return this.low >>> 0;
  }
  getTime() {
    return this.t;
  }
  getInc() {
    return this.i;
  }
  toBigInt() {
    return BigInt.asUintN(64, super.toBigInt());
  }
  toJSON() {
    return { $timestamp: this.toString() };
  }
  [PARTS]() {
    return [17, this.t, this.i];
  }
}

export class Double {
  /** @param {any} [value] */
  constructor(value = 0) {
    this.value = Number(value);
  }
  valueOf() {
    return this.value;
  }
  toJSON() {
    return this.value;
  }
  /** @param {number} [radix] */
  toString(radix) {
    return this.value.toString(radix);
  }
  [PARTS]() {
    return [1, this.value];
  }
}

export class Int32 extends Double {
  /** @param {any} [value] */
  constructor(value = 0) {
    super(Number(value) | 0);
  }
  [PARTS]() {
    return [16, this.value];
  }
}

export class Decimal128 {
  #text;
  /** @param {any} [value] */
  constructor(value = '0') {
    const text = __host.decimal(String(value));
    if (text === undefined) throw bsonError(`${value} not a valid Decimal128 string`);
    this.#text = text;
  }
  /** @type {(text: string) => Decimal128} */
  static fromString = text => new Decimal128(text);
  toString() {
    return this.#text;
  }
  toJSON() {
    return { $numberDecimal: this.#text };
  }
  [PARTS]() {
    return [19, this.#text];
  }
}

export class Binary {
  /**
   * @param {ArrayLike<number>} [bytes]
   * @param {number} [subtype]
   */
  constructor(bytes = [], subtype = 0) {
    if (typeof bytes === 'string') throw bsonError('Binary can only be constructed from Uint8Array or number[]');
    this.buffer = new Uint8Array(bytes);
    this.sub_type = subtype;
  }
  /** @type {(text: string, subtype?: number) => Binary} */
  static createFromBase64 = (text, subtype) => binary(Uint8Array.fromBase64(text), subtype);
  /** @type {(text: string, subtype?: number) => Binary} */
  static createFromHexString = (text, subtype) => binary(Uint8Array.fromHex(text), subtype);
  length() {
    return this.buffer.length;
  }
  value() {
    return this.buffer;
  }
  subtype() {
    return this.sub_type;
  }
  hex() {
    return this.buffer.toHex();
  }
  base64() {
    return this.buffer.toBase64();
  }
  toUUID() {
    return new UUID(this.hex());
  }
  toJSON() {
    return this.base64();
  }
  /** @param {string} [encoding] */
  toString(encoding) {
    return encoding === 'hex' ? this.hex() : encoding === 'base64' ? this.base64() : __host.utf8Decode(this.hex());
  }
  [PARTS]() {
    return [5, this.hex(), this.sub_type];
  }
}

export class UUID extends Binary {
  /** @param {any} [text] */
  constructor(text = __host.uuid()) {
    const hex = String(text).replaceAll('-', '');
    if (!/^[0-9a-f]{32}$/i.test(hex)) throw bsonError(`${text} is not a UUID: expected 32 hexadecimal digits`);
    super(Uint8Array.fromHex(hex), 4);
  }
  toHexString(dashes = true) {
    return dashes ? this.hex().replace(/^(.{8})(.{4})(.{4})(.{4})/, '$1-$2-$3-$4-') : this.hex();
  }
  /** @param {any} other */
  equals(other) {
    return String(other) === this.toHexString();
  }
  toJSON() {
    return this.toHexString();
  }
  /** @param {string} [encoding] */
  toString(encoding) {
    return encoding ? super.toString(encoding) : this.toHexString();
  }
}

/** @type {(bytes: Uint8Array, subtype?: number) => Binary} */
const binary = (bytes, subtype) => (subtype === 4 && bytes.length === 16 ? new UUID(bytes.toHex()) : new Binary(bytes, subtype));

export class MinKey {
  [PARTS]() {
    return [255];
  }
}
export class MaxKey {
  [PARTS]() {
    return [127];
  }
}

export class Code {
  /**
   * @param {any} [code]
   * @param {Doc} [scope]
   */
  constructor(code = '', scope) {
    this.code = String(code);
    this.scope = scope;
  }
  [PARTS]() {
    return [this.scope ? 15 : 13, this.code, this.scope];
  }
}

export class BSONRegExp {
  /** @param {string} pattern */
  constructor(pattern, options = '') {
    const unknown = options.match(/[^ilmsux]/);
    if (unknown) throw bsonError(`The regular expression option [${unknown}] is not supported`);
    this.pattern = pattern;
    this.options = [...options].sort().join('');
  }
  [PARTS]() {
    return [11, this.pattern, this.options];
  }
}

export class BSONSymbol {
  /** @param {string} value */
  constructor(value) {
    this.value = String(value);
  }
  toString() {
    return this.value;
  }
  toJSON() {
    return this.value;
  }
  [PARTS]() {
    return [14, this.value];
  }
}

export class DBRef {
  /**
   * @param {string} collection
   * @param {any} oid
   * @param {string} [db]
   * @param {Doc} [fields]
   */
  constructor(collection, oid, db, fields = {}) {
    this.collection = collection;
    this.oid = oid;
    this.db = db;
    this.fields = fields;
  }
  get $ref() {
    return this.collection;
  }
  get $id() {
    return this.oid;
  }
  get $db() {
    return this.db;
  }
  toJSON() {
    return { $ref: this.collection, $id: this.oid, ...(this.db != null && { $db: this.db }), ...this.fields };
  }
  [PARTS]() {
    return [0, this.toJSON()];
  }
}

/** The stored milliseconds of dates beyond JavaScript's range, so that writing one back keeps it. */
const DISTANT_DATES = new WeakMap();

/** @type {(milliseconds: string) => Date} */
export function dateOf(milliseconds) {
  const date = new Date(Number(milliseconds));
  if (Number.isNaN(date.getTime())) DISTANT_DATES.set(date, milliseconds);
  return date;
}

const ISO_DATE = /^(\d{4})-?(\d\d)-?(\d\d)(?:[T ](\d\d)(?::?(\d\d)(?::?(\d\d(?:\.\d+)?))?)?(Z|[-+]\d\d(?::?\d\d)?)?)?$/;

/** @param {any} [text] A date without a time zone is in UTC. */
export function ISODate(text) {
  if (typeof text !== 'string') return text === undefined ? new Date() : new Date(text);
  const [, year, month, day, hour = '00', minute = '00', second = '00', zone = 'Z'] = text.match(ISO_DATE) ?? [];
  const offset = zone.replace(/^([-+]\d\d):?(\d\d)?$/, (_, hours, minutes = '00') => `${hours}:${minutes}`);
  const date = new Date(year ? `${year}-${month}-${day}T${hour}:${minute}:${second}${offset}` : NaN);
  if (Number.isNaN(date.getTime())) throw invalid(`${JSON.stringify(text)} is not a valid ISODate`);
  return date;
}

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
    return [9, Number.isNaN(value.getTime()) ? (DISTANT_DATES.get(value) ?? '0') : String(value.getTime())];
  if (value instanceof RegExp) return [11, value.source, value.flags.replace(/[^ims]/g, '')];
  if (value instanceof Uint8Array) return [5, value.toHex(), 0];
  if (Array.isArray(value)) return [0, [...value]];
  return [3, value instanceof Map ? [...value] : Object.entries(value)];
};

/** @type {(pattern: string, options: string) => RegExp | BSONRegExp} */
function regexOf(pattern, options) {
  try {
    const regex = new RegExp(pattern, options);
    // Otherwise, writing it back would change it.
    if (/^[ims]*$/.test(options) && regex.source === pattern) return regex;
  } catch {
    // PCRE accepts patterns that JavaScript does not.
  }
  return Object.assign(new BSONRegExp(pattern), { options });
}

/** @type {Record<number, (first: any, second: any) => any>} */
const REVIVERS = {
  3: document => {
    const { $ref, $id, $db, ...fields } = document;
    return typeof $ref === 'string' && $id !== undefined && $db !== null ? new DBRef($ref, $id, $db, fields) : document;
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
  14: text => new BSONSymbol(text),
  15: (code, scope) => new Code(code, scope),
  17: (time, increment) => new Timestamp(time, increment),
  18: text => new Long(text),
  19: text => new Decimal128(text),
  127: () => new MaxKey(),
  255: () => new MinKey(),
};
__host.revive = (type, first, second) => REVIVERS[type](first, second);

/**
 * The class as a function that also works without `new`.
 * @type {(type: any) => any}
 */
function callable(type) {
  Object.defineProperty(type.prototype, '_bsontype', { value: type === UUID ? 'Binary' : type.name });
  return new Proxy(type, { apply: (_, __, values) => new type(...values) });
}

const TYPES = Object.fromEntries(
  [ObjectId, Long, Timestamp, Double, Int32, Decimal128, Binary, UUID, MinKey, MaxKey, Code, BSONRegExp, BSONSymbol, DBRef].map(
    type => [type.name, callable(type)],
  ),
);
// `MinKey` and `MaxKey` are values even without a call.
for (const type of [MinKey, MaxKey]) Object.defineProperty(type, 'toBSON', { value: () => new type() });

for (const type of [ObjectId, Long, Double, Decimal128, Binary]) noteUnknownNames(type.prototype);

/** @type {(value: any) => Int32} Unlike `Int32`, it reads the leading digits of a text. */
const numberInt = value => new Int32(typeof value === 'string' ? parseInt(value, 10) : value);

/** The constructors that scripts see. */
export const CONSTRUCTORS = {
  ...TYPES,
  ObjectID: TYPES.ObjectId,
  NumberInt: new Proxy(Int32, { apply: (_, __, [value]) => numberInt(value), construct: (_, [value]) => numberInt(value) }),
  NumberLong: TYPES.Long,
  NumberDecimal: TYPES.Decimal128,
  ISODate,
  /** @type {(subtype: number, text: string) => Binary} */
  BinData: function (subtype, text) {
    return Binary.createFromBase64(text, subtype);
  },
  /** @type {(subtype: number, text: string) => Binary} */
  HexData: function (subtype, text) {
    return Binary.createFromHexString(text, subtype);
  },
  /** @type {(text: string) => Binary} */
  MD5: function (text) {
    return Binary.createFromHexString(text, 5);
  },
};
