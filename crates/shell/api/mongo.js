// `Mongo` and its sessions: read preferences, retryable writes and transactions, as in mongodb/specifications.

import { conversionsOf } from './codec.js';
import { ChangeStreamCursor } from './cursor.js';
import { Database } from './database.js';
import { checked, invalid, lacks, named, pick, serverError, unsupported } from './errors.js';
import { settled } from './runtime.js';
import { Long, SHOWN, UUID } from './types.js';

/**
 * How a command is sent.
 * @typedef {object} Route
 * @property {string} [preference] The read preference; the default is the primary.
 * @property {string} [member] Like `preference`, for a command that continues a cursor and does not state it.
 * @property {boolean} [isRead] A read is retried once after a failover.
 * @property {boolean} [retryable] The command is a write that a transaction number makes safe to retry.
 * @property {Doc} [options] The operation's options, some of which change the conversion of values.
 * @property {Batch} [batch]
 * @property {Session} [session]
 */

const READ_PREFERENCES = ['primary', 'primaryPreferred', 'secondary', 'secondaryPreferred', 'nearest'];
/** The options of a connection string that change how mongosh reads or stores values, and the setting that does. */
const VALUE_OPTIONS = { ignoreUndefined: true, promoteValues: false, promoteBuffers: true, bsonRegExp: true, raw: true };
const TRANSACTION_RETRY_MILLISECONDS = 120_000;
const MAX_TIME_EXPIRED = 50;

/**
 * Gives a failed login the code that scripts test for.
 * @type {<T>(connect: () => T) => T}
 */
function authenticating(connect) {
  try {
    return connect();
  } catch (/** @type {any} */ error) {
    if (error.name !== 'AuthenticationError') throw error;
    throw serverError({ ok: 0, errmsg: error.message, code: 18, codeName: 'AuthenticationFailed' });
  }
}

export class Mongo {
  #link;
  #readPreference;
  /** @type {Doc | undefined} The fields that declare a version of the Stable API. */
  #api;
  /** Those of `VALUE_OPTIONS` that are set. */
  #valueOptions;
  /** The session of retryable writes outside explicit sessions. */
  #session = new Session(this);
  /** @type {boolean | undefined} */
  #isReplicated;
  /** @type {Map<string, Database>} */
  #databases = new Map();

