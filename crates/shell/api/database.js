// `db`. Its methods with an underscore are how the other modules run commands.

/** @import { Mongo, Route, Session } from './mongo.js' */
import { checkKeys, withoutRaw } from './codec.js';
import { Collection, withCollections } from './collection.js';
import { AGGREGATE_OPTIONS, AggregationCursor, ChangeStreamCursor, Cursor } from './cursor.js';
import { checked, invalid, lacks, mongoshOnly, pick, rejectOptions, required } from './errors.js';
import { PRINTED, print, textOf } from './output.js';
import { inspect } from './inspect.js';
import { SHOWN } from './types.js';
import { USER_METHODS } from './users.js';

/** Options of `createCollection` that concern the driver, or that servers no longer have. */
const NOT_COLLECTION_OPTIONS = [
  'w',
  'wtimeout',
  'j',
  'fsync',
  'writeConcern',
  'readPreference',
  'readConcern',
  'autoIndexId',
  'strict',
  'ignoreUndefined',
];
/** The read commands that accept a read concern. */
const CONCERNED = ['find', 'aggregate', 'count', 'distinct'];
const REDIRECTED = ['count', 'create', 'distinct', 'drop', 'findAndModify'];

/**
 * A reply as the dialect returns it: mongosh throws if the command failed.
 * @type {(reply: Doc) => Doc}
 */
const returned = reply => (__host.legacy ? reply : checked(reply));

/**
 * The result of a `print…` method. mongosh returns it, and only the legacy shell prints it.
 * @type {(entries: [string, any][]) => any}
 */
function report(entries) {
  const text = entries
    .map(([title, value]) => `${title}\n${typeof value === 'string' ? inspect(value) : textOf(value)}`)
    .join('\n---\n');
  if (__host.legacy) return print(text);
  const value = Object.fromEntries(entries);
  return Object.defineProperty({ type: 'StatsResult', value, [PRINTED]: () => text }, 'toJSON', { value: () => value });
}

