// The parts of Node.js that scripts for mongosh commonly use: timers, `process`, `Buffer` and a few modules.

import { Buffer, bytesOf, viewOf } from './buffer.js';
import { isUtc, selectMissingZone } from './date.js';
import { invalid, named, noteUnknownNames, rejectOptions, unsupported } from './errors.js';
import { inspect } from './inspect.js';

/** @type {Map<number, {due: number, interval?: number, run: () => void}>} */
const timers = new Map();
let timerCount = 0;
/** @type {Map<Promise<any>, any>} Rejected promises without a handler, and their reasons. */
const rejections = new Map();
__host.trackRejection = (promise, reason, isHandled) =>
  void (isHandled ? rejections.delete(promise) : rejections.set(promise, reason));

/** @type {(repeats: boolean) => (callback: Function, delay?: number, ...values: any[]) => number} */
const scheduler =
  repeats =>
  (callback, delay, ...values) => {
    const wait = Number(delay) || 0;
    timers.set(++timerCount, { due: Date.now() + wait, interval: repeats ? wait : undefined, run: () => callback(...values) });
    return timerCount;
  };

/** @type {(waits: boolean) => boolean} Runs the earliest timer. Returns whether there was one to run. */
function runTimer(waits) {
  const [[id, timer] = []] = [...timers].sort(([, a], [, b]) => a.due - b.due);
  if (!id || !timer || (!waits && timer.due > Date.now())) return false;
  __host.sleep(Math.max(0, timer.due - Date.now()));
  if (timer.interval === undefined) timers.delete(id);
  else timer.due = Date.now() + Math.max(1, timer.interval);
  timer.run();
  __host.runJobs();
  return true;
}

/**
 * The value, or the outcome of a promise. Timers run only while the shell waits for a promise or sleeps.
 * @type {(value: any) => any}
 */
export function settled(value) {
  if (!(value instanceof Promise)) return value;
  /** @type {{value?: any, error?: any} | undefined} */
  let outcome;
  value.then(
    result => (outcome = { value: result }),
    error => (outcome = { error }),
  );
  __host.runJobs();
  while (!outcome) if (!runTimer(true)) throw invalid('the script waits for a promise that can never be settled');
  if ('error' in outcome) throw outcome.error;
  return outcome.value;
}

/** Runs the callbacks that are due, and throws the first rejection that no handler has seen. */
export function finishJobs() {
  __host.runJobs();
  for (let count = timers.size; count > 0 && runTimer(false);) count--;
  const reasons = [...rejections.values()];
  rejections.clear();
  if (reasons.length > 0) throw reasons[0];
}

/** @param {number} milliseconds */
export function sleep(milliseconds) {
  const end = Date.now() + Number(milliseconds);
  while ([...timers.values()].some(timer => timer.due <= end)) runTimer(true);
  __host.sleep(Math.max(0, end - Date.now()));
}

/**
 * Makes a missing member an error that names it, instead of `undefined`.
 * @type {(name: string, members: Doc) => Doc}
 */
export function strict(name, members) {
  /** @type {(target: object, member: string | symbol, receiver: any) => any} */
  function get(target, member, receiver) {
    if (typeof member === 'symbol' || member in target || ['then', 'toJSON', 'toBSON'].includes(member))
      return Reflect.get(target, member, receiver);
    throw unsupported(`${name}.${member}`);
  }
  // As the prototype, the proxy does not slow down the members that exist.
  return Object.setPrototypeOf(members, new Proxy(Object.create(Object.getPrototypeOf(members)), { get }));
}

/**
 * Gives a file error the `code` that scripts test for.
 * @type {<T>(action: () => T) => T}
 */
function fileAccess(action) {
  try {
    return action();
  } catch (/** @type {any} */ error) {
    throw named('Error', error.message, { code: error.message.match(/^E[A-Z]+(?=:)/)?.[0] });
  }
}

/** @type {(path: string) => string} */
function normalize(path) {
  /** @type {string[]} */
  const parts = [];
  for (const part of path.split('/')) {
    if (part === '..' && parts.length > 0 && parts.at(-1) !== '..') parts.pop();
    else if (part !== '' && part !== '.' && !(part === '..' && path.startsWith('/'))) parts.push(part);
  }
  return (path.startsWith('/') ? '/' : '') + parts.join('/') || '.';
}

/** @type {(path: string) => string} */
const keepingSlash = path => (path.endsWith('/') ? normalize(path).replace(/\/?$/, '/') : normalize(path));

