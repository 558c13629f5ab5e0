// Inserts, updates and deletes: every write method becomes a list of operations for `execute`.

/** @import { Collection } from './collection.js' */
import { checkKeys } from './codec.js';
import { sortOf } from './cursor.js';
import { checked, invalid, named, pick, required, serverError } from './errors.js';
import { Binary, ObjectId, PARTS, SHOWN } from './types.js';

/** @typedef {{kind: 'insert' | 'update' | 'delete', item: Doc, id?: any}} Operation */

const BATCH_FIELDS = { insert: 'documents', update: 'updates', delete: 'deletes' };
/** Of several operations in one element, mongosh runs the first in this order. */
const MODELS = ['insertOne', 'replaceOne', 'updateOne', 'updateMany', 'deleteOne', 'deleteMany'];

/** @type {(message: string) => Error} */
const invalidArgument = message => named('MongoInvalidArgumentError', message);

/** @type {(value: any, what: string) => void} */
export function requireDocument(value, what) {
  if (value === null || typeof value !== 'object' || Array.isArray(value) || value[PARTS])
    throw invalidArgument(`${what} must be a document`);
}

/** @type {(update: any) => boolean} */
export const hasOperators = update =>
  Array.isArray(update) || String([...(update instanceof Map ? update.keys() : Object.keys(update))][0]).startsWith('$');

/** @type {(update: any, isReplacement: boolean) => void} */
export function checkUpdate(update, isReplacement) {
  if (!Array.isArray(update)) requireDocument(update, 'The update');
  if (isReplacement && hasOperators(update)) throw invalidArgument('Replacement document must not contain atomic operators');
  if (!isReplacement && !hasOperators(update)) throw invalidArgument('Update document requires atomic operators');
}

/**
 * A missing `_id` is added to a copy, so that a script can insert one object several times. Only mongosh's bulk methods also add
 * it to the original (`assignsId`).
 * @type {(document: Doc, assignsId?: boolean) => Operation}
 */
export function insertion(document, assignsId) {
  requireDocument(document, 'The document to insert');
  const own = document instanceof Map ? document.get('_id') : document._id;
  if (own != null) return { kind: 'insert', item: document, id: own };
  const id = new ObjectId();
  if (document instanceof Map) return { kind: 'insert', item: new Map([...document, ['_id', id]]), id };
  if (assignsId && !__host.legacy) document._id = id;
  return { kind: 'insert', item: { ...document, _id: id }, id };
}

/** @type {(filter: Doc, update: any, options: Doc | undefined, mode: 'one' | 'many' | 'replace') => Operation} */
export function modification(filter, update, options, mode) {
  requireDocument(filter, 'The filter');
  checkUpdate(update, mode === 'replace');
  const fields = {
    ...pick(options, ['arrayFilters', 'collation', 'hint']),
    ...(options?.sort && { sort: sortOf(options.sort) }),
  };
  return {
    kind: 'update',
    item: {
      q: filter,
      u: update,
      multi: mode === 'many',
      ...fields,
      upsert: __host.legacy ? Boolean(options?.upsert) : options?.upsert === true,
    },
  };
}

/** @type {(filter: Doc, options: Doc | undefined, mode: 'one' | 'many') => Operation} */
export function deletion(filter, options, mode) {
  requireDocument(filter, 'The filter');
  return { kind: 'delete', item: { q: filter, limit: mode === 'one' ? 1 : 0, ...pick(options, ['collation', 'hint']) } };
}

/**
 * One element of `bulkWrite`'s argument.
 * @type {(model: Doc, assignsId: boolean) => Operation}
 */
export function operationOf(model, assignsId) {
  const names = Object.keys(model);
  const name = (names.length > 1 && !__host.legacy && MODELS.find(known => known in model)) || names[0];
  const it = model[name];
  switch (name) {
    case 'insertOne':
      return insertion(it.document ?? it, assignsId);
    case 'updateOne':
      return modification(it.filter, it.update, it, 'one');
    case 'updateMany':
      return modification(it.filter, it.update, it, 'many');
    case 'replaceOne':
      return modification(it.filter, it.replacement, it, 'replace');
    case 'deleteOne':
      return deletion(it.filter, it, 'one');
    case 'deleteMany':
      return deletion(it.filter, it, 'many');
    default:
      throw invalidArgument(`bulkWrite does not support the operation ${name}`);
  }
}

/**
 * The positions of the operations, in the groups that one command can carry.
 * @type {(operations: Operation[], ordered: boolean) => number[][]}
 */
