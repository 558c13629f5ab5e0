// Parses a date as V8, the engine of mongosh, does.
//
// ECMAScript specifies only one ISO 8601 format ("Date Time String Format"), and QuickJS reads many other texts as different
// dates. The rules for those were checked against Node.js.

/** @typedef {{day: number[], time: number[], month?: number, afternoon?: boolean, zone?: Zone, isIso?: boolean}} Fields */
/** @typedef {{sign: number, hours: number, minutes?: number}} Zone */

const MONTHS = ['jan', 'feb', 'mar', 'apr', 'may', 'jun', 'jul', 'aug', 'sep', 'oct', 'nov', 'dec'];
const ZONE_HOURS = new Map(
  Object.entries({ z: 0, ut: 0, utc: 0, gmt: 0, edt: -4, est: -5, cdt: -5, cst: -6, mdt: -6, mst: -7, pdt: -7, pst: -8 }),
);
/** The exclusive limits of hours, minutes, seconds and milliseconds. */
const TIME_LIMITS = [24, 60, 60, 1000];
/** Further digits of a number are ignored. */
const DIGITS_MAX = 9;

const ISO_DAY = /^(\d{4}|(?!-0{6})[-+]\d{6})(?!\d)(?:-(?:(0[1-9]|1[0-2])(?!\d)(?:-(?:(0[1-9]|[12]\d|3[01])(?!\d))?)?)?)?/;
const ISO_TIME = /^T(\d\d):(\d\d)(?::(\d\d)(?:\.(\d+))?)?(?:(Z)|([-+])([01]\d|2[0-3]):?([0-5]\d))?$/i;
/** A number, a word, or one other character. */
const TOKEN = /\d+|[^\0-@\s]+|[^]/g;

/** @type {(token: string | undefined) => boolean} */
const isNumber = token => /^\d/.test(token ?? '');
/** @type {(digits: string) => number} */
const numberOf = digits => Number(digits.replace(/^0+/, '').slice(0, DIGITS_MAX));
/** @type {(digits: string) => number} */
const millisecondsOf = digits => Math.trunc(numberOf(digits) / 10 ** (Math.min(digits.length, DIGITS_MAX) - 3) + 1e-7);

/** @type {(text: string) => string[]} Each comment in parentheses becomes one `(`. */
function tokensOf(text) {
  let depth = 0;
  return (text.match(TOKEN) ?? []).filter(token => {
    const isOutside = depth === 0;
    depth = Math.max(0, depth + Number(token === '(') - Number(token === ')'));
    return isOutside;
  });
}

/** @type {(tokens: string[], token: string) => boolean} */
const skip = (tokens, token) => tokens[0] === token && Boolean(tokens.shift());

/**
 * Assigns a number to the time, the zone or the day, depending on what surrounds it. Returns whether that was possible.
 * @type {(value: number, rest: string[], fields: Fields) => boolean}
 */
function readNumber(value, rest, { day, time, zone }) {
  const continuesTime = time.length > 0 && value < TIME_LIMITS[time.length];
  if (skip(rest, ':')) {
    if (skip(rest, ':')) return time.push(value, 0) === 2;
    skip(rest, '.');
    return time.push(value) <= TIME_LIMITS.length;
  }
  if (skip(rest, '.') && continuesTime) {
    if (!isNumber(rest[0])) return false;
    time.push(value, millisecondsOf(String(rest.shift())), 0);
    time.length = TIME_LIMITS.length;
  } else if (zone && zone.minutes === undefined && value < 60) zone.minutes = value;
  else if (continuesTime) {
    time.push(value, 0, 0);
    time.length = TIME_LIMITS.length;
    return /^[-+\sZ]?$/i.test(rest[0] ?? '');
  } else {
    skip(rest, '-');
    return day.push(value) <= 3;
  }
  return true;
}

/** @type {(sign: string, rest: string[]) => Zone | undefined} An offset such as `+1`, `+0100`, or the hours of `+01:00`. */
function readOffset(sign, rest) {
  const digits = isNumber(rest[0]) ? String(rest.shift()) : '';
  const [value, zone] = [numberOf(digits), { sign: sign === '-' ? -1 : 1 }];
  if (rest[0] === ':') return { ...zone, hours: value };
  if (digits.length === 0 || digits.length > 4) return undefined;
  return digits.length <= 2
    ? { ...zone, hours: value, minutes: 0 }
    : { ...zone, hours: Math.trunc(value / 100), minutes: value % 100 };
}

