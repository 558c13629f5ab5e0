// The BSON types that JavaScript lacks.

import { Bytes, adopted, bytesOf, viewOf } from './buffer.js';
import { ISODate } from './date.js';
import { invalid, named, noteUnknownNames, unsupported } from './errors.js';

const isLegacy = __host.legacy;

/** The method that returns a value's BSON type number and parts. */
export const PARTS = Symbol('parts');
/** The method that returns what is printed for a value: a text, or another value. */
export const SHOWN = Symbol('shown');

/** @type {(message: string) => Error} */
export const bsonError = message => named('BSONError', message);

/** @type {(value: any) => string} The digits of an ObjectId in any of its forms. */
function hexOf(value) {
  if (typeof value === 'string') return value.toLowerCase();
  const id = value?.id ?? value;
  return id instanceof Uint8Array ? id.toHex() : typeof id === 'string' || isLegacy ? String(id).toLowerCase() : '';
}

export class ObjectId {
  /** @type {string} */
  #hex;
  /** @param {any} [value] */
  constructor(value) {
    if (value == null) this.#hex = __host.objectId();
    else if (typeof value === 'number') this.#hex = (value >>> 0).toString(16).padStart(8, '0') + __host.objectId().slice(8);
    else this.#hex = value instanceof ObjectId ? value.#hex : hexOf(value);
    if (!/^[0-9a-f]{24}$/.test(this.#hex))
      throw bsonError('input must be a 24 character hex string, 12 byte Uint8Array, or an integer');
  }
  /** @type {(value: any) => boolean} */
  static isValid = value =>
    typeof value === 'number'
      ? isLegacy
      : typeof value === 'string'
        ? /^[0-9a-f]{24}$/i.test(value)
        : value instanceof ObjectId || /^[0-9a-f]{24}$/.test(hexOf(value));
  /** @type {(hex: string) => ObjectId} */
  static createFromHexString = hex => new ObjectId(isLegacy ? hex : String(hex));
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
    return this.#hex === (other instanceof ObjectId ? other.#hex : (typeof other === 'string' ? other : other?.toHexString?.())?.toLowerCase());
  }
  getTimestamp() {
    return new Date(parseInt(this.#hex.slice(0, 8), 16) * 1000);
  }
  toHexString() {
    return this.#hex;
  }
  /** @param {string} [encoding] */
  toString(encoding) {
    return isLegacy ? `ObjectId("${this.#hex}")` : encoding === 'base64' ? this.id.toBase64() : this.#hex;
  }
  valueOf() {
    return isLegacy ? this.#hex : this;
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
  if (typeof value?.low === 'number') return new Long(value.low, value.high, value.unsigned).toBigInt();
  const isText = typeof value === 'string' && !isLegacy;
  if ((isText && value.trim() === '') || !Number.isFinite(Number(value))) throw bsonError(`${value} is not a valid 64-bit integer`);
  if (isText && Math.abs(Number(value)) >= 1) {
    // A double would round the text.
    const [, whole, fraction, exponent = 0] = /^([-+]?\d*)\.?(\d*)(?:e([-+]?\d+))?$/i.exec(value.trim()) ?? [];
    if (whole === undefined) return BigInt(value);
    const [digits, shift] = [BigInt(whole + fraction), Number(exponent) - fraction.length];
    return shift < 0 ? digits / 10n ** BigInt(-shift) : digits * 10n ** BigInt(shift);
  }
  return BigInt(Math.trunc(Number(value)));
}

/** Converts between a bigint and its low and high half, on a little-endian CPU as all supported ones are. */
const WORD = new BigInt64Array(1);
const HALVES = new Int32Array(WORD.buffer);

export class Long {
  // Declared here, because assigning a new field would consult the proxy of `noteUnknownNames`.
  high;
  low;
  unsigned;
  /**
   * @param {any} [value] The number, or its low half.
   * @param {any} [high] The high half, or `unsigned`.
   * @param {any} [unsigned]
   */
  constructor(value = 0, high, unsigned = high === true) {
    const isHalf = typeof high === 'number' && typeof value === 'number';
    this.unsigned = unsigned === true;
    if (isHalf || (Number.isSafeInteger(value) && (value >= 0 || !this.unsigned))) {
      this.high = (isHalf ? high : Math.floor(value / 2 ** 32)) | 0;
      this.low = value | 0;
      return;
    }
    const whole = toBigInt(value);
    WORD[0] = whole;
    this.high = HALVES[1];
    this.low = HALVES[0];
    if (typeof value !== 'bigint' && whole !== (this.unsigned ? BigInt.asUintN(64, whole) : BigInt.asIntN(64, whole))) {
      throw bsonError(`${value} is out of range for a 64-bit integer`);
    }
  }
  /** @type {(value: any, unsigned?: boolean) => Long} */
  static fromValue = (value, unsigned) => new Long(value, undefined, unsigned && !isLegacy);
  static fromNumber = Long.fromValue;
  static fromBigInt = Long.fromValue;
  /** @type {(value: number, unsigned?: boolean) => Long} */
  static fromInt = (value, unsigned) => Long.fromValue(isLegacy ? value : value | 0, unsigned);
  /** @type {(text: string, unsigned?: any, radix?: number) => Long} */
  static fromString(text, unsigned, radix = typeof unsigned === 'number' ? unsigned : 10) {
    const prefix = { 2: '0b', 8: '0o', 10: '', 16: '0x' }[radix];
    if (prefix === undefined) throw bsonError(`the radix ${radix} is not supported`);
    return Long.fromValue(prefix ? BigInt(prefix + text.replace('-', '')) * (text.startsWith('-') ? -1n : 1n) : text, unsigned);
  }
  /** @type {(low: number, high: number, unsigned?: boolean) => Long} */
  static fromBits = (low, high, unsigned) => new Long(low | 0, high | 0, unsigned);
  /** @type {(value: any) => boolean} */
  static isLong = value => value instanceof Long;
  toBigInt() {
    HALVES[0] = this.low;
    HALVES[1] = this.high;
    return this.unsigned ? BigInt.asUintN(64, WORD[0]) : WORD[0];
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
    return isLegacy ? this.toNumber() : this;
  }
  /** @param {any} other */
  compare(other) {
    return Math.sign(Number(this.toBigInt() - toBigInt(other)));
  }
  isZero() {
    return this.compare(0) === 0;
  }
  isNegative() {
    return this.high < 0 && !this.unsigned;
  }
  negate() {
    return new Long(-this.toBigInt());
  }
  /** @returns {any[]} */
  [PARTS]() {
    return [18, String((BigInt(this.high) << 32n) | BigInt(this.low >>> 0))];
  }
}

for (const [name, value] of Object.entries({
  MAX_VALUE: 2n ** 63n - 1n,
  MIN_VALUE: -(2n ** 63n),
  ZERO: 0,
  ONE: 1,
  NEG_ONE: -1,
  MAX_UNSIGNED_VALUE: 2n ** 64n - 1n,
  UZERO: 0,
  UONE: 1,
})) {
  Object.defineProperty(Long, name, { value: new Long(value, /^(MAX_)?U/.test(name)) });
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
    return typeof result === 'bigint' ? new Long(result, undefined, this.unsigned && !isLegacy) : result;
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
    super(Number(i), Math.trunc(t), true);
  }
  /** @type {(low: number, high: number) => Timestamp} */
  static fromBits = (low, high) => new Timestamp(high, low);
  /** @type {(value: any) => Timestamp} */
  static fromNumber = value => new Timestamp(new Long(value, true));
  static fromInt = Timestamp.fromNumber;
  /** @type {(text: string, radix?: any) => Timestamp} */
  static fromString = (text, radix) => new Timestamp(Long.fromString(text, true, radix));
  static MAX_VALUE = new Long(-1, -1, true);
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
  toJSON() {
    return { $timestamp: this.toString() };
  }
  [PARTS]() {
    return [17, this.t, this.i];
  }
}

/** A number with an explicit BSON type. */
export class TypedNumber {
  value;
  /** @param {number} value */
  constructor(value) {
    this.value = value;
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
}

export class Double extends TypedNumber {
  /** @param {any} [value] */
  constructor(value = isLegacy ? 0 : NaN) {
    super(Number(value));
  }
  [PARTS]() {
    return [1, this.value];
  }
}

export class Int32 extends TypedNumber {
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
  get bytes() {
    throw unsupported('Decimal128.bytes');
  }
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

/** @type {(text: string) => Uint8Array} Accepts both alphabets. */
function fromBase64(text) {
  try {
    return Uint8Array.fromBase64(text);
  } catch {
    return Uint8Array.fromBase64(text.replaceAll('-', '+').replaceAll('_', '/'));
  }
}

/** Marks the first argument of `new Binary` or `new UUID` as the `Buffer` to use. */
const FROM_BYTES = Symbol('from bytes');

export class Binary {
  buffer;
  sub_type;
  position;
  /**
   * @param {any} [bytes] The memory of a typed array is shared, not copied.
   * @param {number} [subtype]
   * @param {any} [form]
   */
  constructor(bytes, subtype = 0, form) {
    if (form === FROM_BYTES) this.buffer = bytes;
    else if (typeof bytes === 'string') throw bsonError('Binary can only be constructed from Uint8Array or number[]');
    else if (isLegacy || bytes == null || Array.isArray(bytes)) this.buffer = new Bytes(bytes ?? 0);
    else if (bytes instanceof Bytes) this.buffer = bytes;
    else this.buffer = ArrayBuffer.isView(bytes) ? viewOf(bytes) : bytesOf(bytes);
    // In the legacy dialect, storing a subtype that is not a byte fails.
    this.sub_type = isLegacy ? subtype : subtype & 0xff;
    this.position = this.buffer.length;
  }
  /** @type {(text: string, subtype?: number) => Binary} */
  static createFromBase64 = (text, subtype) => binary(fromBase64(text), subtype);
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
    return decoded(this.buffer.length === 16 ? new UUID(new Bytes(this.buffer), FROM_BYTES) : new UUID(this.hex()));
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

const SUBTYPES = 'DEFAULT FUNCTION BYTE_ARRAY UUID_OLD UUID MD5 ENCRYPTED COLUMN SENSITIVE VECTOR'.split(' ');
for (const [value, name] of [...SUBTYPES.entries(), [128, 'USER_DEFINED']])
  Object.defineProperty(Binary, `SUBTYPE_${name}`, { value });

/** @type {<T>(value: T) => T} Marks a UUID that was read or converted. mongosh's constructors create a plain Binary instead. */
export let decoded;

export class UUID extends Binary {
  #isDecoded = false;
  static {
    decoded = value => {
      if (value instanceof UUID) value.#isDecoded = !isLegacy;
      return value;
    };
  }
  /**
   * @param {any} [text]
   * @param {any} [form]
   */
  constructor(text, form) {
    super(form === FROM_BYTES ? text : text === undefined ? adopted(__host.uuid()) : UUID.#bytesOf(text), 4, FROM_BYTES);
  }
  /** @param {any} text */
  static #bytesOf(text) {
    const hex = String(text).replaceAll('-', '');
    if (!/^[0-9a-f]{32}$/i.test(hex)) throw bsonError(`${text} is not a UUID: expected 32 hexadecimal digits`);
    return adopted(Uint8Array.fromHex(hex));
  }
  get id() {
    return this.buffer;
  }
  toHexString(dashes = true) {
    return dashes ? this.hex().replace(/^(.{8})(.{4})(.{4})(.{4})/, '$1-$2-$3-$4-') : this.hex();
  }
  /** @param {any} other */
  equals(other) {
    return (other instanceof Uint8Array ? other.toHex() : String(other).replaceAll('-', '').toLowerCase()) === this.hex();
  }
  toJSON() {
    return this.toHexString();
  }
  /** @param {string} [encoding] */
  toString(encoding) {
    const isEncoded = this.#isDecoded ? encoding === 'hex' || encoding === 'base64' : encoding;
    return isEncoded ? super.toString(encoding) : this.toHexString();
  }
}

/** @type {(bytes: Uint8Array, subtype?: number) => Binary} Takes ownership of the bytes. */
export const binary = (bytes, subtype) =>
  subtype === 4 && bytes.length === 16 ? new UUID(adopted(bytes), FROM_BYTES) : new Binary(adopted(bytes), subtype, FROM_BYTES);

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
    this.scope = scope ?? (isLegacy ? undefined : null);
  }
  toJSON() {
    return this.scope ? { code: this.code, scope: this.scope } : { code: this.code };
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
  valueOf() {
    return this.value;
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
  get namespace() {
    return this.collection;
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

/** @type {(this: any, options?: Doc) => any} Scripts install this as `toJSON`. */
function toExtendedJSON(options) {
  return __host.module('ejson.js').EJSON.serialize(this, { relaxed: Boolean(options?.relaxed) });
}

/**
 * The class as a function that also works without `new`.
 * @type {(type: any) => any}
 */
function callable(type) {
  Object.defineProperty(type.prototype, '_bsontype', { value: type === UUID ? 'Binary' : type.name });
  if (!isLegacy) Object.defineProperty(type.prototype, 'toExtendedJSON', { value: toExtendedJSON, writable: true });
  // The general way takes longer than most of the constructors.
  return new Proxy(type, {
    apply: (_, __, values) => (values.length === 1 ? new type(values[0]) : Reflect.construct(type, values)),
  });
}

const TYPES = Object.fromEntries(
  [ObjectId, Long, Timestamp, Double, Int32, Decimal128, Binary, UUID, MinKey, MaxKey, Code, BSONRegExp, BSONSymbol, DBRef].map(
    type => [type.name, callable(type)],
  ),
);
// `MinKey` and `MaxKey` are values even without a call.
for (const type of [MinKey, MaxKey]) Object.defineProperty(type, 'toBSON', { value: () => new type() });

for (const type of [ObjectId, Long, TypedNumber, Decimal128, Binary]) noteUnknownNames(type.prototype);

/** @type {(value: any) => Int32} Unlike `Int32`, it reads the leading digits of a text. */
const numberInt = value => new Int32(typeof value === 'string' ? parseInt(value, 10) : value);

/** @type {(type: any, create: (value: any) => any) => any} Ignores further arguments, such as those of `map`. */
const unary = (type, create) =>
  new Proxy(type, { apply: (_, __, values) => create(values[0]), construct: (_, values) => create(values[0]) });

/** @type {(name: string, subtype: any) => number} A text such as '80' may be meant as hexadecimal. */
function subtypeOf(name, subtype) {
  if (subtype === undefined) return subtype;
  // Unlike mongosh, accept what is unambiguous. A longer text could be decimal or hexadecimal.
  if (subtype instanceof Int32 || /^\d$/.test(subtype)) return Number(subtype);
  throw invalid(`Argument at position 0 must be of type number, got ${typeof subtype} instead (${name})`);
}

/** The constructors that scripts see. */
export const CONSTRUCTORS = {
  ...TYPES,
  ObjectID: TYPES.ObjectId,
  NumberInt: unary(Int32, numberInt),
  NumberLong: isLegacy ? TYPES.Long : unary(Long, value => new Long(value)),
  NumberDecimal: TYPES.Decimal128,
  ISODate,
  /** @type {(subtype: number, text: string) => Binary} */
  BinData: function (subtype, text) {
    return binary(fromBase64(text), typeof subtype === 'number' ? subtype : subtypeOf('BinData', subtype));
  },
  /** @type {(subtype: number, text: string) => Binary} */
  HexData: function (subtype, text) {
    return binary(Uint8Array.fromHex(text), typeof subtype === 'number' ? subtype : subtypeOf('HexData', subtype));
  },
  /** @type {(text: string) => Binary} */
  MD5: function (text) {
    return binary(Uint8Array.fromHex(text), 5);
  },
};
