// The locale methods for American English. QuickJS has no `Intl`, and would ignore a locale and options.
// `lazy.js` installs them, behind the shortcuts of src/locale.rs. The legacy dialect keeps the engine's date formats and
// its order of characters.

import { requireZone, shortcuts } from './date.js';
import { unsupported } from './errors.js';
import { ENGINE_METHODS } from './lazy.js';

/** @type {(method: string, locale: any, options?: Doc, known?: Doc) => void} */
function requireEnglish(method, locale, options, known) {
  if (locale === undefined && options === undefined) return;
  const isKnown = Object.entries(options ?? {}).every(([name, value]) => value === known?.[name]);
  if (!isKnown || !/^en(-US)?$/.test(locale ?? 'en')) throw unsupported(`${method}() with a locale or options`);
}

/** @typedef {Record<string, (this: any, ...values: any[]) => any>} Methods */

/** @type {(name: string, inUtc?: boolean) => Function} The engine's method throws the error for a receiver of another type. */
const shortcutOf = (name, inUtc = false) => shortcuts.before(name, ENGINE_METHODS[name], ENGINE_METHODS[name], inUtc);

/** @type {Methods} */
export const DATE_METHODS = {};
for (const name of ['toLocaleString', 'toLocaleDateString', 'toLocaleTimeString']) {
  const original = ENGINE_METHODS[`Date.${name}`];
  const [inLocalTime, inUtc] = [false, true].map(inUtc => shortcutOf(`Date.${name}`, inUtc));
  DATE_METHODS[name] = function (locale, options) {
    requireEnglish(name, locale, options, { timeZone: 'UTC' });
    if (options?.timeZone) return inUtc.call(this);
    requireZone();
    return (__host.legacy ? original : inLocalTime).call(this);
  };
}

const numberText = shortcutOf('Number.toLocaleString');
const bigintText = __host.legacy ? numberText : shortcutOf('BigInt.toLocaleString');
const compare = shortcutOf('String.localeCompare');

/** @type {Methods} */
export const NUMBER_METHODS = {
  /** @type {(this: number | bigint, locale: any, options?: Doc) => string} */
  toLocaleString(locale, options) {
    requireEnglish('toLocaleString', locale, options);
    const value = this.valueOf();
    return typeof value === 'bigint' ? bigintText.call(value) : numberText.call(Number(value));
  },
};

/** @type {(a: string, b: string) => number} Letters decide before accents, and those before case, each by code point. */
function compareLegacy(a, b) {
  const localeCompare = ENGINE_METHODS['String.localeCompare'];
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
    return __host.legacy ? compareLegacy(String(this), String(other)) : compare.call(String(this), String(other));
  },
  toLocaleLowerCase(locale) {
    if (locale !== undefined) requireCommonCase(String(this), locale, 'Lower');
    return ENGINE_METHODS['String.toLocaleLowerCase'].call(this);
  },
  toLocaleUpperCase(locale) {
    if (locale !== undefined) requireCommonCase(String(this), locale, 'Upper');
    return ENGINE_METHODS['String.toLocaleUpperCase'].call(this);
  },
};
