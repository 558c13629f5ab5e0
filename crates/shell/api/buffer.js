// The part of Node.js's `Buffer` that builds, compares and converts bytes.
//
// Every method of `Uint8Array` that behaves differently in a `Buffer` is overridden. The methods that read and write numbers are
// missing, so a call fails.

import { shortcuts } from './date.js';
import { noteUnknownNames, unsupported } from './errors.js';

/** @type {(codes: Iterable<number>, mask?: number) => string} */
const characters = (codes, mask = 0xffff) => Array.from(codes, code => String.fromCharCode(code & mask)).join('');

/** @type {(text: string) => number[]} */
function codeUnits(text) {
  const units = [];
  for (let index = 0; index < text.length; index++) units[index] = text.charCodeAt(index);
  return units;
}

/** @type {(text: string) => Uint8Array} Accepts both alphabets, skips other characters, and stops at the padding. */
function fromBase64(text) {
  try {
    return Uint8Array.fromBase64(text);
  } catch {
    // The engine accepts only well-formed text, which is the common case.
  }
  const digits = text
    .split('=', 1)[0]
    .replaceAll('-', '+')
    .replaceAll('_', '/')
    .replace(/[^A-Za-z0-9+/]/g, '');
  return Uint8Array.fromBase64(digits.length % 4 === 1 ? digits.slice(0, -1) : digits);
}

/** @type {(text: string) => Uint8Array} Stops at the first invalid pair of digits. */
function fromHex(text) {
  try {
    return Uint8Array.fromHex(text);
  } catch {
    // The engine accepts only well-formed text, which is the common case.
  }
  const length = `${text}.`.search(/[^0-9a-f]/i);
  return Uint8Array.fromHex(text.slice(0, length - (length % 2)));
}

/** @type {Record<string, [(text: string) => ArrayLike<number>, (bytes: Uint8Array) => string]>} */
const ENCODINGS = {
  utf8: [text => __host.utf8Encode(text), bytes => __host.utf8Decode(bytes.toHex())],
  hex: [fromHex, bytes => bytes.toHex()],
  base64: [fromBase64, bytes => bytes.toBase64()],
  base64url: [fromBase64, bytes => bytes.toBase64().replaceAll('+', '-').replaceAll('/', '_').replaceAll('=', '')],
  latin1: [codeUnits, bytes => characters(bytes)],
  ascii: [codeUnits, bytes => characters(bytes, 0x7f)],
  utf16le: [
    text => codeUnits(text).flatMap(unit => [unit, unit >> 8]),
    bytes => characters(new Uint16Array(Uint8Array.from(bytes).buffer, 0, bytes.length >> 1)),
  ],
};
Object.assign(ENCODINGS, { binary: ENCODINGS.latin1, ucs2: ENCODINGS.utf16le });

/** @param {any} name */
function encoding(name) {
  if (!name || typeof name !== 'string') return ENCODINGS.utf8;
  const key = name.toLowerCase().replace('-', '');
  if (!Object.hasOwn(ENCODINGS, key)) throw unsupported(`the encoding ${name}`);
  return ENCODINGS[key];
}

/** @type {(value: any, name?: string) => Uint8Array} The bytes that `fill` repeats or `indexOf` looks for. */
const patternOf = (value, name) => bytesOf(typeof value === 'string' || value instanceof Uint8Array ? value : [value], name);

/** @type {(bytes: Bytes, method: 'indexOf' | 'lastIndexOf', value: any, offset?: any, name?: string) => number} */
function search(bytes, method, value, offset, name) {
  if (typeof offset === 'string') [offset, name] = [undefined, offset];
  offset = Number.isNaN(Number(offset)) ? undefined : Math.trunc(offset) + 0;
  const find = Uint8Array.prototype[method];
  if (typeof value === 'number') return find.call(bytes, value & 0xff, offset ?? (method === 'indexOf' ? 0 : -1));
  const start = offset < 0 ? offset + bytes.length : offset;
  if (start < 0 && method === 'lastIndexOf') return -1;
  const [pattern, step] = [patternOf(value, name), method === 'indexOf' ? 1 : -1];
  const first = Math.min(Math.max(start ?? (step > 0 ? 0 : Infinity), 0), bytes.length);
  if (pattern.length === 0) return first;
  for (let at = first; at >= 0 && (at = find.call(bytes, pattern[0], at)) >= 0; at += step)
    if (pattern.every((byte, index) => byte === bytes[at + index])) return at;
  return -1;
}

