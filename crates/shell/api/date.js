// `ISODate`, and the corrections that make QuickJS's `Date` behave like that of mongosh.

import { readDate } from './date_text.js';
import { invalid } from './errors.js';

const DAY_MILLISECONDS = 86_400_000;
const ISO_DATE = /^(\d{4})-?(\d\d)-?(\d\d)(?:[T ](\d\d)(?::?(\d\d)(?::?(\d\d(?:\.\d+)?))?)?(Z|[-+]\d\d(?::?\d\d)?)?)?$/;

const CANONICAL = /^[1-9]\d{3}-(0[1-9]|1[0-2])-(0[1-9]|[12]\d|3[01])T([01]\d|2[0-3])(:[0-5]\d){2}(\.\d{3})?Z$/;

const EngineDate = Date;
const parseCanonical = Date.parse;
/** @type {Doc} */
const methods = Date.prototype;
const { getTime, setTime } = methods;

/** @type {(time: number) => number} How far the local clock is ahead of UTC at an instant. */
const offsetAt = time => -new EngineDate(time).getTimezoneOffset() * 60_000;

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
  // The engine is much faster, and reads the format of `toISOString` correctly.
  if (CANONICAL.test(text)) return parseCanonical(text);
  const { clock, offset } = readDate(String(text));
  return new EngineDate(offset === undefined ? fromLocal(clock) : clock - offset).getTime();
}

/** @type {(values: any[]) => any} The argument for QuickJS's constructor. */
function timeOf(values) {
  if (values.length > 1) return fromLocal(Reflect.apply(EngineDate.UTC, undefined, values));
  const [value] = values;
  if (value instanceof EngineDate) return value;
  const primitive = value?.valueOf ? value.valueOf() : value;
  return typeof primitive === 'string' || (primitive && typeof primitive === 'object') ? parse(value) : value;
}

EngineDate.parse = parse;
globalThis.Date = methods.constructor = new Proxy(EngineDate, {
  apply: () => new EngineDate().toString(),
  construct: (_, values, target) => Reflect.construct(EngineDate, values.length > 0 ? [timeOf(values)] : [], target),
});

for (const unit of ['FullYear', 'Month', 'Date', 'Hours', 'Minutes', 'Seconds', 'Milliseconds']) {
  /** @type {(this: Date, ...values: any[]) => number} */
  methods[`set${unit}`] = function (...values) {
    const time = getTime.call(this);
    return setTime.call(this, fromLocal(methods[`setUTC${unit}`].apply(new EngineDate(time + offsetAt(time)), values)));
  };
}

/** @type {(date: Date) => boolean} Whether local time equals UTC in both winter and summer of that year. */
export const isUtc = date => [0, 6].every(month => offsetAt(EngineDate.UTC(date.getUTCFullYear(), month)) === 0);

// The names of other time zones are not available.
for (const name of ['toString', 'toTimeString']) {
  const original = methods[name];
  /** @type {(this: Date) => string} */
  methods[name] = function () {
    return original.call(this) + (isUtc(this) ? ' (Coordinated Universal Time)' : '');
  };
}

/** @param {any} [text] A date without a time zone is in UTC. */
export function ISODate(text) {
  if (typeof text !== 'string') return text === undefined ? new Date() : new Date(text);
  const [, year, month, day, hour = '00', minute = '00', second = '00', zone = 'Z'] = text.match(ISO_DATE) ?? [];
  const offset = zone.replace(/^([-+]\d\d):?(\d\d)?$/, (_, hours, minutes = '00') => `${hours}:${minutes}`);
  const date = new Date(year ? `${year}-${month}-${day}T${hour}:${minute}:${second}${offset}` : NaN);
  if (Number.isNaN(date.getTime())) throw invalid(`${JSON.stringify(text)} is not a valid ISODate`);
  return date;
}
