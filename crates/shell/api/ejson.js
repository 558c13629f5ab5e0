// Extended JSON, version 2 ("Extended JSON" of mongodb/specifications).

import { dateOf } from './codec.js';
import { unsupported } from './errors.js';
import {
  BSONRegExp,
  BSONSymbol,
  Binary,
  Code,
  Decimal128,
  Double,
  Int32,
  Long,
  MaxKey,
  MinKey,
  ObjectId,
  Timestamp,
  UUID,
} from './types.js';
import { bsonError, decoded } from './types.js';

/** The first instant of the year 10000. Relaxed mode writes later dates as numbers. */
const YEAR_10000 = 253402300800000;

/** @type {(entries: [string, any][], convert: (value: any, options: Doc) => any, options: Doc) => Doc} Overwrites `entries`. */
function mapValues(entries, convert, options) {
  for (let index = 0; index < entries.length; index++) entries[index][1] = convert(entries[index][1], options);
  return Object.fromEntries(entries);
}

/** @type {(value: number) => Doc} */
function canonicalDouble(value) {
  const isWhole = Number.isInteger(value) && Math.abs(value) < 1e21;
  return { $numberDouble: Object.is(value, -0) ? '-0.0' : isWhole ? value.toFixed(1) : String(value) };
}

/** @type {(value: any, options: Doc, parents: any[]) => any} */
function serialized(value, options, parents) {
  const { relaxed, legacy } = options;
  // Only a round trip through JSON text turns these into what `EJSON.serialize` returns.
  const isOmitted = value === undefined && options.ignoreUndefined;
  if (isOmitted || typeof value === 'function' || typeof value === 'symbol' || (value === 0 && 1 / value < 0))
    options.needsRoundTrip = true;
  if (value == null) return isOmitted ? undefined : null;
  if (typeof value === 'number') {
    if ((relaxed || legacy) && Number.isFinite(value)) return value;
    if (Object.is(value, value | 0)) return { $numberInt: String(value) };
    return Number.isInteger(value) && value !== 0 && Math.abs(value) < 2 ** 63
      ? { $numberLong: String(BigInt(value)) }
      : canonicalDouble(value);
  }
  if (typeof value === 'string' || typeof value === 'boolean' || typeof value === 'symbol') return value;
  // `JSON.stringify` omits a function, or calls it if its name is `toJSON`.
  if (typeof value === 'function' && !value.toBSON && !__host.legacy) return value;
  if (parents.includes(value)) throw bsonError('cannot convert a circular structure to EJSON');
  const path = parents.concat([value]);
  /** @type {(part: any) => any} */
  const inner = part => serialized(part, options, path);
  if (Array.isArray(value)) return (value.includes(undefined) ? [...value] : value).map(inner);
  if (value instanceof Error) return inner({ ...value, message: value.message, stack: value.stack, name: value.name });
  const { 0: type, 1: first, 2: second } = __host.describe(value);
  if (legacy && ([5, 9, 11].includes(type) || (type === 1 && !relaxed))) throw unsupported('the option legacy for this value');
  switch (type) {
    case 0:
    case 16:
      return inner(first);
    case 1:
      return relaxed && Number.isFinite(first) ? inner(first) : canonicalDouble(first);
    case 3:
      return mapValues(first, inner, options);
    case 5:
      return { $binary: { base64: Uint8Array.fromHex(first).toBase64(), subType: second.toString(16).padStart(2, '0') } };
    case 7:
      return { $oid: first };
    case 9:
      if (first === '0' && Number.isNaN(value.getTime()) && !__host.legacy) return { $date: { $numberLong: 'NaN' } };
      return {
        $date:
          relaxed && first >= 0 && first < YEAR_10000
            ? new Date(Number(first)).toISOString().replace('.000Z', 'Z')
            : { $numberLong: first },
      };
    case 11:
      return { $regularExpression: { pattern: first, options: second } };
    case 13:
      return { $code: first };
    case 14:
      return { $symbol: first };
    case 15:
      return { $code: first, $scope: inner(second) };
    case 17:
      return { $timestamp: { t: first, i: second } };
    // A number would lose digits.
    case 18:
      return relaxed && Number.isSafeInteger(Number(first)) ? Number(first) : { $numberLong: first };
    case 19:
      return { $numberDecimal: first };
    case 127:
      return { $maxKey: 1 };
    default:
      return { $minKey: 1 };
  }
}

