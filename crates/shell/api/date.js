// `ISODate`, and the corrections that make QuickJS's `Date` behave like that of mongosh. The engine's own code is much faster, so
// it is used wherever its result is right. The legacy dialect keeps the engine's `Date`.

import { invalid, unsupported } from './errors.js';

const DAY_MILLISECONDS = 86_400_000;
const ISO_DATE = /^(\d{4})-?(\d\d)-?(\d\d)(?:[T ](\d\d)(?::?(\d\d)(?::?(\d\d(?:\.\d+)?))?)?(Z|[-+]\d\d(?::?\d\d)?)?)?$/;
/** Texts that `ISODate` can pass to the engine unchanged. */
const CANONICAL = /^\d{4}-(?:0[1-9]|1[0-2])-(?:0[1-9]|[12]\d|3[01])(?:T\d\d:\d\d:\d\d(?:\.\d{3})?Z)?$/;

/** Texts that the engine reads as V8 does, unless it rejects them. */
const COMMON_ISO =
  /^[1-9]\d\d\d-(?:0[1-9]|1[0-2])-(?:[12]\d|0[1-9]|3[01])(?:$|[T ]\d\d:\d\d(?::\d\d(?:\.\d{1,9})?)?(?:Z?$|(?<=T.*)[-+](?:[01]\d|2[0-3]):?[0-5]\d$))/;
const [MONTH, DAY, YEAR] = ['(?:0?[1-9]|1[0-2])', '(?:0?[1-9]|[12]\\d|3[01])', '[1-9]\\d{3}'];
const MONTH_NAME = '(?:Jan|Feb|Mar|Apr|May|Jun|Jul|Aug|Sep|Oct|Nov|Dec)[a-z]*';
const WEEKDAY = '(?:(?:Mon|Tue|Wed|Thu|Fri|Sat|Sun),? )?';
const DAYS = `${YEAR}/${MONTH}/${DAY}|${MONTH}/${DAY}/${YEAR}|${WEEKDAY}(?:${MONTH_NAME} ${DAY},?|${DAY} ${MONTH_NAME}) ${YEAR}`;
const TIME =
  ',? (?:(?:0?[1-9]|1[0-2]):\\d\\d(?::\\d\\d)? [AP]M|\\d?\\d:\\d\\d(?::\\d\\d)?)(?: (?:GMT|UTC)(?:[-+][01]\\d[0-5]\\d)?)?';
/** @type {RegExp | undefined} Like `COMMON_ISO`, for other formats. Compiled on first use. */
let commonText;

/** The constructor without the corrections, which is enough for a number. */
export const EngineDate = Date;
const engineParse = Date.parse;
/** @type {Doc} */
const methods = Date.prototype;
const { getTime, setTime } = methods;
const UNITS = ['FullYear', 'Month', 'Date', 'Hours', 'Minutes', 'Seconds', 'Milliseconds'];

/** @type {(time: number) => number} How far the local clock is ahead of UTC at an instant. */
const offsetAt = time => -new EngineDate(time).getTimezoneOffset() * 60_000;

/** Whether local time is always UTC. The zones of places that use UTC today had their own mean time in 1800, or no population. */
export const isUtc = [1800, 1975, 2025].every(year => [0, 6].every(month => offsetAt(Date.UTC(year, month)) === 0));

/** @type {string | undefined} A time zone that the script has selected, and that the engine cannot switch to. */
let missingZone;
/** Whether the engine's conversion of local time is right for every date. */
let isAlwaysSteady = isUtc;

/** About six days, which is less than the time between two changes of an offset. */
const PERIOD_MILLISECONDS = 2 ** 29;
const PERIODS_MAX = 10_000;
/** @type {Map<number, boolean>} The results of `isSteady` by period. Cleared when it is full. */
const steadyPeriods = new Map();

/** @type {(time: number) => boolean} Whether the offset is constant around an instant, so that the engine converts it correctly. */
function isSteady(time) {
  const period = Math.floor(time / PERIOD_MILLISECONDS);
  const known = steadyPeriods.get(period);
  if (known !== undefined || missingZone !== undefined) return known ?? false;
  const [start, margin] = [period * PERIOD_MILLISECONDS, 2 * DAY_MILLISECONDS];
  const result = offsetAt(start - margin) === offsetAt(start + PERIOD_MILLISECONDS + margin);
  if (steadyPeriods.size >= PERIODS_MAX) steadyPeriods.clear();
  steadyPeriods.set(period, result);
  return result;
}