  /**
   * @param {string} [address]
   * @param {Doc} [encryption]
   * @param {Doc} [options]
   */
  constructor(address, encryption, options) {
    if (encryption) throw unsupported('client-side encryption');
    const { api } = options ?? {};
    const declared = api ? { apiVersion: api.version ?? api, apiStrict: api.strict, apiDeprecationErrors: api.deprecationErrors } : __host;
    if (declared.apiVersion) this.#api = pick(declared, ['apiVersion', 'apiStrict', 'apiDeprecationErrors']);
    const link = (this.#link = authenticating(() => __host.connect(address)));
    if (link.option('readPreferenceTags')) throw unsupported('readPreferenceTags');
    this.#valueOptions = Object.entries(VALUE_OPTIONS).filter(([name, value]) => !__host.legacy && link.option(name) === `${value}`);
    // Any other text would store nulls that the user did not want.
    if (!__host.legacy && !['true', 'false'].includes(link.option('ignoreUndefined') ?? 'false'))
      throw named('MongoParseError', 'ignoreUndefined must be either "true" or "false"');
    this.#readPreference = link.option('readPreference') ?? 'primary';
    const [w, journal, wtimeout, level] = ['w', 'journal', 'wtimeoutMS', 'readConcernLevel'].map(name => link.option(name));
    const concern = pick(
      { w: w && /^\d+$/.test(w) ? Number(w) : w, j: journal && journal === 'true', wtimeout: wtimeout && Number(wtimeout) },
      ['w', 'j', 'wtimeout'],
    );
    /** @type {Doc | undefined} */
    this._writeConcern = Object.keys(concern).length > 0 ? concern : undefined;
    /** @type {Doc | undefined} */
    this._readConcern = level ? { level } : undefined;
    this._defaultDatabase = link.database;
    this._isDirect = link.isDirect;
  }

  /** @param {Doc} login */
  _logIn(login) {
    authenticating(() => this.#link.logIn(login));
    // A session belongs to one user.
    this.#session = new Session(this);
  }

  /** @type {(options?: Doc) => string} */
  _preference(options) {
    const given = options?.readPreference ?? this.#readPreference;
    const mode = given.mode ?? given;
    if (given.tags?.length > 0) throw unsupported('a read preference with tags');
    if (!READ_PREFERENCES.includes(mode)) throw invalid(`Invalid read preference mode ${JSON.stringify(mode)}`);
    return mode;
  }

  /** A standalone server has no retryable writes, and a member has none before `rs.initiate()`. */
  #retriesWrites() {
    if (this.#link.option('retryWrites') === 'false') return false;
    if (this.#isReplicated !== undefined) return this.#isReplicated;
    const hello = this._send('admin', { hello: 1 }, { isRead: true });
    if (!hello.isreplicaset) this.#isReplicated = Boolean(hello.setName) || hello.msg === 'isdbgrid';
    return this.#isReplicated ?? false;
  }

  /**
   * An operation's options, with those of the connection string as defaults. As in mongosh, `runCommand` does not inherit them.
   * @type {(options?: Doc) => Doc | undefined}
   */
  _inherited(options) {
    if (this.#valueOptions.length === 0) return options;
    return { ...options, ...Object.fromEntries(this.#valueOptions.filter(([name]) => options?.[name] == null)) };
  }

  /**
   * Like `_inherited`, but without the conversions of the reply, so that its counts and error codes stay numbers.
   * @type {(options?: Doc) => Doc | undefined}
   */
  _inheritedByWrites(options) {
    return this._inherited(options)?.ignoreUndefined ? { ...options, ignoreUndefined: true } : options;
  }

  /** @type {(database: string, command: Doc, route: Route) => Doc} */
  _send(database, command, { preference, member, isRead, retryable, options, batch, session }) {
    const fields = new Map(command instanceof Map ? command : Object.entries(command));
    const inTransaction = session?._inTransaction() ?? false;
    const isNumbered = !inTransaction && Boolean(retryable) && this.#retriesWrites();
    const readPreference = inTransaction ? 'primary' : (member ?? preference ?? 'primary');
    // A direct connection reads from its server, whatever that server's role.
    const mode = readPreference === 'primary' && this._isDirect ? 'primaryPreferred' : readPreference;
    const added = {
      ...(session ?? (isNumbered ? this.#session : undefined))?._fields(isNumbered),
      ...(mode !== 'primary' && !member && !inTransaction && { $readPreference: { mode } }),
      ...this.#api,
    };
    for (const [name, value] of Object.entries(added)) if (!fields.has(name)) fields.set(name, value);
    const isEnd = fields.has('commitTransaction') || fields.has('abortTransaction');
    try {
      const request = {
        database,
        command: fields,
        batch,
        readPreference,
        retryable: inTransaction ? isEnd : isNumbered || Boolean(isRead),
        ...(options && conversionsOf(options)),
      };
      const reply = authenticating(() => this.#link.send(request));
      session?._observe(reply);
      return reply;
    } catch (/** @type {any} */ error) {
      if (inTransaction && ['MongoNetworkError', 'MongoServerSelectionError'].includes(error.name)) {
        error.errorLabels = [isEnd ? 'UnknownTransactionCommitResult' : 'TransientTransactionError'];
        error.hasErrorLabel = (/** @type {string} */ label) => error.errorLabels.includes(label);
      }
      throw error;
    }
  }

  /** @param {string} name */
  getDB(name) {
    const database = this.#databases.get(name) ?? new Database(this, name);
    this.#databases.set(name, database);
    return database;
  }
  /** @param {string} namespace */
  getCollection(namespace) {
    const [database, ...parts] = namespace.split('.');
    return this.getDB(database).getCollection(parts.join('.'));
  }
  /** @param {Doc} [options] */
  getDBs(options) {
    return this.getDB('admin')._read({ listDatabases: 1, ...options });
  }
  /** @type {(options?: Doc) => string[]} */
  getDBNames(options) {
    return this.getDBs({ nameOnly: true, ...options }).databases.map((/** @type {Doc} */ database) => database.name);
  }
  /** @type {(pipeline?: Doc[], options?: Doc) => ChangeStreamCursor} */
  watch(pipeline, options) {
    return new ChangeStreamCursor(this.getDB('admin'), 1, pipeline, { ...options, allChangesForCluster: true });
  }
  /** @param {Doc} [options] */
  startSession(options) {
    return new Session(this, options);
  }
  close() {
    this.#link.close();
  }
  getURI() {
    return this.#link.uri;
  }
  toString() {
    return this.getURI();
  }
  [SHOWN]() {
    return this.getURI();
  }

  getReadPrefMode() {
    return this.#readPreference;
  }
  getReadPref() {
    return { mode: this.#readPreference };
  }
  /** @type {(mode: string, tags?: Doc[]) => void} */
  setReadPref(mode, tags) {
    this.#readPreference = this._preference({ readPreference: { mode, tags } });
  }
  setSecondaryOk() {
    if (this.#readPreference === 'primary') this.setReadPref('primaryPreferred');
  }
  setSlaveOk() {
    this.setSecondaryOk();
  }
  getReadConcern() {
    return this._readConcern?.level;
  }
  /** @param {string} level */
  setReadConcern(level) {
    this._readConcern = { level };
  }
  getWriteConcern() {
    return this._writeConcern;
  }
  /** @type {(w: any, wtimeout?: number, j?: boolean) => void} */
  setWriteConcern(w, wtimeout, j) {
    this._writeConcern = this.getDB('admin')._writeConcern(typeof w === 'object' ? w : { w, wtimeout, j });
  }
}
lacks(
  Mongo.prototype,
  'Mongo.',
  'bulkWrite convertShardKeyToHashed getClientEncryption getKeyVault isCausalConsistency setCausalConsistency',
);

export class Session {
  id = { id: new UUID() };
  #mongo;
  #options;
  #number = 0;
  /** @type {'none' | 'starting' | 'open' | 'committed' | 'empty' | 'ended'} `empty` is a commit without statements. */
  #state = 'none';
  /** @type {Doc} */
  #transaction = {};
  /** @type {Doc} */
  #times = {};

  /**
   * @param {Mongo} mongo
   * @param {Doc} [options]
   */
  constructor(mongo, options = {}) {
    if (options.snapshot) throw unsupported('a snapshot session');
    this.#mongo = mongo;
    this.#options = options;
  }

  _inTransaction() {
    return this.#state === 'starting' || this.#state === 'open';
  }
  _causality() {
    return this.#options.causalConsistency === false
      ? {}
      : pick({ afterClusterTime: this.getOperationTime() }, ['afterClusterTime']);
  }
  /** @param {Doc} reply */
  _observe(reply) {
    if (reply.operationTime) this.advanceOperationTime(reply.operationTime);
    const time = reply.$clusterTime;
    // The option `promoteLongs` may have changed the type that the server expects back.
    const keyId = time?.signature?.keyId;
    if (keyId !== undefined && !(keyId instanceof Long))
      this.advanceClusterTime({ ...time, signature: { ...time.signature, keyId: new Long(keyId) } });
    else if (time) this.advanceClusterTime(time);
  }
  /** @type {(isRetryableWrite: boolean) => Doc} The session's fields for its next command. */
  _fields(isRetryableWrite) {
    if (this.#state === 'ended') throw named('MongoExpiredSessionError', 'Use of expired sessions is not permitted');
    const session = { lsid: this.id, ...pick(this.#times, ['$clusterTime']) };
    if (!this._inTransaction()) {
      this.#state = 'none';
      return { ...session, ...(isRetryableWrite && { txnNumber: new Long(++this.#number) }) };
    }
    const given = this.#transaction.readConcern ?? this.#mongo._readConcern;
    const readConcern = { ...(typeof given === 'string' ? { level: given } : given), ...this._causality() };
    const start = this.#state === 'starting' && { startTransaction: true, readConcern };
    this.#state = 'open';
    return { ...session, txnNumber: new Long(this.#number), autocommit: false, ...start };
  }

  /** @param {string} name */
  getDatabase(name) {
    return new Database(this.#mongo, name, this);
  }
  getOptions() {
    return this.#options;
  }
  getOperationTime() {
    return this.#times.operationTime;
  }
  getClusterTime() {
    return this.#times.$clusterTime;
  }
  /** @param {Long} time */
  advanceOperationTime(time) {
    if (time.compare(this.getOperationTime() ?? 0) > 0) this.#times.operationTime = time;
  }
  /** @param {Doc} time */
  advanceClusterTime(time) {
    if (time.clusterTime.compare(this.getClusterTime()?.clusterTime ?? 0) > 0) this.#times.$clusterTime = time;
  }
  hasEnded() {
    return this.#state === 'ended';
  }
  endSession() {
    if (this._inTransaction()) this.abortTransaction();
    if (!this.hasEnded()) this.#mongo._send('admin', { endSessions: [this.id] }, {});
    this.#state = 'ended';
  }

  /** @param {Doc} [options] */
  startTransaction(options) {
    if (this._inTransaction()) throw named('MongoTransactionError', 'Transaction already in progress');
    if (this.hasEnded()) throw named('MongoExpiredSessionError', 'Use of expired sessions is not permitted');
    this.#transaction = {
      ...pick(this.#options, ['readConcern', 'writeConcern', 'maxCommitTimeMS']),
      ...this.#options.defaultTransactionOptions,
      ...options,
    };
    this.#number++;
    this.#state = 'starting';
  }
  /** @type {(command: Doc, concern?: Doc) => Doc} */
  #finish(command, concern) {
    const admin = this.getDatabase('admin');
    const writeConcern = { ...admin._writeConcern(this.#transaction), ...concern };
    return admin._send({ ...command, ...(Object.keys(writeConcern).length > 0 && { writeConcern }) });
  }
  commitTransaction() {
    if (this.#state === 'none' || this.hasEnded()) throw named('MongoTransactionError', 'No transaction started');
    if (this.#state === 'starting' || this.#state === 'empty') {
      this.#state = 'empty';
      return;
    }
    // A repeated commit must not be acknowledged by a primary that is about to be deposed.
    const concern = this.#state === 'committed' ? { w: 'majority' } : undefined;
    this.#state = 'open';
    try {
      checked(
        this.#finish({ commitTransaction: 1, ...pick({ maxTimeMS: this.#transaction.maxCommitTimeMS }, ['maxTimeMS']) }, concern),
      );
    } finally {
      this.#state = 'committed';
    }
  }
  abortTransaction() {
    if (!this._inTransaction()) throw named('MongoTransactionError', 'No transaction started');
    try {
      if (this.#state === 'open') this.#finish({ abortTransaction: 1 });
    } catch {
      // The server aborts an abandoned transaction itself.
    }
    this.#state = 'none';
  }
  /** @type {(body: (session: Session) => any, options?: Doc) => any} */
  withTransaction(body, options) {
    const deadline = Date.now() + TRANSACTION_RETRY_MILLISECONDS;
    /** @type {(error: any, ...labels: string[]) => boolean} */
    const retries = (error, ...labels) => Date.now() < deadline && labels.some(label => error?.hasErrorLabel?.(label));
    for (;;) {
      this.startTransaction(options);
      try {
        const result = settled(body(this));
        for (let isDone = !this._inTransaction(); !isDone;) {
          try {
            this.commitTransaction();
            isDone = true;
          } catch (/** @type {any} */ error) {
            if (error.code === MAX_TIME_EXPIRED || !retries(error, 'UnknownTransactionCommitResult', 'RetryableWriteError'))
              throw error;
          }
        }
        return result;
      } catch (error) {
        if (this._inTransaction()) this.abortTransaction();
        if (!retries(error, 'TransientTransactionError')) throw error;
      }
    }
  }
  [SHOWN]() {
    return this.id;
  }
}
lacks(Session.prototype, 'Session.', 'bulkWrite');
