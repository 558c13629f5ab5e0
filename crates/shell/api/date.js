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

/** Whether local time is always UTC. The zones of places that use UTC today had their own mean time in 1800, or no population. */
export const isUtc = [1800, 1975, 2025].every(year =>
  [0, 6].every(month => new EngineDate(Date.UTC(year, month)).getTimezoneOffset() === 0),
);
export const shortcuts = __host.shortcuts(EngineDate, isUtc);

/** @type {string | undefined} A time zone that the script has selected, and that the engine cannot switch to. */
let missingZone;

export function requireZone() {
  if (missingZone !== undefined) throw unsupported(`local time after changing process.env.TZ to ${missingZone}`);
}

/** @type {(value: any) => any} What the constructor makes of an object that is its only argument. */
function primitiveOf(value) {
  const primitive = value.valueOf ? value.valueOf() : value;
  if (typeof primitive === 'string' || (primitive && typeof primitive === 'object')) return parse(value);
  return +(value[Symbol.toPrimitive] ? value : primitive);
}

// The general functions convert their arguments, and then use the shortcut. It declines converted ones only for a missing zone.

/** @type {(text: any) => number} */
const parse = shortcuts.before('Date.parse', (/** @type {any} */ value) => {
  const text = `${value}`.toWellFormed();
  if (text === value) requireZone();
  return parse(text);
});

/** @type {(...values: any[]) => Date | void} */
function construct(...values) {
  if (values.length > 1 || !new.target) requireZone();
  const [value] = values;
  const converted = values.length > 1 ? values.slice(0, 7).map(it => +it) : [typeof value === 'string' ? parse(value) : primitiveOf(value)];
  return new.target && Reflect.construct(CorrectedDate, converted, new.target);
}
const CorrectedDate = shortcuts.before('Date', construct);

/** @type {(name: string, count: number) => void} Replaces a method that has `count` numeric parameters. */
function correctMethod(name, count) {
  const { getTime } = methods;
  const general = {
    /** @type {(this: Date, ...values: any[]) => any} */
    call(...values) {
      getTime.call(this);
      requireZone();
      return corrected.apply(this, values.slice(0, count).map(it => +it));
    },
  };
  const corrected = (methods[name] = shortcuts.before(`Date.${name}`, general.call));
}

if (!__host.legacy) {
  EngineDate.parse = parse;
  globalThis.Date = methods.constructor = Object.defineProperties(CorrectedDate, Object.getOwnPropertyDescriptors(EngineDate));
  const setters = isUtc ? [] : UNITS.map(unit => `set${unit}`);
  for (const name of ['toString', 'toTimeString', ...setters]) correctMethod(name, methods[name].length);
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