function groups(operations, ordered) {
  /** @type {Map<string, number[]>} */
  const runs = new Map(ordered ? [] : Object.keys(BATCH_FIELDS).map(kind => [kind, []]));
  let run = 0;
  operations.forEach(({ kind }, position) => {
    if (kind !== operations[position - 1]?.kind) run++;
    const key = ordered ? String(run) : kind;
    runs.get(key)?.push(position) ?? runs.set(key, [position]);
  });
  return [...runs.values()].filter(positions => positions.length > 0);
}

/** The sum of the replies to a list of operations. */
export class Outcome {
  /** @type {Doc} */
  result = {
    acknowledged: true,
    insertedCount: 0,
    insertedIds: {},
    matchedCount: 0,
    modifiedCount: 0,
    deletedCount: 0,
    upsertedCount: 0,
    upsertedIds: {},
  };
  /** @type {Doc[]} */
  writeErrors = [];
  /** @type {Doc | undefined} A reply with a write concern error. */
  unconfirmed;

  /** @type {(reply: Doc, operations: Operation[], positions: number[], ordered: boolean) => void} */
  add(reply, operations, positions, ordered) {
    const { result } = this;
    /** @type {Doc[][]} */
    const [errors, upserted] = [reply.writeErrors ?? [], reply.upserted ?? []];
    const { kind } = operations[positions[0]];
    const count = Number(reply.n ?? 0);
    if (kind === 'insert') {
      result.insertedCount += count;
      const failed = new Set(errors.map(error => Number(error.index)));
      positions.slice(0, ordered ? errors[0]?.index : undefined).forEach((position, index) => {
        if (!failed.has(index)) result.insertedIds[position] = operations[position].id;
      });
    } else if (kind === 'update') {
      result.matchedCount += count - upserted.length;
      result.modifiedCount += Number(reply.nModified ?? 0);
      result.upsertedCount += upserted.length;
      for (const { index, _id } of upserted) result.upsertedIds[positions[index]] = _id;
    } else result.deletedCount += count;
    for (const error of errors) {
      const [index, { code, errmsg, errInfo }] = [positions[error.index], error];
      const err = { index, code, errmsg, errInfo, op: operations[index].item };
      this.writeErrors.push(Object.defineProperty({ ...error, index }, 'err', { value: err }));
    }
    if (reply.writeConcernError) this.unconfirmed = reply;
  }

  /** The result of a single operation, or its error. */
  single() {
    if (this.writeErrors.length > 0) throw serverError(this.writeErrors[0]);
    if (this.unconfirmed) checked(this.unconfirmed);
    return this.result;
  }

  /** The result of several operations, or an error that carries it. */
  bulk() {
    const { writeErrors, result, unconfirmed } = this;
    const first = writeErrors[0] ?? unconfirmed?.writeConcernError;
    if (!first) return result;
    Object.defineProperty(result, 'ok', { value: 1 });
    throw serverError({ errmsg: first.errmsg, code: first.code, writeErrors, result, ...result }, 'MongoBulkWriteError');
  }

  /** The legacy shell's `WriteResult`, which reports an error without throwing. */
  legacy() {
    const { insertedCount, matchedCount, upsertedCount, modifiedCount, deletedCount } = this.result;
    const [writeError, writeConcernError] = [this.writeErrors[0], this.unconfirmed?.writeConcernError];
    const counts = {
      nInserted: insertedCount,
      nMatched: matchedCount,
      nUpserted: upsertedCount,
      nModified: modifiedCount,
      nRemoved: deletedCount,
      ...pick({ _id: this.result.upsertedIds[0] }, ['_id']),
    };
    return Object.defineProperties(
      { ...counts, ...pick({ writeError, writeConcernError }, ['writeError', 'writeConcernError']) },
      {
        hasWriteError: { value: () => Boolean(writeError) },
        getWriteError: { value: () => writeError },
        hasWriteConcernError: { value: () => Boolean(writeConcernError) },
      },
    );
  }
}

/** @type {(collection: Collection, operations: Operation[], options?: Doc) => Outcome} */
export function execute(collection, operations, options) {
  if (operations.length === 0) throw invalidArgument('Invalid BulkOperation, Batch cannot be empty');
  const db = collection.getDB();
  const ordered = __host.legacy ? (options?.ordered ?? true) : options?.ordered !== false;
  if (options?.checkKeys) for (const { item } of operations) checkKeys(item, options);
  const inherited = db.getMongo()._inheritedByWrites(options);
  const outcome = new Outcome();
  outcome.result.acknowledged = db._writeConcern(options)?.w !== 0;
  for (const positions of groups(operations, ordered)) {
    const { kind } = operations[positions[0]];
    const items = positions.map(position => operations[position].item);
    const retryable = kind === 'insert' || items.every(item => !item.multi && item.limit !== 0);
    const fields = pick(options, [
      'comment',
      'maxTimeMS',
      ...(kind === 'delete' ? [] : ['bypassDocumentValidation']),
      ...(kind === 'insert' ? [] : ['let']),
    ]);
    /** @type {Batch} */
    const batch = { field: BATCH_FIELDS[kind], items, start: 0 };
    for (; batch.start < items.length; batch.start = batch.end ?? items.length) {
      const reply = db._write({ [kind]: collection.getName(), ordered, ...fields }, inherited, { batch, retryable });
      if (!Number(reply.ok)) throw serverError(reply);
      outcome.add(reply, operations, positions.slice(batch.start, batch.end), ordered);
      if (ordered && outcome.writeErrors.length > 0) return outcome;
    }
  }
  return outcome;
}

