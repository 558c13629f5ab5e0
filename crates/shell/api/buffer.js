// The part of Node.js's `Buffer` that converts between bytes and text.

import { noteUnknownNames, unsupported } from './errors.js';

/** @type {Record<string, [(text: string) => Uint8Array, (bytes: Uint8Array) => string]>} */
const ENCODINGS = {
  utf8: [text => __host.utf8Encode(text), bytes => __host.utf8Decode(bytes.toHex())],
  hex: [text => Uint8Array.fromHex(text), bytes => bytes.toHex()],
  base64: [text => Uint8Array.fromBase64(text), bytes => bytes.toBase64()],
  latin1: [
    text => Uint8Array.from(text, it => it.charCodeAt(0)),
    bytes => Array.from(bytes, it => String.fromCharCode(it)).join(''),
  ],
};

/** @param {string} [name] */
function encoding(name = 'utf8') {
  const found =
    ENCODINGS[
      name
        .toLowerCase()
        .replace('-', '')
        .replace(/^(ascii|binary)$/, 'latin1')
    ];
  if (!found) throw unsupported(`the encoding ${name}`);
  return found;
}

export class Bytes extends Uint8Array {
  /** @type {(name?: string, start?: number, end?: number) => string} */
  toString(name, start, end) {
    return encoding(name)[1](this.subarray(start, end));
  }
}
noteUnknownNames(Bytes.prototype);

/** @type {(data: any, name?: string) => Bytes} */
export const bytesOf = (data, name) => new Bytes(typeof data === 'string' ? encoding(name)[0](data) : data);
