// `db.NAME`

/** @import { Database } from './database.js' */
import { withoutRaw } from './codec.js';
import { ChangeStreamCursor, Cursor, FIND_OPTIONS, FindCursor, sortOf } from './cursor.js';
import { checked, invalid, lacks, mongoshOnly, noteName, pick, rejectOptions, required } from './errors.js';
import { ObjectId, SHOWN } from './types.js';
import {
  Bulk,
  checkUpdate,
  deletion,
  execute,
  executeLegacy,
  hasOperators,
  insertion,
  modification,
  operationOf,
  requireDocument,
} from './writes.js';

const NAMESPACE_NOT_FOUND = 26;
const READ_OPTIONS = ['collation', 'comment', 'hint', 'maxTimeMS'];
const INDEX_OPTIONS =
  `name background unique partialFilterExpression sparse hidden expireAfterSeconds storageEngine collation v weights
  default_language language_override textIndexVersion 2dsphereIndexVersion bits min max bucketSize wildcardProjection`.split(
    /\s+/,
  );

/**
 * Makes every unknown property a collection, as in `db.orders` and `db.system.users`.
 * @type {<T extends object>(target: T, collection: (name: string) => Collection) => T}
 */
export function withCollections(target, collection) {
  return new Proxy(target, {
    get(object, name, receiver) {
      // `await` and `JSON.stringify` probe for the last two.
      if (typeof name !== 'string' || name in object || /^(_|then$|toJSON$)/.test(name))
        return Reflect.get(object, name, receiver);
      noteName(name);
      return collection(name);
    },
  });
}

/** @type {(keys: any, options?: Doc) => Doc} */
function indexOf(keys, options) {
  if (options != null && typeof options !== 'object') throw invalid('The "options" argument must be an object.');
  const key = sortOf(keys);
  // The stored key keeps the BSON type of each direction.
  for (const [name, direction] of Object.entries(keys))
    if (direction?._bsontype && key.has(name) && !__host.legacy) key.set(name, direction);
  return {
    key,
    name: [...key.entries()].flat().join('_'),
    ...pick({ v: mongoshOnly(options)?.version, ...options }, INDEX_OPTIONS),
  };
}

/** @type {(result: Doc) => Doc} */
const updateResult = ({ acknowledged, upsertedIds, matchedCount, modifiedCount, upsertedCount }) =>
  Object.defineProperty(
    { acknowledged, insertedId: upsertedIds[0] ?? null, matchedCount, modifiedCount, upsertedCount },
    'upsertedId',
    { value: upsertedIds[0] },
  );

/** @type {(filter: any) => Doc} */
const filterOf = filter => (filter instanceof ObjectId ? { _id: filter } : (filter ?? {}));

/**
 * The reply to `collStats` as mongosh reports it: sizes are not rounded, and are never a `Long`, which `+` would concatenate.
 * @type {(reply: Doc, scale: number) => Doc}
 */
function scaledStats(reply, scale) {
  if (!(scale > 0)) throw invalid('The scale must be a positive number');
  /** @type {(values: Doc, divisor: number) => Doc} */
  const divided = (values, divisor) => Object.fromEntries(Object.entries(values).map(([name, it]) => [name, Number(it) / divisor]));
  return {
    ok: 1,
    ...pick(reply, ['capped', 'max', 'wiredTiger', 'indexDetails', 'timeseries', 'shards']),
    sharded: reply.sharded ?? false,
    ...divided(pick(reply, ['size']), scale),
    ...divided(pick(reply, ['count', 'numOrphanDocs']), 1),
    ...divided(pick(reply, ['storageSize', 'totalIndexSize', 'totalSize']), scale),
    indexSizes: divided(reply.indexSizes ?? {}, scale),
    avgObjSize: Number(reply.avgObjSize ?? 0),
    ...divided(pick(reply, ['maxSize']), scale),
    ...pick(reply, ['ns', 'nindexes']),
    scaleFactor: scale,
  };
}

