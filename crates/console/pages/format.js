// Numbers, sizes and durations as text, and the order of names.

/** @param {number | undefined} value */
export const count = (value) => (value === undefined ? '–' : Math.round(value).toLocaleString('en'));
/** @param {number} value @param {string} one */
export const counted = (value, one, many = `${one}s`) => `${count(value)} ${value === 1 ? one : many}`;
/** @param {number} value */
const rounded = (value) => value.toLocaleString('en', { maximumFractionDigits: value < 1 ? 2 : Number(value < 100) });
/** @param {number} share */
export const percent = (share) => `${rounded(100 * share)}%`;

/** @param {number | undefined} value */
export function bytes(value) {
  if (value === undefined) return '–';
  const power = Math.min(4, Math.floor(Math.log2(Math.max(1, value)) / 10));
  return `${rounded(value / 1024 ** power)} ${['B', 'KiB', 'MiB', 'GiB', 'TiB'][power]}`;
}

/** @param {number} micros */
export function duration(micros) {
  if (micros < 1e6) return `${rounded(micros / 1e3)} ms`;
  return micros < 120e6 ? `${rounded(micros / 1e6)} s` : `${rounded(micros / 60e6)} min`;
}

/** @param {string} text @param {number} length */
export const shortened = (text, length) => (text.length > length ? `${text.slice(0, length)}…` : text);
/** @param {{name: string}} left @param {{name: string}} right */
export const byName = (left, right) => left.name.localeCompare(right.name);
/** @param {string} database */
export const isInternal = (database) => ['admin', 'config', 'local'].includes(database);
/** @type {typeof byName} */
export const internalLast = (left, right) => Number(isInternal(left.name)) - Number(isInternal(right.name)) || byName(left, right);
/** A literal without its constructor, where space is short. @param {string} text */
export const bare = (text) => text.replace(/^(?:ObjectId|ISODate|Long|Decimal128|UUID)\("(.*)"\)$/, '$1');
