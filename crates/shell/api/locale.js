// The locale methods for American English. QuickJS has no `Intl`, and would ignore a locale and options.
// `lazy.js` installs them. The legacy dialect keeps the engine's date formats and its order of characters.

import { requireZone, shortcuts } from './date.js';
import { unsupported } from './errors.js';
import { ENGINE_METHODS } from './lazy.js';

/** The characters that sort before letters, in the order of the Unicode Collation Algorithm. */
const SIGNS = '\t\n\v\f\r _-–—,;:!¡?¿.·\'‘’"“”«»()[]{}§¶@*/\\&#%`´^°©®+±÷×<=>|~¢$£¥€0123456789';
/** Combining marks in that order, from the acute accent to the macron. */
const ACCENTS = '\u0301\u0300\u0306\u0302\u030c\u030a\u0308\u030b\u0303\u0307\u0338\u0327\u0328\u0304';
/** @type {Record<string, string>} Letters that sort like accented ones, although Unicode does not decompose them. */
const VARIANTS = { ß: 's\u036fs', æ: 'a\u036fe', œ: 'o\u036fe', ø: 'o\u0338', ł: 'l\u0335', đ: 'd\u0335', ð: 'd\u036f' };

/** @type {(method: string, locale: any, options?: Doc, known?: Doc) => void} */
function requireEnglish(method, locale, options, known) {
  if (locale === undefined && options === undefined) return;
  const isKnown = Object.entries(options ?? {}).every(([name, value]) => value === known?.[name]);
  if (!isKnown || !/^en(-US)?$/.test(locale ?? 'en')) throw unsupported(`${method}() with a locale or options`);
}

/** @typedef {Record<string, (this: any, ...values: any[]) => any>} Methods */

/** @type {Methods} */
export const DATE_METHODS = {};
for (const name of ['toLocaleString', 'toLocaleDateString', 'toLocaleTimeString']) {
  const original = Reflect.get(ENGINE_METHODS, name);
  const [inLocalTime, inUtc] = [false, true].map(inUtc => shortcuts.before(`Date.${name}`, original, inUtc));
  DATE_METHODS[name] = function (locale, options) {
    requireEnglish(name, locale, options, { timeZone: 'UTC' });
    if (options?.timeZone) return inUtc.call(this);
    requireZone();
    return (__host.legacy ? original : inLocalTime).call(this);
  };
}

/** @type {(text: string) => string} Separates the thousands of a number with at most three decimal places. */
const grouped = text => text.replace(/\B(?=(?:\d{3})+\b)/g, ',');

/** @type {(value: number | bigint) => string} Rounds the shortest decimal form to three places, not the binary value. */
function numberText(value) {
  const plain = String(value);
  // Most numbers need no rounding.
  if (value !== 0 && /^-?\d+(?:\.\d{1,3})?$/.test(plain)) return grouped(plain);
  const sign = value < 0 || Object.is(value, -0) ? '-' : '';
  const { 1: whole, 2: fraction = '', 3: exponent = '0' } = plain.match(/(\d+)(?:\.(\d+))?(?:e(.+))?/) ?? [];
  if (!whole) return Number.isNaN(value) ? 'NaN' : `${sign}∞`;
  // Away from a tie, and while the binary value is exact enough, both round alike.
  if (exponent === '0' && whole.length < 10 && fraction[3] !== '5')
    return sign + grouped(String(Number(Math.abs(Number(value)).toFixed(3))));
  const [digits, shift] = [BigInt(whole + fraction), BigInt(Number(exponent) - fraction.length + 4)];
  const thousandths = String(((shift < 0 ? digits / 10n ** -shift : digits * 10n ** shift) + 5n) / 10n).padStart(4, '0');
  return sign + grouped(thousandths.slice(0, -3)) + `.${thousandths.slice(-3)}`.replace(/\.?0*$/, '');
}

/** @type {Methods} */
export const NUMBER_METHODS = {
  /** @type {(this: number | bigint, locale: any, options?: Doc) => string} */
  toLocaleString(locale, options) {
    requireEnglish('toLocaleString', locale, options);
    return numberText(this.valueOf());
  },
};

/** @type {(text: string, order: string) => string} Makes the characters of `order` sort first, in that order. */
const ranked = (text, order) =>
  Array.from(text, it => (order.includes(it) ? `\x01${String.fromCharCode(order.indexOf(it))}` : it)).join('');