export class Database {
  /**
   * @param {Mongo} mongo
   * @param {string} name
   * @param {Session} [session]
   */
  constructor(mongo, name, session) {
    if (typeof name !== 'string' || !/^[^ ./\\"\0]+$/.test(name)) throw invalid(`Invalid database name: ${name}`);
    this._mongo = mongo;
    this._name = name;
    this._session = session;
    /** @type {Map<string, Collection>} Scripts compare collections, and add their own properties. */
    this._collections = new Map();
    /** @type {Database} */
    const db = withCollections(this, collection => db.getCollection(collection));
    return db;
  }

  /** @type {(command: Doc, route?: Route) => Doc} Returns the reply of a failed command too. */
  _send(command, route) {
    return this._mongo._send(this._name, command, { ...route, session: this._session });
  }
  /** @type {(command: Doc, route?: Route) => Doc} */
  _run(command, route) {
    return checked(this._send(command, route));
  }
  /** @type {(command: Doc, options: Doc) => void} With these options, mongosh sends some commands to another database. */
  _rejectOtherDatabase(command, options) {
    if ((options.dbName ?? options.authdb ?? this._name) !== this._name && REDIRECTED.some(name => name in command))
      rejectOptions(mongoshOnly(options), 'dbName', 'authdb');
  }
  /** @type {(command: Doc, options?: Doc) => Doc} */
  _read(command, options) {
    if (!__host.legacy && options?.explain) rejectOptions(options, 'explain');
    else rejectOptions(options);
    if (options) this._rejectOtherDatabase(command, options);
    const writes = command.pipeline?.some((/** @type {Doc} */ stage) => stage.$out || stage.$merge);
    const takesConcern = CONCERNED.includes(Object.keys(command)[0]) && !this._session?._inTransaction();
    const given = options?.readConcern ?? this._mongo._readConcern;
    const readConcern = { ...(typeof given === 'string' ? { level: given } : given), ...this._session?._causality() };
    const fields = takesConcern && Object.keys(readConcern).length > 0 && { readConcern };
    if (writes) return checked(this._write({ ...command, ...(mongoshOnly(options)?.readConcern && fields) }, options));
    const reply = this._run({ ...command, ...fields }, { preference: this._mongo._preference(options), isRead: true, options });
    // A cursor does this for each batch.
    return reply.cursor ? reply : withoutRaw(reply, options);
  }
  /** @type {(options?: Doc) => Doc | undefined} */
  _writeConcern(options) {
    const given = options?.writeConcern ?? options;
    const concern = pick(
      { ...given, j: given?.j ?? given?.journal ?? mongoshOnly(given)?.fsync, wtimeout: given?.wtimeout ?? given?.wtimeoutMS },
      ['w', 'j', 'wtimeout'],
    );
    return Object.keys(concern).length > 0 ? concern : this._mongo._writeConcern;
  }
  /** @type {(command: Doc, options?: Doc, route?: Route) => Doc} */
  _write(command, options, route) {
    rejectOptions(options, 'explain');
    if (options) this._rejectOtherDatabase(command, options);
    checkKeys(command, options);
    const writeConcern = this._session?._inTransaction() ? undefined : this._writeConcern(options);
    return this._send(
      { ...command, ...(writeConcern && { writeConcern }) },
      { ...route, options, retryable: route?.retryable && writeConcern?.w !== 0 },
    );
  }
  /** @type {(command: Doc, options?: Doc) => Doc} A change of the catalog. */
  _change(command, options) {
    return returned(this._write(command, options));
  }
  /** @type {(command: Doc, verbosity?: any, options?: Doc) => Doc} */
  _explain(command, verbosity, options) {
    const level = typeof verbosity === 'string' ? verbosity : verbosity ? 'allPlansExecution' : 'queryPlanner';
    const route = { preference: this._mongo._preference(options), options: this._mongo._inherited(options) };
    return this._run({ explain: command, verbosity: level }, route);
  }
  /** @type {(target: string | 1, values: any[], verbosity?: any) => any} */
  _aggregate(target, values, verbosity) {
    const [pipeline, options] = Array.isArray(values[0]) ? values : [values];
    const stages = typeof mongoshOnly(options)?.out === 'string' ? [...pipeline, { $out: options.out }] : pipeline;
    const command = { aggregate: target, pipeline: stages, ...pick(options, AGGREGATE_OPTIONS) };
    const cursor = new AggregationCursor(this, command, { ...options?.cursor, ...options });
    // mongosh also explains for `explain: false`, and runs the plans for `explain: true`.
    const level =
      verbosity ??
      (!__host.legacy ? options?.explain : options?.explain === true ? 'queryPlanner' : options?.explain || undefined);
    if (level != null) return cursor.explain(level);
    // A pipeline that writes runs even if the script ignores the cursor.
    if (pipeline.at(-1)?.$out || pipeline.at(-1)?.$merge) cursor.hasNext();
    return cursor;
  }

  getMongo() {
    return this._mongo;
  }
  getName() {
    return this._name;
  }
  getSession() {
    return this._session;
  }
  toString() {
    return this._name;
  }
  [SHOWN]() {
    return this._name;
  }
  /** @param {string} name */
  getSiblingDB(name) {
    return this._session ? this._session.getDatabase(name) : this._mongo.getDB(name);
  }
  /** @param {string} name */
  getSisterDB(name) {
    return this.getSiblingDB(name);
  }
  /** @param {string} name */
  getCollection(name) {
    const collection = this._collections.get(name) ?? new Collection(this, name);
    this._collections.set(name, collection);
    return collection;
  }
  /** @type {(command: string | Doc, options?: Doc) => Doc} */
  runCommand(command, options) {
    required('Database.runCommand', command);
    rejectOptions(mongoshOnly(options));
    const route = { options, ...(options?.readPreference && { preference: this._mongo._preference(options) }) };
    return withoutRaw(returned(this._send(typeof command === 'string' ? { [command]: 1 } : command, route)), options);
  }
  /** @param {string | Doc} command */
  adminCommand(command) {
    return this.getSiblingDB('admin').runCommand(command);
  }
  /** @param {any[]} values */
  aggregate(...values) {
    return this._aggregate(1, values);
  }
  /** @type {(pipeline?: Doc[], options?: Doc) => ChangeStreamCursor} */
  watch(pipeline, options) {
    return new ChangeStreamCursor(this, 1, pipeline, options);
  }

  /** @type {(filter?: Doc, nameOnly?: boolean | Doc, authorizedCollections?: boolean) => Doc[]} */
  getCollectionInfos(filter = {}, nameOnly = false, authorizedCollections = false) {
    const flags =
      typeof nameOnly === 'object' ? pick(nameOnly, ['nameOnly', 'authorizedCollections']) : { nameOnly, authorizedCollections };
    return new Cursor(this, { listCollections: 1, filter, ...flags }, { raw: false }).toArray();
  }
  getCollectionNames() {
    return this.getCollectionInfos({}, true, true)
      .map(info => info.name)
      .sort();
  }
  /** @type {(name: string, options?: Doc) => Doc} */
  createCollection(name, options) {
    required('Database.createCollection', name);
    const given = options !== null && typeof options === 'object' ? options : {};
    const fields = pick(
      given,
      Object.keys(given).filter(option => !NOT_COLLECTION_OPTIONS.includes(option)),
    );
    const reply = this._change({ create: name, ...fields }, this._mongo._inheritedByWrites(given));
    return pick(reply, ['ok', 'errmsg', 'code', 'codeName']);
  }
  /** @type {(name: string, viewOn: string, pipeline: Doc[], options?: Doc) => Doc} */
  createView(name, viewOn, pipeline, options) {
    return this.createCollection(name, {
      viewOn,
      pipeline,
      ...(__host.legacy ? options : pick(options, ['collation', 'writeConcern'])),
    });
  }
  /** @param {Doc} [writeConcern] */
  dropDatabase(writeConcern) {
    const reply = this._change({ dropDatabase: 1 }, writeConcern);
    return reply.ok ? { ok: 1, dropped: this._name } : reply;
  }

  /** @param {any} [options] */
  stats(options) {
    return this.runCommand({ dbStats: 1, ...(typeof options === 'number' ? { scale: options } : options) });
  }
  /** @param {number} [scale] */
  printCollectionStats(scale) {
    /** @param {string} name A view has no statistics. */
    const statsOf = name => {
      try {
        return this.getCollection(name).stats(scale);
      } catch (/** @type {any} */ error) {
        if (!error.errorResponse) throw error;
        return { ok: 0, errmsg: error.message };
      }
    };
    return report(this.getCollectionNames().map(name => [name, statsOf(name)]));
  }
  hello() {
    return this.runCommand('hello');
  }
  isMaster() {
    const reply = this.runCommand('isMaster');
    return { ...reply, isWritablePrimary: reply.ismaster };
  }
  version() {
    return this.serverBuildInfo().version;
  }
  serverBits() {
    return this.serverBuildInfo().bits;
  }
  serverBuildInfo() {
    return this.adminCommand('buildInfo');
  }
  serverCmdLineOpts() {
    return this.adminCommand('getCmdLineOpts');
  }
  hostInfo() {
    return this.adminCommand('hostInfo');
  }
  listCommands() {
    const { commands } = this.runCommand('listCommands');
    return commands && Object.defineProperty({ ...commands }, 'value', { value: commands });
  }
  /** @param {Doc} [options] */
  serverStatus(options) {
    return this.adminCommand({ serverStatus: 1, ...options });
  }
  /** @param {any} [filter] */
  currentOp(filter) {
    return this.adminCommand({ currentOp: 1, ...(filter === true ? { $all: true } : filter) });
  }
  /** @param {any} op */
  killOp(op) {
    return this.adminCommand({ killOp: 1, op });
  }
  fsyncLock() {
    return this.adminCommand({ fsync: 1, lock: true });
  }
  fsyncUnlock() {
    return this.adminCommand('fsyncUnlock');
  }
  /** @param {string} [message] */
  rotateCertificates(message) {
    return this.adminCommand({ rotateCertificates: 1, ...pick({ message }, ['message']) });
  }
  /** @param {Doc} [options] */
  shutdownServer(options) {
    try {
      return this.getSiblingDB('admin')._run({ shutdown: 1, ...options });
    } catch (/** @type {any} */ error) {
      // The server closes the connection instead of replying.
      if (error.name !== 'MongoNetworkError') throw error;
    }
    print('server should be down...');
  }
  getProfilingStatus() {
    return this.runCommand({ profile: -1 });
  }
  getProfilingLevel() {
    return this.getProfilingStatus().was;
  }
  /** @type {(profile: number, options?: any) => Doc} */
  setProfilingLevel(profile, options) {
    return this.runCommand({ profile, ...(typeof options === 'number' ? { slowms: options } : options) });
  }
  getLogComponents() {
    return this.adminCommand({ getParameter: 1, logComponentVerbosity: 1 }).logComponentVerbosity;
  }
  /** @type {(verbosity: number, component?: string) => Doc} */
  setLogLevel(verbosity, component) {
    const path = component?.split('.') ?? [];
    const logComponentVerbosity = path.reduceRight((inner, name) => ({ [name]: inner }), /** @type {Doc} */ ({ verbosity }));
    return this.adminCommand({ setParameter: 1, logComponentVerbosity });
  }
  setSecondaryOk() {
    this._mongo.setSecondaryOk();
  }
  setSlaveOk() {
    this._mongo.setSecondaryOk();
  }

  getReplicationInfo() {
    const oplog = this.getSiblingDB('local').getCollection('oplog.rs');
    const [first, last] = [1, -1].map($natural => oplog.findOne({}, { ts: 1 }, { sort: { $natural }, raw: false })?.ts.t);
    if (first === undefined) throw invalid('the oplog is empty, or this server is not a member of a replica set');
    const { maxSize, size } = oplog.stats();
    const timeDiff = last - first;
    const [configuredLogSizeMB, used] = [maxSize, size].map(bytes => Number(bytes) / 2 ** 20);
    const sizes = { configuredLogSizeMB, logSizeMB: Math.max(configuredLogSizeMB, used), usedMB: Math.ceil(used * 100) / 100 };
    const [tFirst, tLast, now] = [new Date(first * 1000), new Date(last * 1000), new Date()].map(String);
    return { ...sizes, timeDiff, timeDiffHours: Math.round(timeDiff / 36) / 100, tFirst, tLast, now };
  }
  printReplicationInfo() {
    const { configuredLogSizeMB, logSizeMB, timeDiff, timeDiffHours, tFirst, tLast, now } = this.getReplicationInfo();
    return report([
      ['actual oplog size', `${logSizeMB} MB`],
      ['configured oplog size', `${configuredLogSizeMB} MB`],
      ['log length start to end', `${timeDiff} secs (${timeDiffHours} hrs)`],
      ['oplog first event time', tFirst],
      ['oplog last event time', tLast],
      ['now', now],
    ]);
  }
  printSecondaryReplicationInfo() {
    /** @type {Doc[]} */
    const members = this.getSiblingDB('admin')._run({ replSetGetStatus: 1 }).members;
    const newest = Math.max(...members.map(member => Number(member.optimeDate ?? 0)));
    /** @type {(member: Doc) => Doc} */
    function progress({ optimeDate, stateStr }) {
      if (!(Number(optimeDate) > 0)) return { 'no replication info, yet.  State': stateStr };
      const seconds = (newest - optimeDate) / 1000;
      return {
        syncedTo: String(optimeDate),
        replLag: `${seconds} secs (${Math.round(seconds / 36) / 100} hrs) behind the primary `,
      };
    }
    return report(
      members
        .filter(member => !['PRIMARY', 'ARBITER'].includes(member.stateStr))
        .map(member => [`source: ${member.name}`, progress(member)]),
    );
  }
}
for (const [name, value] of Object.entries(USER_METHODS))
  Object.defineProperty(Database.prototype, name, { value, writable: true });
lacks(
  Database.prototype,
  'db.',
  `checkMetadataConsistency cloneCollection cloneDatabase commandHelp copyDatabase createEncryptedCollection
  getLastError getLastErrorObj printShardingStatus printSlaveReplicationInfo`,
);