export class Collection {
  /**
   * @param {Database} db
   * @param {string} name
   */
  constructor(db, name) {
    if (typeof name !== 'string' || name === '' || name.includes('\0')) throw invalid(`Invalid collection name: ${name}`);
    this._db = db;
    this._name = name;
    return withCollections(this, part => db.getCollection(`${name}.${part}`));
  }
  getDB() {
    return this._db;
  }
  getMongo() {
    return this._db.getMongo();
  }
  getName() {
    return this._name;
  }
  getFullName() {
    return `${this._db}.${this._name}`;
  }
  toString() {
    return this.getFullName();
  }
  [SHOWN]() {
    return this.getFullName();
  }
  /** @type {(name: string, fields?: Doc) => Doc} */
  runCommand(name, fields) {
    return this._db.runCommand(typeof name === 'string' ? { [name]: this._name, ...fields } : name);
  }

  /** @type {(filter?: Doc, projection?: Doc, options?: any, skip?: number) => FindCursor} */
  find(filter, projection, options, skip) {
    if (__host.legacy && typeof options === 'number') options = { limit: options, skip };
    const fields = pick({ ...(mongoshOnly(options)?.timeout === false && { noCursorTimeout: true }), ...options }, FIND_OPTIONS);
    const cursor = new FindCursor(this._db, { find: this._name, filter: filterOf(filter), ...fields }, options);
    cursor.projection(projection || options?.projection);
    if (options?.explain) throw invalid('the option explain is not supported; call explain() on the cursor');
    if (options?.sort) cursor.sort(options.sort);
    return options?.limit ? cursor.limit(options.limit) : cursor;
  }
  /** @type {(filter?: Doc, projection?: Doc, options?: Doc) => Doc | null} */
  findOne(filter, projection, options) {
    return this.find(filter, projection, options).limit(-1).next();
  }
  /** @param {any[]} values A pipeline and options, or stages. */
  aggregate(...values) {
    return this._db._aggregate(this._name, values);
  }
  /** @type {(filter?: Doc, options?: Doc) => number} */
  countDocuments(filter, options) {
    // With these, mongosh returns 0 or a plan instead of the count.
    rejectOptions(mongoshOnly(options), 'explain', ...(typeof options?.out === 'string' ? ['out'] : []));
    const limits = Object.entries(pick(options, ['skip', 'limit'])).map(([name, value]) => ({ [`$${name}`]: value }));
    const pipeline = [{ $match: filter ?? {} }, ...limits, { $group: { _id: 1, n: { $sum: 1 } } }];
    return Number(this.aggregate(pipeline, { ...options, raw: false }).next()?.n ?? 0);
  }
  /** @type {(filter?: Doc, options?: Doc) => Doc} */
  _count(filter, options) {
    return { count: this._name, query: filter ?? {}, ...pick(options, [...READ_OPTIONS, 'skip', 'limit']) };
  }
  /** @type {(filter?: Doc, options?: Doc) => number} */
  count(filter, options) {
    return Number(this._db._read(this._count(filter, options), this.getMongo()._inherited(options)).n);
  }
  /** @param {Doc} [options] */
  estimatedDocumentCount(options) {
    return this.count({}, __host.legacy ? options : { ...options, skip: null, limit: null, hint: null });
  }
  /** @type {(key: string, filter?: Doc, options?: Doc) => Doc} */
  _distinct(key, filter, options) {
    return { distinct: this._name, key, query: filter ?? {}, ...pick(options, READ_OPTIONS) };
  }
  /** @type {(key: string, filter?: Doc, options?: Doc) => any[]} */
  distinct(key, filter, options) {
    return this._db._read(this._distinct(key, filter, options), this.getMongo()._inherited(options)).values;
  }
  /** @type {(pipeline?: Doc[], options?: Doc) => ChangeStreamCursor} */
  watch(pipeline, options) {
    return new ChangeStreamCursor(this._db, this._name, pipeline, options);
  }
  /** @param {any} [verbosity] */
  explain(verbosity = 'queryPlanner') {
    return explainable(this, verbosity);
  }