/** @type {(rest: string[], fields: Fields) => Fields | undefined} */
function readFreeForm(rest, fields) {
  // Unknown words and signs are ignored only before the first number.
  let hasNumber = fields.day.length > 0;
  for (let token; (token = rest.shift()?.toLowerCase());) {
    const [isSign, hasTime] = [token === '+' || token === '-', fields.time.length > 0];
    const [month, hours] = [MONTHS.indexOf(token.slice(0, 3)) + 1, ZONE_HOURS.get(token)];
    if (isNumber(token)) {
      hasNumber = true;
      if (!readNumber(numberOf(token), rest, fields)) return undefined;
    } else if (hasTime && (token === 'am' || token === 'pm')) fields.afternoon = token === 'pm';
    else if (month) {
      fields.month = month;
      skip(rest, '-');
    } else if (hasNumber && hours !== undefined) fields.zone = { sign: -1, hours: -hours, minutes: 0 };
    else if (isSign && (hasTime || (fields.zone?.hours === 0 && fields.zone.minutes === 0))) {
      if (!(fields.zone = readOffset(token, rest))) return undefined;
    } else if (/^[^\0-@\s]/.test(token) ? hasNumber || isNumber(rest[0]) : hasNumber && (isSign || token === ')'))
      return undefined;
  }
  return fields;
}

/** @type {(text: string) => Fields | undefined} */
function fieldsOf(text) {
  const [head = '', ...parts] = text.match(ISO_DAY) ?? [];
  const [day, rest] = [parts.filter(Boolean).map(Number), text.slice(head.length)];
  const utc = { sign: 1, hours: 0 };
  if (/\d$/.test(head) && rest === '') return { day, time: [], zone: utc, isIso: true };
  if (!/\d$/.test(head) || !/^T(?![^\0-@\s])/i.test(rest)) return readFreeForm(tokensOf(rest), { day, time: [] });
  const [isValid, hour, minute, second = '0', fraction = '0', z, sign, hours, minutes] = rest.match(ISO_TIME) ?? [];
  if (!isValid || (hour === '24' && Number(fraction) > 0)) return undefined;
  const zone = z ? utc : sign ? { sign: Number(`${sign}1`), hours: Number(hours), minutes: Number(minutes) } : undefined;
  return { day, time: [Number(hour), Number(minute), Number(second), millisecondsOf(fraction)], zone, isIso: true };
}

/** @type {(fields: Fields) => number[]} The year, the month and the day. */
function dayOf({ day: [first, second = 1, third = 1], month, isIso }) {
  if (isIso) return [first, second, third];
  const startsWithYear = first < 1 || first > 31;
  const named = month && (startsWithYear ? [first, month, second] : [second, month, first]);
  const [year, ...rest] = named || (startsWithYear ? [first, second, third] : [third, first, second]);
  return [year < 0 || year > 99 ? year : year + (year < 50 ? 2000 : 1900), ...rest];
}

/**
 * In milliseconds: the clock reading as if it were in UTC, or NaN, and the offset of the text's time zone, if it has one.
 * @type {(text: string) => {clock: number, offset?: number}}
 */
export function readDate(text) {
  const fields = fieldsOf(text);
  if (!fields?.day.length) return { clock: NaN };
  const { time, afternoon, zone } = fields;
  const [year, month, day] = dayOf(fields);
  if (afternoon !== undefined) time[0] = time[0] > 12 ? NaN : (time[0] % 12) + (afternoon ? 12 : 0);
  const isTime = time.every((part, index) => part < TIME_LIMITS[index]) || time.every((part, index) => part === (index ? 0 : 24));
  if (!isTime || month < 1 || month > 12 || day < 1 || day > 31) return { clock: NaN };
  const sinceMidnight = TIME_LIMITS.reduce((sum, limit, index) => sum * limit + (time[index] ?? 0), 0);
  // `Date.UTC` would add 1900 to a year below 100.
  const clock = new Date(0).setUTCFullYear(year, month - 1, day) + sinceMidnight;
  return { clock, offset: zone && zone.sign * (zone.hours * 60 + (zone.minutes ?? 0)) * 60_000 };
}
