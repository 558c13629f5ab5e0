// `ISODate`, and the corrections that make QuickJS's `Date` behave like that of mongosh, most of which are in src/date. The legacy
// dialect keeps the engine's `Date`.

import { invalid, unsupported } from './errors.js';

const ISO_DATE = /^(\d{4})-?(\d\d)-?(\d\d)(?:[T ](\d\d)(?::?(\d\d)(?::?(\d\d(?:\.\d+)?))?)?(Z|[-+]\d\d(?::?\d\d)?)?)?$/;
/** Texts that `ISODate` can pass to the engine unchanged. */
const CANONICAL = /^\d{4}-(?:0[1-9]|1[0-2])-(?:0[1-9]|[12]\d|3[01])(?:T\d\d:\d\d:\d\d(?:\.\d{3})?Z)?$/;

/** The constructor without the corrections, which is enough for a number. */
export const EngineDate = Date;
/** @type {Doc} */
const methods = Date.prototype;
const UNITS = ['FullYear', 'Month', 'Date', 'Hours', 'Minutes', 'Seconds', 'Milliseconds'];

export const shortcuts = __host.shortcuts(EngineDate);
export const { isUtc } = shortcuts;

/** @type {string | undefined} A time zone that the script has selected, and that the engine cannot switch to. */
let missingZone;

export function requireZone() {
  if (missingZone !== undefined) throw unsupported(`local time after changing process.env.TZ to ${missingZone}`);
}

/** @type {(name: string, original: Function) => any} The shortcut declines only a missing zone, and a receiver that is no date. */
function corrected(name, original) {
  /** @type {(this: any) => any} */
  function general() {
    requireZone();
    return original.call(this);
  }
  return shortcuts.before(name, general, original);
}

if (!__host.legacy) {
  EngineDate.parse = corrected('Date.parse', Date.parse);
  const statics = Object.getOwnPropertyDescriptors(EngineDate);
  globalThis.Date = methods.constructor = Object.defineProperties(corrected('Date', EngineDate), statics);
  const setters = UNITS.map(unit => `set${unit}`);
  for (const name of ['toString', 'toTimeString', ...setters]) methods[name] = corrected(`Date.${name}`, methods[name]);
}

let isGuarded = false;

/**
 * Makes every use of local time an error while `zone` is selected. `undefined` selects the zone of the process again.
 * @type {(zone: string | undefined) => void}
 */
export function selectMissingZone(zone) {
  missingZone = zone;
  shortcuts.setZoneReplaced(zone !== undefined);
  if (zone === undefined || isGuarded) return;
  isGuarded = true;
  const accessors = [...UNITS.slice(0, 5), 'Year'].flatMap(unit => [`get${unit}`, `set${unit}`]);
  for (const name of [...accessors, 'getDay', 'getTimezoneOffset', 'toDateString']) {
    const original = methods[name];
    methods[name] = function () {
      requireZone();
      return original.apply(this, arguments);
    };
  }
}

/** @param {any} [text] A date without a time zone is in UTC. */
export function ISODate(text) {
  if (typeof text !== 'string') return text === undefined ? new EngineDate() : new Date(text);
  const date = CANONICAL.test(text) ? new EngineDate(text) : new Date(completed(text));
  if (Number.isNaN(date.getTime())) throw invalid(`${JSON.stringify(text)} is not a valid ISODate`);
  return date;
}

/** @type {(text: string) => string | number} The argument of `ISODate` with all parts and separators, or NaN. */
function completed(text) {
  const {
    1: year,
    2: month,
    3: day,
    4: hour = '00',
    5: minute = '00',
    6: second = '00',
    7: zone = 'Z',
  } = ISO_DATE.exec(text) ?? [];
  const offset = zone === 'Z' ? zone : `${zone.slice(0, 3)}:${zone.length > 3 ? zone.slice(-2) : '00'}`;
  return year ? `${year}-${month}-${day}T${hour}:${minute}:${second}${offset}` : NaN;
}