  /** @type {(document: Doc, options?: Doc) => Doc} */
  insertOne(document, options) {
    required('Collection.insertOne', document);
    const { acknowledged, insertedIds } = execute(this, [insertion(document)], options).single();
    return { acknowledged, insertedId: insertedIds[0] };
  }
  /** @type {(documents: Doc[], options?: Doc) => Doc} */
  insertMany(documents, options) {
    if (!Array.isArray(documents)) throw invalid('Argument "docs" must be an array of documents');
    const { acknowledged, insertedIds } = execute(
      this,
      documents.map(it => insertion(it)),
      options,
    ).bulk();
    return { acknowledged, insertedIds: __host.legacy ? Object.values(insertedIds) : insertedIds };
  }
  /** @type {(documents: Doc | Doc[], options?: Doc) => Doc} */
  insert(documents, options) {
    required('Collection.insert', documents);
    const list = Array.isArray(documents) ? documents : [documents];
    return __host.legacy
      ? executeLegacy(
          this,
          list.map(it => insertion(it)),
          options,
        )
      : this.insertMany(list, options);
  }
  /** @type {(document: Doc, options?: Doc) => Doc} */
  save(document, options) {
    if (document._id === undefined)
      return this.insert(Array.isArray(document) ? document : Object.assign(document, { _id: new ObjectId() }), options);
    return this[__host.legacy ? 'update' : 'replaceOne']({ _id: document._id }, document, { ...options, upsert: true });
  }
  /** @type {(filter: Doc, update: any, options?: Doc) => Doc} */
  updateOne(filter, update, options) {
    return updateResult(execute(this, [modification(filter, update, options, 'one')], options).single());
  }
  /** @type {(filter: Doc, update: any, options?: Doc) => Doc} */
  updateMany(filter, update, options) {
    return updateResult(execute(this, [modification(filter, update, options, 'many')], options).single());
  }
  /** @type {(filter: Doc, replacement: Doc, options?: Doc) => Doc} */
  replaceOne(filter, replacement, options) {
    return updateResult(execute(this, [modification(filter, replacement, options, 'replace')], options).single());
  }
  /** @type {(filter: Doc, update: any, options?: any, multi?: boolean) => Doc} */
  update(filter, update, options, multi) {
    const all = legacyUpdateOptions(options, multi);
    const operations = [legacyUpdate(filter, update, all)];
    return __host.legacy ? executeLegacy(this, operations, all) : updateResult(execute(this, operations, all).single());
  }
  /** @type {(filter: Doc, options: Doc | undefined, mode: 'one' | 'many') => Doc} */
  _delete(filter, options, mode) {
    const operation = deletion(filter, options, mode);
    // The server accepts only the limits 0 and 1.
    if (mode === 'many' && typeof options?.limit === 'number' && !__host.legacy) operation.item.limit = options.limit;
    return pick(execute(this, [operation], options).single(), ['acknowledged', 'deletedCount']);
  }
  /** @type {(filter: Doc, options?: Doc) => Doc} */
  deleteOne(filter, options) {
    return this._delete(filter, options, 'one');
  }
  /** @type {(filter: Doc, options?: Doc) => Doc} */
  deleteMany(filter, options) {
    return this._delete(filter, options, 'many');
  }
  /** @type {(filter: Doc, options?: any) => Doc} */
  remove(filter, options) {
    required('Collection.remove', filter);
    const [selector, mode] = [filter instanceof ObjectId ? { _id: filter } : filter, removeMode(options)];
    return __host.legacy
      ? executeLegacy(this, [deletion(selector, options, mode)], options)
      : this._delete(selector, options, mode);
  }
  /** @type {(models: Doc[], options?: Doc) => Doc} */
  bulkWrite(models, options) {
    return execute(
      this,
      models.map(model => operationOf(model, !options?.forceServerObjectId)),
      options,
    ).bulk();
  }
  initializeOrderedBulkOp() {
    return new Bulk(this, true);
  }
  initializeUnorderedBulkOp() {
    return new Bulk(this, false);
  }