/** @type {Record<string, (value: any, wrapper: Doc, options: Doc) => any>} */
const WRAPPERS = {
  $oid: hex => new ObjectId(hex),
  $numberInt: (text, _, options) => (options.relaxed ? parseInt(text, 10) : new Int32(text)),
  $numberDouble: (text, _, options) => (options.relaxed ? parseFloat(text) : new Double(parseFloat(text))),
  $numberLong(text, _, options) {
    const number = options.relaxed && !options.useBigInt64 ? +text : NaN;
    if (Number.isSafeInteger(number) && `${number}` === text) return number;
    const long = new Long(text);
    if (options.useBigInt64) return long.toBigInt();
    return options.relaxed && Number.isSafeInteger(long.toNumber()) ? long.toNumber() : long;
  },
  $numberDecimal: text => new Decimal128(text),
  $date: value => (typeof value === 'string' ? new Date(value) : dateOf(value.$numberLong ?? value)),
  $binary: (value, wrapper) =>
    decoded(Binary.createFromBase64(value.base64 ?? value, parseInt(value.subType ?? wrapper.$type ?? '0', 16))),
  $uuid: text => decoded(new UUID(text)),
  $timestamp: value => new Timestamp(value),
  $regularExpression: value => new BSONRegExp(value.pattern, value.options),
  $regex: (pattern, wrapper, options) =>
    typeof pattern === 'string'
      ? new BSONRegExp(pattern, wrapper.$options)
      : mapValues(Object.entries(wrapper), deserialized, options),
  $code: (code, wrapper, options) => new Code(code, deserialized(wrapper.$scope, options)),
  $dbPointer: (value, _, options) => deserialized(value, options),
  $symbol: text => new BSONSymbol(text),
  $minKey: () => new MinKey(),
  $maxKey: () => new MaxKey(),
  $undefined: () => null,
};

/** @type {(value: any, options: Doc) => any} */
function deserialized(value, options) {
  if (typeof value === 'number' && !options.relaxed) {
    return Object.is(value, value | 0)
      ? new Int32(value)
      : Number.isInteger(value) && value !== 0 && Math.abs(value) < 2 ** 63
        ? options.useBigInt64
          ? BigInt(value)
          : new Long(value)
        : new Double(value);
  }
  if (value === null || typeof value !== 'object') return value;
  if (Array.isArray(value)) return value.map(item => deserialized(item, options));
  for (const name in value)
    if (Object.hasOwn(WRAPPERS, name) && value[name] !== null) return WRAPPERS[name](value[name], value, options);
  const document = mapValues(Object.entries(value), deserialized, options);
  return '$ref' in document && !__host.legacy ? __host.revive(3, document, undefined) : document;
}

/** @type {(options: Doc | undefined) => Doc} */
const withDefaults = options =>
  options == null || __host.legacy ? { relaxed: options?.relaxed ?? true } : { ...options, relaxed: options.relaxed ?? true };

export const EJSON = {
  /** @type {(value: any, options?: Doc) => any} */
  serialize(value, options) {
    const settings = withDefaults(options);
    const result = serialized(value, settings, []);
    return settings.needsRoundTrip && !__host.legacy ? JSON.parse(JSON.stringify(result)) : result;
  },
  /** @type {(value: any, options?: Doc) => any} */
  deserialize: (value, options) => deserialized(JSON.parse(JSON.stringify(value)), withDefaults(options)),
  /** @type {(text: string, options?: Doc) => any} */
  parse: (text, options) => deserialized(JSON.parse(text), withDefaults(options)),
  /**
   * The options may take the place of the replacer or of the indentation.
   * @type {(value: any, replacer?: any, space?: any, options?: Doc) => string}
   */
  stringify(value, replacer, space, options) {
    if (replacer || space) options ??= [replacer, space].find(it => it && typeof it === 'object' && !Array.isArray(it));
    return JSON.stringify(serialized(value, withDefaults(options), []), replacer, space);
  },
};
