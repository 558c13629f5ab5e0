// The locale methods for American English. QuickJS has no `Intl`, and would ignore a locale and options.

import { unsupported } from './errors.js';

/** The characters that sort before letters, in the order of the Unicode Collation Algorithm. */
const SIGNS = '\t\n\v\f\r _-–—,;:!¡?¿.·\'‘’"“”«»()[]{}§¶@*/\\&#%`´^°©®+±÷×<=>|~¢$£¥€0123456789';
/** Combining marks in that order, from the acute accent to the macron. */
const ACCENTS = '\u0301\u0300\u0306\u0302\u030c\u030a\u0308\u030b\u0303\u0307\u0338\u0327\u0328\u0304';
/** @type {Record<string, string>} Letters that sort like accented ones, although Unicode does not decompose them. */
const VARIANTS = { ß: 's\u036fs', æ: 'a\u036fe', œ: 'o\u036fe', ø: 'o\u0338', ł: 'l\u0335', đ: 'd\u0335', ð: 'd\u036f' };

/** @type {(method: string, locale: any, options?: Doc, known?: Doc) => void} */
function requireEnglish(method, locale, options, known = {}) {
  const isKnown = Object.entries(options ?? {}).every(([name, value]) => value === known[name]);
  if (!isKnown || !/^en(-US)?$/.test(locale ?? 'en')) throw unsupported(`${method}() with a locale or options`);
}

/** @type {(type: Function, name: string, value: (this: any, ...values: any[]) => any) => void} */
const define = (type, name, value) =>
  void Object.defineProperty(type.prototype, name, { value, writable: true, configurable: true });

/** @type {(clock: Date) => string} Years before 1 count backwards, without an era. */
function dayText(clock) {
  const year = clock.getUTCFullYear();
  return `${clock.getUTCMonth() + 1}/${clock.getUTCDate()}/${year > 0 ? year : 1 - year}`;
}

/** @type {(clock: Date) => string} */
function timeText(clock) {
  const hours = clock.getUTCHours();
  return `${hours % 12 || 12}${clock.toISOString().slice(-11, -5)} ${hours < 12 ? 'AM' : 'PM'}`;
}

for (const [name, parts] of Object.entries({
  toLocaleString: [dayText, timeText],
  toLocaleDateString: [dayText],
  toLocaleTimeString: [timeText],
})) {
  define(Date, name, function (locale, options) {
    requireEnglish(name, locale, options, { timeZone: 'UTC' });
    if (Number.isNaN(this.getTime())) return 'Invalid Date';
    const clock = options?.timeZone ? this : new Date(this.getTime() - this.getTimezoneOffset() * 60_000);
    return parts.map(part => part(clock)).join(', ');
  });
}

/** @type {(value: number | bigint) => string} Rounds the shortest decimal form to three places, not the binary value. */
function numberText(value) {
  const sign = value < 0 || Object.is(value, -0) ? '-' : '';
  const [, whole, fraction = '', exponent = '0'] = String(value).match(/(\d+)(?:\.(\d+))?(?:e(.+))?/) ?? [];
  if (!whole) return Number.isNaN(value) ? 'NaN' : `${sign}∞`;
  const [digits, shift] = [BigInt(whole + fraction), BigInt(Number(exponent) - fraction.length + 4)];
  const thousandths = String(((shift < 0 ? digits / 10n ** -shift : digits * 10n ** shift) + 5n) / 10n).padStart(4, '0');
  return sign + thousandths.slice(0, -3).replace(/\B(?=(\d{3})+$)/g, ',') + `.${thousandths.slice(-3)}`.replace(/\.?0*$/, '');
}

for (const type of [Number, BigInt]) {
  define(type, 'toLocaleString', function (locale, options) {
    requireEnglish('toLocaleString', locale, options);
    return numberText(this.valueOf());
  });
}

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

define(String, 'localeCompare', function (other, locale, options) {
  requireEnglish('localeCompare', locale, options);
  for (const key of SORT_KEYS) {
    const [a, b] = [key(String(this)), key(String(other))];
    if (a !== b) return a < b ? -1 : 1;
  }
  return 0;
});

for (const name of /** @type {const} */ (['LowerCase', 'UpperCase'])) {
  define(String, `toLocale${name}`, function (locale) {
    // Only these languages have case rules of their own.
    const special = /^(tr|az)\b/i.test(locale) ? (name === 'UpperCase' ? /i/ : /[Iİ]/) : /^(lt|el)\b/i.test(locale) && /[^\0-~]/;
    if (special && special.test(this)) throw unsupported(`toLocale${name}() with the locale ${locale}`);
    return String(this)[`to${name}`]();
  });
}