  /** @type {(options: Doc) => Doc} */
  _findAndModify(options) {
    // Without a filter, any document would match.
    if (!__host.legacy || options.query != null) requireDocument(options.query, 'The query');
    const { returnDocument, returnNewDocument, returnOriginal, sort, remove, upsert } = options;
    if (!__host.legacy && !remove && !['before', 'after'].includes(returnDocument ?? 'after'))
      throw invalid("returnDocument needs to be either 'before' or 'after'");
    const isNew = returnDocument ? returnDocument === 'after' : (returnNewDocument ?? options.new ?? returnOriginal === false);
    return {
      findAndModify: this._name,
      ...pick(options, [...READ_OPTIONS, 'query', 'remove', 'update', 'arrayFilters', 'let', 'bypassDocumentValidation']),
      ...pick({ fields: options.projection ?? options.fields, sort: sort && sortOf(sort) }, ['fields', 'sort']),
      new: Boolean(isNew) && !remove,
      upsert: __host.legacy ? (upsert ?? false) : upsert === true && !remove,
    };
  }
  /** @type {(options: Doc) => Doc | null} */
  findAndModify(options) {
    const inherited = this.getMongo()._inherited(options);
    const { value } = checked(this._db._write(this._findAndModify(options), inherited, { retryable: true }));
    return withoutRaw({ value }, inherited).value;
  }
  /** @type {(filter: Doc, change: Doc, options?: Doc) => Doc | null} */
  _findOneAnd(filter, change, options) {
    requireDocument(filter, 'The filter');
    // These belong to `findAndModify` alone.
    return this.findAndModify({
      ...options,
      ...mongoshOnly({ fields: null, remove: null, update: null }),
      query: filter,
      ...change,
    });
  }
  /** @type {(filter: Doc, update: any, options?: Doc) => Doc | null} */
  findOneAndUpdate(filter, update, options) {
    checkUpdate(update, false);
    return this._findOneAnd(filter, { update }, options);
  }
  /** @type {(filter: Doc, replacement: Doc, options?: Doc) => Doc | null} */
  findOneAndReplace(filter, replacement, options) {
    checkUpdate(replacement, true);
    return this._findOneAnd(filter, { update: replacement }, options);
  }
  /** @type {(filter: Doc, options?: Doc) => Doc | null} */
  findOneAndDelete(filter, options) {
    return this._findOneAnd(filter, { remove: true }, options);
  }

  /** @type {(keys: Doc[], options?: Doc, commitQuorum?: any) => any} */
  createIndexes(keys, options, commitQuorum = mongoshOnly(options)?.commitQuorum) {
    const indexes = keys.map(key => indexOf(key, options));
    const command = { createIndexes: this._name, indexes, ...pick({ commitQuorum }, ['commitQuorum']) };
    const reply = this._db._change(command, this.getMongo()._inheritedByWrites(options));
    return __host.legacy ? reply : indexes.map(index => index.name);
  }
  /** @type {(keys: Doc, options?: Doc, commitQuorum?: any) => any} */
  createIndex(keys, options, commitQuorum) {
    required('Collection.createIndex', keys);
    const created = this.createIndexes([keys], options, commitQuorum);
    return __host.legacy ? created : created[0];
  }
  /** @type {(keys: Doc, options?: Doc, commitQuorum?: any) => any} */
  ensureIndex(keys, options, commitQuorum) {
    return this.createIndexes([keys], options, commitQuorum);
  }
  /** @returns {Doc[]} */
  getIndexes() {
    return __host.legacy && !this.exists() ? [] : new Cursor(this._db, { listIndexes: this._name }, { raw: false }).toArray();
  }
  getIndexSpecs() {
    return this.getIndexes();
  }
  getIndices() {
    return this.getIndexes();
  }
  getIndexKeys() {
    return this.getIndexes().map(index => index.key);
  }
  /** @param {any} [index] */
  dropIndexes(index = '*') {
    return this._db._change({ dropIndexes: this._name, index });
  }
  /** @param {any} index */
  dropIndex(index) {
    required('Collection.dropIndex', index);
    if (index === '*' || Array.isArray(index)) throw invalid('To drop several indexes, use db.collection.dropIndexes()');
    return this.dropIndexes(index);
  }
  /** @type {(index: any, hidden: boolean) => Doc} */
  _setHidden(index, hidden) {
    return this._db._change({
      collMod: this._name,
      index: { [typeof index === 'string' ? 'name' : 'keyPattern']: index, hidden },
    });
  }
  /** @type {(index: any, hidden?: boolean) => Doc} */
  hideIndex(index, hidden = true) {
    return this._setHidden(index, hidden || !__host.legacy);
  }
  /** @param {any} index */
  unhideIndex(index) {
    return this._setHidden(index, false);
  }