/**
 * `insert`, `update` and `remove` of the legacy shell, which also return the error of a failed command.
 * @type {(collection: Collection, operations: Operation[], options?: Doc) => Doc}
 */
export function executeLegacy(collection, operations, options) {
  try {
    return execute(collection, operations, options).legacy();
  } catch (/** @type {any} */ error) {
    if (!error.errorResponse) throw error;
    return Object.assign(new Outcome(), { writeErrors: [error.errorResponse] }).legacy();
  }
}

/**
 * A deep copy, since scripts change and reuse an object while they fill a bulk write.
 * @type {(value: any) => any}
 */
function snapshot(value) {
  if (value instanceof Binary) return new Binary(new Uint8Array(value.buffer), value.sub_type);
  if (value === null || typeof value !== 'object' || value[PARTS] || value.toBSON || value instanceof RegExp) return value;
  if (Array.isArray(value)) return value.map(snapshot);
  if (value instanceof Date) return Number.isNaN(value.getTime()) ? value : new Date(value);
  if (value instanceof Uint8Array) return new Uint8Array(value);
  if (value instanceof Map) return new Map([...value].map(([name, part]) => [name, snapshot(part)]));
  const fields = Object.getOwnPropertyDescriptors(value);
  for (const [name, { enumerable }] of Object.entries(fields)) fields[name] = { enumerable, value: snapshot(value[name]) };
  return Object.create(Object.getPrototypeOf(value), fields);
}

/** The builder of `initializeOrderedBulkOp` and `initializeUnorderedBulkOp`. */
export class Bulk {
  /** @type {Operation[]} */
  #operations = [];
  #isExecuted = false;
  #collection;
  #ordered;

  /**
   * @param {Collection} collection
   * @param {boolean} ordered
   */
  constructor(collection, ordered) {
    this.#collection = collection;
    this.#ordered = ordered;
  }
  /** @param {Operation} operation */
  #add(operation) {
    this.#operations.push({ ...operation, item: snapshot(operation.item) });
    return this;
  }
  /** @param {Doc} document */
  insert(document) {
    return this.#add(insertion(document, true));
  }
  /** @param {Doc} filter */
  find(filter) {
    required('Bulk.find', filter);
    /** @type {Doc} */
    const options = {};
    /** @type {Record<string, (argument: any) => any>} */
    const finder = {
      updateOne: update => this.#add(modification(filter, update, options, 'one')),
      update: update => this.#add(modification(filter, update, options, 'many')),
      replaceOne: replacement => this.#add(modification(filter, replacement, options, 'replace')),
      deleteOne: () => this.#add(deletion(filter, options, 'one')),
      delete: () => this.#add(deletion(filter, options, 'many')),
    };
    for (const name of ['arrayFilters', 'collation', 'hint']) {
      finder[name] = value => Object.assign(options, { [name]: value }) && finder;
    }
    const upsert = (flag = true) => Object.assign(options, { upsert: flag || !__host.legacy }) && finder;
    return Object.assign(finder, { upsert, removeOne: finder.deleteOne, remove: finder.delete });
  }
  /** @param {Doc} [writeConcern] */
  execute(writeConcern) {
    if (this.#isExecuted) throw invalid('This batch has already been executed, create new batch to execute');
    this.#isExecuted = true;
    const outcome = execute(this.#collection, this.#operations, { ordered: this.#ordered, writeConcern });
    return __host.legacy ? outcome.bulk() && outcome.legacy() : outcome.bulk();
  }
  toJSON() {
    const [nInsertOps, nUpdateOps, nRemoveOps] = Object.keys(BATCH_FIELDS).map(
      kind => this.#operations.filter(it => it.kind === kind).length,
    );
    return { nInsertOps, nUpdateOps, nRemoveOps, nBatches: groups(this.#operations, this.#ordered).length };
  }
  [SHOWN]() {
    return this.toJSON();
  }
}
