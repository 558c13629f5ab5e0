// The global names that scripts see, and the commands `use`, `show`, `it` and `help`.

import { Collection } from './collection.js';
import { FIND_FLAGS, FindCursor, last, settings } from './cursor.js';
import { Database } from './database.js';
import { EJSON } from './lazy.js';
import { invalid, lacks, noteUnknownNames, unsupported } from './errors.js';
import { Mongo, Session } from './mongo.js';
import { PRINTED, console, print, printjson, table } from './output.js';
import { replicaSet } from './replica_set.js';
import { NODE_GLOBALS, quit, sleep, strict } from './runtime.js';
import { tojson, tojsononeline } from './tojson.js';
import { CONSTRUCTORS } from './types.js';

/** @type {Doc} */
export const scope = globalThis;

/** @returns {Database} */
function current() {
  if (!(scope.db instanceof Database)) throw invalid('No connected database');
  return scope.db;
}

/** @type {(address: string, user?: string, password?: string) => Database} */
export function connect(address, user, password) {
  const mongo = new Mongo(address);
  const db = mongo.getDB(mongo._defaultDatabase);
  if (user !== undefined) /** @type {Doc} */ (db).auth(user, password);
  return db;
}

/** @param {number} bytes */
function size(bytes) {
  const power = Math.min(4, Math.floor(Math.log2(Math.max(bytes, 1)) / 10));
  return power === 0 ? `${bytes} B` : `${(bytes / 1024 ** power).toFixed(2)} ${' KMGT'[power]}iB`;
}

const databases = () =>
  table(
    current()
      .getMongo()
      .getDBs()
      .databases.map((/** @type {Doc} */ it) => [it.name, size(Number(it.sizeOnDisk))]),
    [1],
  );

function collections() {
  const infos = current()
    .getCollectionInfos({}, true, true)
    .sort((a, b) => (a.name < b.name ? -1 : 1));
  return table(infos.map(({ name, type }) => [name, type === 'collection' || __host.legacy ? '' : `[${type}]`]));
}

/** @type {Record<string, (argument?: string) => any>} */
export const SHOW = {
  dbs: databases,
  databases,
  collections,
  tables: collections,
  users: () => current()._run({ usersInfo: 1 }).users,
  roles: () => current()._run({ rolesInfo: 1, showBuiltinRoles: true }).roles,
  profile: () => current().getCollection('system.profile').find().sort({ $natural: -1 }).limit(5).toArray(),
  logs: () => current().adminCommand({ getLog: '*' }).names,
  log: (getLog = 'global') => current().adminCommand({ getLog }).log.join('\n'),
};

/**
 * The public names of an object and its prototypes.
 * @type {(object: any) => string[]}
 */
export function memberNames(object) {
  const names = new Set();
  for (let it = object; it != null && it !== Object.prototype; it = Object.getPrototypeOf(it)) {
    for (const [name, { value }] of Object.entries(Object.getOwnPropertyDescriptors(it))) {
      if (!/^(_|\d|constructor$)/.test(name) && !(typeof value === 'function' && Object.hasOwn(value, 'isMissing'))) names.add(name);
    }
  }
  return [...names].sort();
}

const HELP = table([
  ['use NAME', 'Switch to a database'],
  ['show WHAT', `List ${Object.keys(SHOW).join(', ')}`],
  ['db.help()', 'The methods of a database'],
  ['db.NAME.help()', 'The methods of a collection'],
  ['db.NAME.find().help()', 'The methods of a cursor'],
  ['rs.help()', 'The methods of the replica set'],
  ['it', 'Print more of the last cursor'],
  ['load("FILE")', 'Run a script'],
  ['exit', 'Leave the shell'],
]);

const rs = replicaSet(current);
for (const object of [Mongo.prototype, Session.prototype, rs, console]) noteUnknownNames(object);
for (const object of [Database.prototype, Collection.prototype, FindCursor.prototype, Mongo.prototype, rs]) {
  const value = () => `${memberNames(object).join(', ')}`.replace(/(.{1,100})(?: |$)/g, '$1\n').trimEnd();
  Object.defineProperty(object, 'help', { value, writable: true });
}

/** @param {any} name */
function setting(name) {
  if (!Object.hasOwn(settings, name)) throw unsupported(`the setting ${name}`);
  return /** @type {keyof settings} */ (name);
}

Object.assign(
  scope,
  CONSTRUCTORS,
  NODE_GLOBALS,
  { EJSON, console, print, printjson, sleep, quit, exit: quit, connect, rs },
  {
    Mongo: new Proxy(Mongo, { apply: (_, __, values) => new Mongo(...values) }),
    sh: strict('sh', {}),
    /** @param {string} name */
    use(name) {
      scope.db = current().getSiblingDB(name);
      return `switched to db ${name}`;
    },
    /** @type {(what: string, argument?: string) => any} */
    show(what, argument) {
      if (!Object.hasOwn(SHOW, what)) throw invalid(`'${what}' is not a valid argument for "show".`);
      return SHOW[what](argument);
    },
    it: () => last.cursor?.[PRINTED]() || 'no cursor',
    help: () => HELP,
    cls: console.clear,
    version: () => __host.version,
    isInteractive: () => __host.interactive,
    passwordPrompt: () => __host.password(),
    bsonsize: (/** @type {Doc} */ document) => __host.bsonSize(document),
    // The shell has no telemetry.
    disableTelemetry() {},
    config: {
      get: (/** @type {string} */ name) => settings[setting(name)],
      /** @type {(name: string, value: any) => string} */
      set(name, value) {
        const known = setting(name);
        if (!(value > 0)) return `Cannot set option "${name}": ${name} must be a positive integer`;
        settings[known] = value;
        return `Setting "${name}" has been changed`;
      },
    },
    DBQuery: {
      Option: Object.fromEntries(Object.entries(FIND_FLAGS).map(([flag, name]) => [name.replace('Cursor', ''), Number(flag)])),
      get shellBatchSize() {
        return settings.displayBatchSize;
      },
      set shellBatchSize(count) {
        settings.displayBatchSize = count;
      },
    },

    // Functions of the legacy shell. Initialization scripts for older images use them, and run as mongosh.
    tojson,
    tojsononeline,
    printjsononeline: (/** @type {any} */ value) => print(tojsononeline(value)),
    cat: (/** @type {string} */ file) => scope.fs.readFileSync(file, 'utf8'),
    fileExists: (/** @type {string} */ file) => scope.fs.existsSync(file),
    hex_md5: (/** @type {string} */ text) => __host.md5(text).toHex(),
    pwd: () => __host.cwd(),
    hostname: () => __host.hostname(),
    getHostName: () => __host.hostname(),
    _getEnv: (/** @type {string} */ name) => __host.environment()[name] ?? '',
  },
);
lacks(scope, '', 'buildInfo convertShardKeyToHashed edit enableTelemetry fetch history run runProgram snippet');