  // The commands for search indexes carry no write concern, because MongoDB rejects one.
  /** @type {(models: Doc[]) => string[]} */
  createSearchIndexes(models) {
    if (!Array.isArray(models)) throw invalid('The search indexes must be an array of {name, type, definition}');
    /** @type {Doc[]} */
    const created = this._db._run({ createSearchIndexes: this._name, indexes: models }).indexesCreated;
    return created.map(index => index.name);
  }
  /** @param {any[]} values `[name], [type], definition`, or one `{name, type, definition}`. */
  createSearchIndex(...values) {
    const last = values.pop();
    required('Collection.createSearchIndex', last);
    const [name, type] = values;
    const isModel = values.length === 0 && last?.definition !== undefined;
    return this.createSearchIndexes([isModel ? last : { ...pick({ name, type }, ['name', 'type']), definition: last }])[0];
  }
  /** @type {(name?: any, options?: Doc) => Doc[]} */
  getSearchIndexes(name, options) {
    if (typeof name === 'object' && name !== null) return this.getSearchIndexes(undefined, name);
    return this.aggregate([{ $listSearchIndexes: pick({ name }, ['name']) }], options).toArray();
  }
  /** @type {(name: string, definition: Doc) => void} */
  updateSearchIndex(name, definition) {
    required('Collection.updateSearchIndex', name);
    this._db._run({ updateSearchIndex: this._name, name, definition });
  }
  /** @param {string} name */
  dropSearchIndex(name) {
    required('Collection.dropSearchIndex', name);
    const reply = this._db._send({ dropSearchIndex: this._name, name });
    if (reply.code !== NAMESPACE_NOT_FOUND) checked(reply);
  }