/** @type {Record<string, (...values: string[]) => any>} */
export const path = {
  normalize: keepingSlash,
  join: (...parts) => keepingSlash(parts.filter(Boolean).join('/')),
  resolve: (...parts) =>
    normalize(parts.reduce((whole, part) => (part.startsWith('/') ? part : `${whole}/${part}`), __host.cwd())),
  dirname: file => /^(.+)\/[^/]+\/*$/s.exec(file)?.[1] ?? (file.startsWith('/') ? '/' : '.'),
  basename(file, suffix) {
    const name = file.split('/').findLast(Boolean) ?? '';
    return suffix && name.endsWith(suffix) && (name !== suffix || file === suffix) ? name.slice(0, -suffix.length) : name;
  },
  extname: file => /^(?!\.\.$).+(\.[^.]*)$/s.exec(path.basename(file))?.[1] ?? '',
};

/** @type {(file: string, data: any, options: any, defaultFlag: string) => void} */
function writeFile(file, data, options, defaultFlag) {
  const { encoding: name, flag = defaultFlag, mode } = typeof options === 'string' ? { encoding: options } : (options ?? {});
  if (!/^[aw]\+?$/.test(flag)) throw unsupported(`the file flag ${flag}`);
  if (mode !== undefined) throw unsupported('the file option mode');
  fileAccess(() =>
    __host.writeFile(file, (ArrayBuffer.isView(data) ? viewOf(data) : bytesOf(data, name)).toHex(), flag.startsWith('a')),
  );
}

/** @type {Record<string, (file: string, ...values: any[]) => any>} */
const fs = {
  readFileSync(file, options) {
    const [bytes, name] = [
      bytesOf(fileAccess(() => __host.readFile(file))),
      typeof options === 'string' ? options : options?.encoding,
    ];
    return name ? bytes.toString(name) : bytes;
  },
  writeFileSync: (file, data, options) => writeFile(file, data, options, 'w'),
  appendFileSync: (file, data, options) => writeFile(file, data, options, 'a'),
  readdirSync(directory, options) {
    rejectOptions(options, 'recursive', 'withFileTypes');
    return fileAccess(() => __host.listDirectory(directory)).sort();
  },
  statSync(file, options) {
    if (options?.throwIfNoEntry === false && !fs.existsSync(file)) return undefined;
    const isDirectory = fileAccess(() => __host.isDirectory(file));
    return strict('fs.Stats', { isDirectory: () => isDirectory, isFile: () => !isDirectory });
  },
  existsSync(file) {
    try {
      return Boolean(fs.statSync(file));
    } catch {
      return false;
    }
  },
};

/** @type {(code?: any) => never} */
export const quit = code => __host.exit(Number(code ?? process.exitCode ?? 0) | 0);

const variables = __host.environment();
const startingZone = variables.TZ;
const SYSTEM_ZONE = '/etc/localtime';

/** @type {(zone: string | undefined) => string | undefined} The system's rules for a time zone, in hexadecimal. */
function zoneRules(zone = SYSTEM_ZONE) {
  const file = path.resolve(variables.TZDIR ?? '/usr/share/zoneinfo', zone.replace(/^:/, ''));
  return fs.existsSync(file) && fs.statSync(file).isFile() ? __host.readFile(file).toHex() : undefined;
}

/** @type {(zone: string) => boolean} */
function isStartingZone(zone) {
  // Node.js takes an unknown zone for UTC. A script that restores an unset variable assigns "undefined".
  const utc = /^(Etc\/)?((UTC|GMT)[-+]?0?|UCT|Universal|Zulu|Greenwich|undefined|)$/i;
  if (zone === startingZone || (isUtc && utc.test(zone))) return true;
  const rules = zoneRules(zone);
  return rules !== undefined && rules === zoneRules(startingZone);
}

/** Node.js changes its time zone when a script assigns `TZ`, and QuickJS cannot. */
const environment = new Proxy(variables, {
  set(_, name, value) {
    if (name === 'TZ') selectMissingZone(isStartingZone(String(value)) ? undefined : String(value));
    variables[/** @type {string} */ (name)] = String(value);
    return true;
  },
  deleteProperty(_, name) {
    if (name === 'TZ') selectMissingZone(startingZone === undefined || isStartingZone(SYSTEM_ZONE) ? undefined : SYSTEM_ZONE);
    return Reflect.deleteProperty(variables, name);
  },
});

const monotonicNanoseconds = () => Math.round(performance.now() * 1e6);

/** A monotonic time as seconds and nanoseconds, or the time since an earlier one. Only the seconds can be negative. */
function hrtime([seconds, nanoseconds] = [0, 0]) {
  const elapsed = monotonicNanoseconds() - nanoseconds;
  const whole = Math.floor(elapsed / 1e9);
  return [whole - seconds, elapsed - whole * 1e9];
}
hrtime.bigint = () => BigInt(monotonicNanoseconds());

/** @type {Doc} */
const process = strict('process', {
  env: __host.legacy ? variables : environment,
  platform: __host.platform.replace('macos', 'darwin'),
  argv: __host.argv,
  exitCode: undefined,
  exit: quit,
  hrtime,
  cwd: () => __host.cwd(),
  stdout: { write: (/** @type {any} */ text) => (__host.write(String(text)), true) },
  stderr: { write: (/** @type {any} */ text) => (__host.write(String(text), true), true) },
});

/** @type {(condition: any, message?: any) => void} */
function assert(condition, message = 'assertion failed') {
  if (!condition) throw message instanceof Error ? message : named('AssertionError', String(message), { code: 'ERR_ASSERTION' });
}

/** @type {(holds: (a: any, b: any) => boolean, relation: string) => (a: any, b: any, message?: string) => void} */
const comparison = (holds, relation) => (a, b, message) =>
  assert(holds(a, b), message ?? `expected ${inspect(a)} ${relation} ${inspect(b)}`);

/** @type {(a: any, b: any) => boolean} */
const isEqual = (a, b) => a == b || Object.is(a, b);

/** @type {(a: any, b: any, isSame?: typeof isEqual) => boolean} The order of fields does not matter. */
function isDeepEqual(a, b, isSame = Object.is) {
  if (Object(a) !== a && Object(b) !== b) return isSame(a, b);
  const isPlain = [a, b].every(it => it?.constructor === Object) || [a, b].every(Array.isArray);
  if (!isPlain) return inspect(a) === inspect(b);
  const names = Object.keys(a);
  return names.length === Object.keys(b).length && names.every(name => name in b && isDeepEqual(a[name], b[name], isSame));
}
noteUnknownNames(assert);

/**
 * Whether a BSON value is exactly a number or text. mongosh's `deepEqual` denies that, but scripts for earlier releases rely on it.
 * @type {(value: any, plain: any) => boolean}
 */
function standsFor(value, plain) {
  if (!value?._bsontype || !['number', 'bigint', 'string'].includes(typeof plain) || value != plain) return false;
  if (typeof plain === 'string') return plain !== '[object Object]';
  if (value._bsontype === 'Long') return value.toBigInt() === BigInt(plain);
  if (!['Int32', 'Double', 'Decimal128', 'Timestamp'].includes(value._bsontype)) return false;
  // `==` has compared the sign and the magnitude, but rounded both values to doubles.
  const digitsOf = (/** @type {any} */ number) => String(number).replace(/e.*|\D/gi, '').replace(/^0+|0+$/g, '');
  return [plain, Number.isInteger(plain) ? BigInt(plain) : plain].map(digitsOf).includes(digitsOf(value));
}

/** @type {Doc} */
const MODULES = {
  fs: strict('fs', fs),
  path: strict('path', { ...path, sep: '/' }),
  os: strict('os', { hostname: () => __host.hostname(), EOL: '\n' }),
  util: strict('util', {
    /** @type {(value: any, options?: Doc) => string} */
    inspect: (value, options) => inspect(value, { colors: options?.colors, expand: options?.compact === false }),
  }),
  assert: Object.assign(assert, {
    ok: assert,
    fail: (/** @type {any} */ message) => assert(false, message),
    match: comparison((text, pattern) => pattern.test(text), 'to match'),
    eq: comparison((a, b) => a == b || isDeepEqual(a, b), 'to equal'),
    deepEqual: comparison((a, b) => standsFor(a, b) || standsFor(b, a) || isDeepEqual(a, b, isEqual), 'to equal'),
    deepStrictEqual: comparison(isDeepEqual, 'to equal'),
    equal: comparison(isEqual, '=='),
    strictEqual: comparison(Object.is, '==='),
    notStrictEqual: comparison((a, b) => !Object.is(a, b), '!=='),
    notEqual: comparison((a, b) => !isEqual(a, b), '!='),
    commandWorked: (/** @type {Doc} */ reply) => assert(reply.ok, `command failed: ${reply.errmsg}`) ?? reply,
  }),
  process,
};

export const NODE_GLOBALS = {
  ...MODULES,
  /** @param {string} name */
  require(name) {
    if (name.endsWith('.json'))
      return JSON.parse(__host.readScript(path.resolve(Reflect.get(globalThis, '__dirname') ?? '.', name)));
    if (!Object.hasOwn(MODULES, name.replace(/^node:/, ''))) throw unsupported(`the module ${name}`);
    return MODULES[name.replace(/^node:/, '')];
  },
  Buffer: strict('Buffer', Buffer),
  setTimeout: scheduler(false),
  setInterval: scheduler(true),
  clearTimeout: (/** @type {number} */ id) => void timers.delete(id),
  clearInterval: (/** @type {number} */ id) => void timers.delete(id),
  global: globalThis,
};