/** @type {((text: string) => string)[]} Letters decide before accents, and those before case. */
const SORT_KEYS = [
  text => ranked(folded(text).replace(/\p{M}/gu, ''), SIGNS),
  text => ranked(folded(text).replace(/\P{M}/gu, '\0'), ACCENTS),
  text => Array.from(text.normalize('NFD'), it => (it === it.toLowerCase() ? 0 : 1)).join(''),
];

/** @type {(text: string) => string} */
const folded = text =>
  text
    .toLowerCase()
    .normalize('NFD')
    .replace(/[ß-œ]/g, it => VARIANTS[it] ?? it);

/** @type {Map<number, string>} The first sort key of each UTF-16 code unit that has been compared. */
const letterKeys = new Map([[NaN, '\0']]);

/** @type {(unit: number) => string} Empty if the key depends on the neighbors, as for a surrogate or a sigma, which may be final. */
function letterKey(unit) {
  const character = String.fromCharCode(unit);
  const key = /[\0\ud800-\udfffΣ]/.test(character) ? '' : SORT_KEYS[0](character);
  letterKeys.set(unit, key);
  return key;
}

/** @type {(a: string, b: string) => number} The order if one pair of letters decides it, which saves building whole keys; else 0. */
function compareLetters(a, b) {
  for (let index = 0; index < a.length || index < b.length; index++) {
    const unitA = a.charCodeAt(index);
    const unitB = b.charCodeAt(index);
    if (unitA === unitB && unitA !== 0x3a3 && unitA < 0xd800) continue;
    const keyA = letterKeys.get(unitA) ?? letterKey(unitA);
    const keyB = letterKeys.get(unitB) ?? letterKey(unitB);
    if (keyA === keyB && keyA !== '') continue;
    return keyA.startsWith(keyB) || keyB.startsWith(keyA) ? 0 : keyA < keyB ? -1 : 1;
  }
  return 0;
}

/** @type {(a: string, b: string) => number} Letters decide before accents, and those before case, each by code point. */
function compareLegacy(a, b) {
  const { localeCompare } = ENGINE_METHODS;
  const [lowerA, lowerB] = [a.normalize('NFD').toLowerCase(), b.normalize('NFD').toLowerCase()];
  return (
    localeCompare.call(lowerA.replace(/\p{M}/gu, ''), lowerB.replace(/\p{M}/gu, '')) ||
    localeCompare.call(lowerA, lowerB) ||
    localeCompare.call(b, a)
  );
}

/** @type {Record<string, RegExp[]>} The text that a language converts in its own way, to lower and to upper case. */
const SPECIAL_CASES = {
  tr: [/[Iİ]/, /i/],
  az: [/[Iİ]/, /i/],
  lt: [/[ÌÍĨ]|[IJĮ]\p{M}/u, /\u0307/],
  el: [/(?!)/, /[Ά-ΐΪ-ΰϊ-ώϓϔ\u1f00-\u1fff]|\p{sc=Greek}\p{M}/u],
};

/** @type {(text: string, locale: any, name: string) => void} */
function requireCommonCase(text, locale, name) {
  const special =
    SPECIAL_CASES[
      String(locale)
        .match(/^\w\w\b/)?.[0]
        .toLowerCase() ?? ''
    ]?.[Number(name === 'Upper')];
  if (special?.test(text)) throw unsupported(`toLocale${name}Case() with the locale ${locale}`);
}

/** @type {Methods} */
export const STRING_METHODS = {
  localeCompare(other, locale, options) {
    requireEnglish('localeCompare', locale, options);
    const a = String(this);
    const b = String(other);
    if (a === b) return 0;
    if (__host.legacy) return compareLegacy(a, b);
    const order = compareLetters(a, b);
    if (order !== 0) return order;
    for (const key of SORT_KEYS) {
      const [keyA, keyB] = [key(a), key(b)];
      if (keyA !== keyB) return keyA < keyB ? -1 : 1;
    }
    return 0;
  },
  toLocaleLowerCase(locale) {
    if (locale !== undefined) requireCommonCase(String(this), locale, 'Lower');
    return String(this).toLowerCase();
  },
  toLocaleUpperCase(locale) {
    if (locale !== undefined) requireCommonCase(String(this), locale, 'Upper');
    return String(this).toUpperCase();
  },
};