  exists() {
    return this._db.getCollectionInfos({ name: this._name })[0] ?? null;
  }
  isCapped() {
    return Boolean(this.exists()?.options.capped);
  }
  /** @param {Doc} [options] */
  drop(options) {
    rejectOptions(mongoshOnly(options), 'encryptedFields');
    const reply = this._db._write({ drop: this._name, ...pick(mongoshOnly(options), ['comment', 'maxTimeMS']) }, options);
    return reply.code !== NAMESPACE_NOT_FOUND && Boolean(checked(reply));
  }
  /** @type {(name: string, dropTarget?: boolean) => Doc} */
  renameCollection(name, dropTarget) {
    required('Collection.renameCollection', name);
    const command = { renameCollection: this.getFullName(), to: `${this._db}.${name}`, dropTarget: dropTarget ?? false };
    return pick(this._db.getSiblingDB('admin')._change(command), ['ok', 'errmsg', 'code', 'codeName']);
  }
  /** @param {number} size */
  convertToCapped(size) {
    return this._db._change({ convertToCapped: this._name, size });
  }
  /** @param {any} [options] */
  validate(options = false) {
    return this.runCommand('validate', typeof options === 'object' ? options : { full: options });
  }
  reIndex() {
    return this.runCommand('reIndex');
  }
  /** @param {any} [options] */
  stats(options) {
    const { scale, indexDetails, indexDetailsKey, indexDetailsName } = typeof options === 'number' ? { scale: options } : (options ?? {});
    if (__host.legacy) return this.runCommand('collStats', { scale: scale ?? 1 });
    const reply = this.runCommand('collStats');
    const stats = scaledStats(reply, Number(scale || 1));
    // Scripts can read the fields that mongosh does not list.
    if ('freeStorageSize' in reply) reply.freeStorageSize = Number(reply.freeStorageSize) / stats.scaleFactor;
    for (const [name, value] of Object.entries(reply)) if (!(name in stats)) Object.defineProperty(stats, name, { value, writable: true });
    const hasKey = (/** @type {Doc} */ index) => JSON.stringify(index.key) === JSON.stringify(indexDetailsKey);
    const name = indexDetailsName ?? (indexDetailsKey && this.getIndexes().find(hasKey)?.name);
    if (!indexDetails) delete stats.indexDetails;
    else if (name && stats.indexDetails) stats.indexDetails = pick(stats.indexDetails, [name]);
    return stats;
  }
  /** @param {Doc} [latencyStats] */
  latencyStats(latencyStats = {}) {
    return this.aggregate([{ $collStats: { latencyStats } }]).toArray();
  }
  dataSize() {
    return this.stats().size;
  }
  storageSize() {
    return this.stats().storageSize;
  }
  totalIndexSize() {
    return this.stats().totalIndexSize;
  }
  totalSize() {
    return this.stats().totalSize;
  }
  getPlanCache() {
    return {
      clear: () => this.runCommand('planCacheClear'),
      /** @type {(pipeline?: Doc[]) => Doc[]} */
      list: (pipeline = []) => this.aggregate([{ $planCacheStats: {} }, ...pipeline]).toArray(),
    };
  }
}
lacks(
  Collection.prototype,
  'db.collection.',
  `analyzeShardKey checkMetadataConsistency compactStructuredEncryptionData configureQueryAnalyzer
  getShardDistribution getShardLocation getShardVersion mapReduce`,
);

/** @type {(options: any, multi?: boolean) => Doc} */
const legacyUpdateOptions = (options, multi) =>
  typeof options === 'object' ? (options ?? {}) : { upsert: Boolean(options), multi: Boolean(multi) };

/** @type {(filter: Doc, update: any, options: Doc) => import('./writes.js').Operation} */
const legacyUpdate = (filter, update, options) =>
  modification(filter, update, options, options.multi ? 'many' : __host.legacy && !hasOperators(update) ? 'replace' : 'one');

/** @type {(options: any) => 'one' | 'many'} */
const removeMode = options => ((typeof options === 'object' ? options?.justOne : options) ? 'one' : 'many');

/**
 * The methods of `collection.explain()`.
 * @type {(collection: Collection, verbosity: any) => Doc}
 */
function explainable(collection, verbosity) {
  const [db, name] = [collection.getDB(), collection.getName()];
  /** @type {(command: Doc, options?: Doc) => Doc} */
  const explain = (command, options) => db._explain(command, verbosity, pick(options, ['ignoreUndefined']));
  /** @type {Record<string, (...values: any[]) => any>} */
  const methods = {
    find: (...values) => Object.assign(collection.find(...values), { _verbosity: verbosity }),
    aggregate: (...values) => db._aggregate(name, values, verbosity),
    count: (filter, options) => explain(collection._count(filter, options), { ignoreUndefined: false }),
    distinct: (key, filter, options) => explain(collection._distinct(key, filter, options), options),
    findAndModify: options => explain(collection._findAndModify(options), options),
    update: (filter, update, options) =>
      explain({ update: name, updates: [legacyUpdate(filter, update, legacyUpdateOptions(options)).item] }, options),
    remove: (filter, options) => explain({ delete: name, deletes: [deletion(filter, options, removeMode(options)).item] }, options),
  };
  lacks(methods, 'explain().', 'findOneAndDelete findOneAndReplace findOneAndUpdate mapReduce');
  return { ...methods, [SHOWN]: () => `Explainable(${collection})` };
}
