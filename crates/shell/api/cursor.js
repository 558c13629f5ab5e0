// Cursors. The command runs when the first document is needed.

/** @import { Database } from './database.js' */
import { withoutRaw } from './codec.js';
import { invalid, lacks, named, noteUnknownNames, pick, rejectOptions } from './errors.js';
import { PRINTED, textOf } from './output.js';
import { settled } from './runtime.js';
import { tojson, tojsononeline } from './tojson.js';
import { Long, SHOWN } from './types.js';

/** The settings of `config.get` and `config.set`. */
export const settings = { displayBatchSize: 20 };

/** @type {{cursor?: {[PRINTED]: () => string}}} The cursor that `it` continues. */
export const last = {};

export class Cursor {
  /** @type {any[]} */
  #batch = [];
  #position = 0;
  /** @type {Long | undefined} Undefined until the command has run. */
  #id;
  #namespace = '';
  /** @type {((document: any) => any)[]} */
  #transforms = [];
  #isPretty = false;
  /** @type {any[] | undefined} */
  #all;

  /**
   * @param {Database} db
   * @param {Doc} command
   * @param {Doc} [options]
   */
  constructor(db, command, options) {
    rejectOptions(options);
    this._db = db;
    this._command = command;
    /** @type {Doc} */
    this._options = __host.legacy
      ? pick(options, ['readPreference', 'readConcern', 'writeConcern', 'batchSize', 'maxAwaitTimeMS'])
      : { ...db._mongo._inherited(options) };
    /** @type {string | undefined} Set by `collection.explain()`. */
    this._verbosity = undefined;
  }