export class Bytes extends Uint8Array {
  /** @type {(name?: string, start?: number, end?: number) => string} */
  toString(name, start = 0, end = this.length) {
    return encoding(name)[1](this.subarray(Math.max(start, 0), Math.max(end, 0)));
  }
  /** @param {any[]} values */
  toLocaleString(...values) {
    return this.toString(...values);
  }
  toJSON() {
    return { type: 'Buffer', data: [...this] };
  }
  /** @type {(start?: number, end?: number) => any} The result shares its memory with this buffer. */
  slice(start, end) {
    return this.subarray(start, end);
  }
  /** @param {Uint8Array} other */
  equals(other) {
    return this.toHex() === other.toHex();
  }
  /** @type {(value: any, start?: any, end?: any, name?: string) => this} */
  fill(value, start, end, name) {
    if (typeof start === 'string') [start, end, name] = [undefined, undefined, start];
    if (typeof end === 'string') [end, name] = [undefined, end];
    if (start < 0 || end < 0 || end > this.length) throw new RangeError('the range to fill is outside of the buffer');
    if (typeof value === 'number') return super.fill(value, start, end);
    const [pattern, range] = [patternOf(value === '' ? 0 : value, name), this.subarray(start, end)];
    if (pattern.length === 0) throw new TypeError('the value to fill a buffer with has no bytes');
    range.set(pattern.subarray(0, range.length));
    for (let filled = pattern.length; filled < range.length; filled *= 2) range.copyWithin(filled, 0, filled);
    return this;
  }
  /** @type {(value: any, offset?: any, name?: string) => number} */
  indexOf(value, offset, name) {
    return search(this, 'indexOf', value, offset, name);
  }
  /** @type {(value: any, offset?: any, name?: string) => number} */
  lastIndexOf(value, offset, name) {
    return search(this, 'lastIndexOf', value, offset, name);
  }
  /** @type {(value: any, offset?: any, name?: string) => boolean} */
  includes(value, offset, name) {
    return this.indexOf(value, offset, name) >= 0;
  }
}
// Looking up an inherited name runs the proxy of `noteUnknownNames`, which is too slow for these.
const inherited = Object.getOwnPropertyDescriptors(Object.getPrototypeOf(Uint8Array.prototype));
for (const name of ['length', 'buffer', 'byteOffset', 'byteLength', 'subarray', 'set'])
  Object.defineProperty(Bytes.prototype, name, inherited[name]);
for (const name of /** @type {const} */ (['toHex', 'toBase64']))
  Object.defineProperty(Bytes.prototype, name, { value: Uint8Array.prototype[name], writable: true, configurable: true });
for (const name of /** @type {const} */ (['fill', 'indexOf', 'lastIndexOf', 'includes']))
  Bytes.prototype[name] = shortcuts.before(`Buffer.${name}`, Bytes.prototype[name], Uint8Array.prototype[name]);
// `subarray` reads this, and the inherited property is a getter.
Object.defineProperty(Bytes, Symbol.species, { value: Bytes });
Object.defineProperty(Bytes, 'name', { value: 'Buffer' });
noteUnknownNames(Bytes.prototype);

/** @type {(bytes: Uint8Array) => Bytes} Turns an array that nothing else refers to into a `Buffer`, without a copy. */
export const adopted = bytes => Object.setPrototypeOf(bytes, Bytes.prototype);

/**
 * `Buffer.from`: a text and its encoding, a list of bytes, or an `ArrayBuffer` with an offset and a length.
 * @type {(data: any, second?: any, length?: number) => Bytes}
 */
export function bytesOf(data, second, length) {
  if (typeof data === 'string') return new Bytes(encoding(second)[0](data));
  if (Array.isArray(data) || data instanceof Uint8Array) return new Bytes(data);
  if (data instanceof String) return bytesOf(String(data), second);
  if (data instanceof ArrayBuffer || data instanceof SharedArrayBuffer) return new Bytes(/** @type {ArrayBuffer} */ (data), second, length);
  const list = data?.type === 'Buffer' ? data.data : data;
  if (typeof list !== 'object' || typeof list?.length !== 'number')
    throw new TypeError('expected a string, an array, a Buffer or an ArrayBuffer; the bytes of a Binary are in its field buffer');
  return new Bytes(list);
}

/** @type {(view: ArrayBufferView) => Bytes} The same memory as a `Buffer`. */
export const viewOf = view => new Bytes(/** @type {ArrayBuffer} */ (view.buffer), view.byteOffset, view.byteLength);

/** @type {(size: number, fill?: any, name?: string) => Bytes} */
function alloc(size, fill, name) {
  if (typeof size !== 'number') throw new TypeError('the size of a buffer must be a number');
  return fill === undefined || fill === 0 || size === 0 ? new Bytes(size) : new Bytes(size).fill(fill, 0, size, name);
}

/** @type {(list: Uint8Array[], length?: number) => Bytes} */
function concat(list, length = list.reduce((sum, part) => sum + part.length, 0)) {
  const whole = new Bytes(list.length === 0 ? 0 : length);
  let offset = 0;
  for (const part of list) {
    const fitting = part.subarray(0, length - offset);
    whole.set(fitting, offset);
    offset += fitting.length;
  }
  return whole;
}

/** @type {(data: any, second?: any, length?: number) => Bytes} */
export function Buffer(data, second, length) {
  return typeof data === 'number' ? alloc(data) : bytesOf(data, second, length);
}
Object.assign(Buffer, {
  prototype: Bytes.prototype,
  from: bytesOf,
  alloc,
  concat,
  isBuffer: (/** @type {any} */ it) => it instanceof Bytes,
  /** @type {(data: any, name?: string) => number} */
  byteLength: (data, name) => data.byteLength ?? bytesOf(data, name).length,
});