/**
 * The instant at which the local clock has this reading. A reading that is skipped or repeated by a change of the offset uses the
 * earlier offset. QuickJS's own conversion is wrong for some hours around such a change.
 * @type {(clock: number) => number}
 */
function fromLocal(clock) {
  const offsets = [offsetAt(clock - DAY_MILLISECONDS), offsetAt(clock + DAY_MILLISECONDS)];
  return clock - (offsets.find(offset => offsetAt(clock - offset) === offset) ?? offsets[0]);
}

/** @type {(text: any) => number} */
function parse(text) {
  if (COMMON_ISO.test(text) || (commonText ??= new RegExp(`^(?:${DAYS})(?:${TIME})?$`)).test(text)) {
    const time = engineParse(text);
    // The first comparison excludes NaN.
    if (time === time && (isAlwaysSteady || isSteady(time))) return time;
  }
  const { clock, offset } = __host.module('date_text.js').readDate(String(text));
  return new EngineDate(offset === undefined ? fromLocal(clock) : clock - offset).getTime();
}

/** @type {(value: any) => any} The only argument of the constructor, with a text replaced by its time. */
function timeOf(value) {
  if (value instanceof EngineDate) return value;
  const primitive = value?.valueOf ? value.valueOf() : value;
  return typeof primitive === 'string' || (primitive && typeof primitive === 'object') ? parse(value) : value;
}

/** @type {(value?: any) => any} A plain function costs much less per call than a proxy. */
const CorrectedDate = function Date(value) {
  const count = arguments.length;
  /** @type {Date} */
  let date;
  if (count === 1)
    date = new EngineDate(typeof value === 'number' ? value : typeof value === 'string' ? parse(value) : timeOf(value));
  else if (count === 0) date = new EngineDate();
  else {
    date = Reflect.construct(EngineDate, arguments);
    if (!isAlwaysSteady && !isSteady(date.getTime()))
      date.setTime(fromLocal(Reflect.apply(EngineDate.UTC, undefined, arguments)));
  }
  if (new.target === CorrectedDate) return date;
  return new.target ? Reflect.construct(EngineDate, [date], new.target) : new EngineDate().toString();
};

/** @type {(names: string[], wrap: (original: Function, name: string) => (this: Date) => any) => void} */
function wrapMethods(names, wrap) {
  for (const name of names) methods[name] = wrap(methods[name], name);
}

function correctDate() {
  Object.defineProperties(CorrectedDate, Object.getOwnPropertyDescriptors(Object.assign(EngineDate, { parse })));
  globalThis.Date = methods.constructor = /** @type {any} */ (CorrectedDate);
  if (isUtc) {
    // The names of other time zones are not available.
    return wrapMethods(
      ['toString', 'toTimeString'],
      original =>
        function () {
          const text = original.call(this);
          return text === 'Invalid Date' ? text : `${text} (Coordinated Universal Time)`;
        },
    );
  }
  wrapMethods(
    UNITS.map(unit => `set${unit}`),
    (original, name) =>
      function () {
        const before = getTime.call(this);
        const after = original.apply(this, arguments);
        if (isSteady(after)) return after;
        return setTime.call(
          this,
          fromLocal(methods[name.replace('set', 'setUTC')].apply(new EngineDate(before + offsetAt(before)), arguments)),
        );
      },
  );
}
if (!__host.legacy) correctDate();

let isGuarded = false;

/**
 * Makes every use of local time an error while `zone` is selected. `undefined` selects the zone of the process again.
 * @type {(zone: string | undefined) => void}
 */
export function selectMissingZone(zone) {
  missingZone = zone;
  isAlwaysSteady = isUtc && zone === undefined;
  steadyPeriods.clear();
  if (zone === undefined || isGuarded) return;
  isGuarded = true;
  const accessors = [...UNITS.slice(0, 5), 'Year'].flatMap(unit => [`get${unit}`, `set${unit}`]);
  wrapMethods(
    [...accessors, 'getDay', 'getTimezoneOffset', 'toString', 'toDateString', 'toTimeString'],
    original =>
      function () {
        if (missingZone !== undefined) throw unsupported(`local time after changing process.env.TZ to ${missingZone}`);
        return original.apply(this, arguments);
      },
  );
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