  /** @type {(fields: Doc, target?: Doc) => this} */
  _set(fields, target = this._command) {
    if (this.#id) throw named('MongoCursorInUseError', 'Cursor is already initialized');
    Object.assign(target, fields);
    return this;
  }
  /** The reply to the command. */
  _open() {
    return this._db._read({ ...this._command, cursor: pick(this._options, ['batchSize']) }, this._options);
  }
  /** @param {Doc} reply */
  _receive({ cursor }) {
    const { firstBatch, nextBatch } = withoutRaw(cursor, this._options);
    this.#batch = firstBatch ?? nextBatch;
    this.#position = 0;
    this.#id = new Long(cursor.id);
    this.#namespace = cursor.ns;
  }
  /** Runs the command, or one `getMore`. */
  _fetch() {
    if (!this.#id) {
      // A later `setReadPref` must not redirect this cursor.
      this._options.readPreference = this._db._mongo._preference(this._options);
      return this._receive(this._open());
    }
    const { batchSize, maxAwaitTimeMS } = this._options;
    const limits = pick({ batchSize: batchSize || undefined, maxTimeMS: maxAwaitTimeMS }, ['batchSize', 'maxTimeMS']);
    this._receive(this._db._run({ getMore: this.#id, collection: this.#collection(), ...limits }, this.#route()));
  }
  #collection() {
    return this.#namespace.slice(this.#namespace.indexOf('.') + 1);
  }
  /** Later commands go to the member that has the cursor. */
  #route() {
    return { member: this._options.readPreference, options: this._options };
  }
  /** Whether an empty batch does not mean that more follows at once. */
  _isTailable() {
    return Boolean(this._command.tailable);
  }

  objsLeftInBatch() {
    return this.#batch.length - this.#position;
  }
  #hasLastBatch() {
    return this.#id?.isZero() ?? false;
  }
  /** Scripts for mongosh read until this is true. */
  isClosed() {
    return __host.legacy ? this.#hasLastBatch() : this.isExhausted();
  }
  isExhausted() {
    return this.#hasLastBatch() && this.objsLeftInBatch() === 0;
  }
  hasNext() {
    while (this.objsLeftInBatch() === 0 && !this.#hasLastBatch()) this._fetch();
    return this.objsLeftInBatch() > 0;
  }
  /** Whether a document is available without waiting for a tailable cursor. */
  #isReady() {
    if (!this._isTailable()) return this.hasNext();
    if (this.objsLeftInBatch() === 0 && !this.#hasLastBatch()) this._fetch();
    return this.objsLeftInBatch() > 0;
  }
  _take() {
    return this.#transforms.reduce((document, transform) => settled(transform(document)), this.#batch[this.#position++]);
  }
  next() {
    return this.hasNext() ? this._take() : null;
  }
  tryNext() {
    return this.#isReady() ? this._take() : null;
  }
  *[Symbol.iterator]() {
    while (this.hasNext()) yield this._take();
  }
  toArray() {
    // The legacy shell keeps the array, for `length()` and `cursor[0]`.
    return __host.legacy ? (this.#all ??= [...this]) : [...this];
  }
  toJSON() {
    return this.toArray();
  }
  /** @param {(document: any) => any} visit Returns `false` to stop. */
  forEach(visit) {
    for (const document of this) if (settled(visit(document)) === false && !__host.legacy) break;
  }
  /** @param {(document: any) => any} transform */
  map(transform) {
    this.#transforms.push(transform);
    return __host.legacy ? this.toArray() : this;
  }
  itcount() {
    let count = 0;
    for (; this.#isReady(); count++) this._take();
    return count;
  }
  close() {
    if (this.#id && !this.#hasLastBatch()) this._db._send({ killCursors: this.#collection(), cursors: [this.#id] }, this.#route());
    this.#id = new Long(0);
    this.#position = this.#batch.length;
  }
  pretty() {
    this.#isPretty = true;
    return this;
  }
  disableBlockWarnings() {
    return this;
  }
  /** @param {number} batchSize */
  batchSize(batchSize) {
    return this._set({ batchSize }, this._options);
  }
  /** @param {number} maxTimeMS */
  maxTimeMS(maxTimeMS) {
    return this._set({ maxTimeMS });
  }
  /** @param {any} [verbosity] */
  explain(verbosity) {
    const cursor = 'aggregate' in this._command && { cursor: {} };
    return this._db._explain({ ...this._command, ...cursor }, verbosity, this._options);
  }

  /** @returns {any} */
  [SHOWN]() {
    return `[${this.constructor.name}]`;
  }
  /** @param {boolean} [expand] */
  [PRINTED](expand) {
    if (this._verbosity) return textOf(this.explain(this._verbosity), expand);
    last.cursor = this;
    const page = [];
    while (page.length < settings.displayBatchSize && this.#isReady()) page.push(this._take());
    const lines = __host.legacy
      ? page.map(it => (this.#isPretty ? tojson(it) : tojsononeline(it)))
      : page.length > 0
        ? [textOf(page, expand)]
        : [];
    const hasMore = this._isTailable() ? !this.isExhausted() : this.hasNext();
    return [...lines, ...(hasMore ? ['Type "it" for more'] : [])].join('\n');
  }
}

noteUnknownNames(Cursor.prototype, (cursor, name) => {
  if (!__host.legacy) return undefined;
  return name === 'length' ? () => cursor.toArray().length : /^\d+$/.test(name) ? cursor.toArray()[name] : undefined;
});

export const AGGREGATE_OPTIONS = ['allowDiskUse', 'bypassDocumentValidation', 'collation', 'comment', 'hint', 'let', 'maxTimeMS'];

export class AggregationCursor extends Cursor {
  /** @param {Doc} stage */
  #append(stage) {
    return this._set({ pipeline: [...this._command.pipeline, stage] });
  }
  /** @param {Doc} $project */
  projection($project) {
    return this.#append({ $project });
  }
  /** @param {Doc} $sort */
  sort($sort) {
    return this.#append({ $sort });
  }
  /** @param {number} $skip */
  skip($skip) {
    return this.#append({ $skip });
  }
  /** @param {number} $limit */
  limit($limit) {
    return this.#append({ $limit });
  }
}

/** @type {Record<number, string>} The flags of `DBQuery.Option`. */
export const FIND_FLAGS = { 2: 'tailable', 16: 'noCursorTimeout', 32: 'awaitData', 128: 'allowPartialResults' };

/**
 * A sort specification in any of the forms that drivers accept.
 * @type {(sort: any) => Doc}
 */
export function sortOf(sort) {
  if (sort != null && typeof sort !== 'string' && typeof sort !== 'object') throw invalid(`Invalid sort format: ${sort}`);
  /** @type {Doc} */
  const directions = { __proto__: null, asc: 1, ascending: 1, 1: 1, desc: -1, descending: -1, '-1': -1 };
  const isOnePair =
    Array.isArray(sort) && sort.length === 2 && typeof sort[0] === 'string' && directions[String(sort[1]).toLowerCase()];
  const isList = Array.isArray(sort) || sort instanceof Map;
  const pairs = typeof sort === 'string' || isOnePair ? [sort] : isList ? [...sort] : Object.entries(sort ?? {});
  const fields = pairs.map(pair => (typeof pair === 'string' ? [pair, 1] : pair));
  // A Map keeps the order of fields with numeric names.
  return new Map(fields.map(([name, direction]) => [name, directions[String(direction).toLowerCase()] ?? direction]));
}

export class FindCursor extends Cursor {
  _open() {
    return this._db._read({ ...this._command, ...pick(this._options, ['batchSize']) }, this._options);
  }
  /** @param {number} limit A negative limit asks for a single batch. */
  limit(limit) {
    // Otherwise, a missing limit would select every document.
    if (!__host.legacy && typeof limit !== 'number' && Number.isNaN(Number(limit ?? NaN)))
      throw named('MongoInvalidArgumentError', 'Operation "limit" requires an integer');
    if (!this._options.singleBatch) delete this._command.singleBatch;
    return this._set({ limit: Math.abs(limit), ...(limit < 0 && { singleBatch: true }) });
  }
  /** @param {any} sort */
  sort(sort) {
    return this._set({ sort: sortOf(sort) });
  }
  /** @param {Doc | string[]} [fields] */
  projection(fields) {
    const projection = Array.isArray(fields) ? Object.fromEntries((fields.length > 0 ? fields : ['_id']).map(name => [name, 1])) : fields;
    return this._set(projection == null ? {} : { projection });
  }
  /** @param {Doc} [options] */
  tailable(options) {
    return this._set({ tailable: true, ...pick(options, ['awaitData']) });
  }
  /** @param {number} flag */
  addOption(flag) {
    if (!FIND_FLAGS[flag]) throw invalid(`Unknown flag option number: ${flag}`);
    return this._set({ [FIND_FLAGS[flag]]: true });
  }
  /** @param {number} maxAwaitTimeMS */
  maxAwaitTimeMS(maxAwaitTimeMS) {
    return this._set({ maxAwaitTimeMS }, this._options);
  }
  /** @param {string} level */
  readConcern(level) {
    return this._set({ readConcern: { level } }, this._options);
  }
  /** @type {(mode: string, tags?: Doc[]) => this} */
  readPref(mode, tags) {
    return this._set({ readPreference: { mode, tags } }, this._options);
  }
  /** The legacy shell ignores `skip` and `limit` unless asked. */
  count(appliesLimits = false) {
    const { find, filter } = this._command;
    const fields = pick(this._command, [
      'hint',
      'collation',
      'maxTimeMS',
      ...(appliesLimits || !__host.legacy ? ['skip', 'limit'] : []),
    ]);
    return Number(this._db._read({ count: find, query: filter, ...fields }, this._options).n);
  }
  size() {
    return this.count(true);
  }
  finish() {
    return this.explain(this._verbosity);
  }
}

const FIND_SWITCHES = ['allowDiskUse', 'allowPartialResults', 'noCursorTimeout', 'returnKey', 'showRecordId'];
const FIND_VALUES = ['collation', 'comment', 'hint', 'max', 'min', 'skip'];
export const FIND_OPTIONS = [...FIND_SWITCHES, ...FIND_VALUES, 'awaitData', 'let', 'maxTimeMS', 'singleBatch', 'tailable'];
for (const name of [...FIND_SWITCHES, ...FIND_VALUES]) {
  /** @type {(this: FindCursor, argument?: any) => FindCursor} */
  const value = function (argument) {
    return this._set(pick({ [name]: argument ?? (FIND_SWITCHES.includes(name) || null) }, [name]));
  };
  Object.defineProperty(FindCursor.prototype, name, { value });
}
lacks(FindCursor.prototype, 'cursor.', 'maxScan oplogReplay');

const STREAM_STARTS = ['resumeAfter', 'startAfter', 'startAtOperationTime'];

export class ChangeStreamCursor extends Cursor {
  /** @type {Doc | undefined} */
  #token;
  /** @type {Doc | undefined} */
  #batchToken;

  /**
   * @param {Database} db
   * @param {string | 1} target
   * @param {Doc[] | Doc} [pipeline]
   * @param {Doc} [options]
   */
  constructor(db, target, pipeline = [], options = {}) {
    const [stages, all] = Array.isArray(pipeline) ? [pipeline, options] : [[], { ...pipeline, ...options }];
    const $changeStream = pick(all, [
      ...STREAM_STARTS,
      'allChangesForCluster',
      'fullDocument',
      'fullDocumentBeforeChange',
      'showExpandedEvents',
    ]);
    super(
      db,
      {
        aggregate: target,
        pipeline: [{ $changeStream }, ...stages],
        ...pick(all, __host.legacy ? ['collation', 'comment'] : AGGREGATE_OPTIONS),
      },
      { ...all.cursor, ...all },
    );
    // The stream starts now, not at the first read.
    super._fetch();
  }
  _isTailable() {
    return true;
  }
  /** @param {Doc} reply */
  _receive(reply) {
    super._receive(reply);
    this.#batchToken = reply.cursor.postBatchResumeToken;
    if (this.objsLeftInBatch() === 0) this.#token = this.#batchToken ?? this.#token;
  }
  _take() {
    const event = super._take();
    this.#token = (this.objsLeftInBatch() === 0 && this.#batchToken) || event._id;
    return event;
  }
  /** Resumes after a failover. */
  _fetch() {
    try {
      super._fetch();
    } catch (/** @type {any} */ error) {
      const isResumable =
        error.name === 'MongoNetworkError' || Number(error.code) === 43 || error.hasErrorLabel?.('ResumableChangeStreamError');
      if (!isResumable || !this.#token) throw error;
      const [{ $changeStream }] = this._command.pipeline;
      for (const name of STREAM_STARTS) delete $changeStream[name];
      $changeStream.startAfter = this.#token;
      this._receive(this._open());
    }
  }
  getResumeToken() {
    return this.#token;
  }
  /** @returns {string} Events are printed only from `it` on, so that opening a stream consumes none. */
  [PRINTED]() {
    if (last.cursor === this) return super[PRINTED]();
    last.cursor = this;
    return `ChangeStreamCursor on ${this._db}`;
  }
}
