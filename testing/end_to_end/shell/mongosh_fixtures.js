// What the cases of `methods.py` can use, and the functions that run them. The same text runs in both shells.
/* global Binary, BinData, BSONRegExp, Code, DBRef, Decimal128, Double, Int32, Long, MinKey, Timestamp, fs */
/* exported SET, SEARCH, USER, ROLE, LONGS, DATES, PATHS, ENCODINGS */
/* exported fields, pairs, bulk, file, capped, changed, connected, converted, inUri, inSession, holds, run */

const ADDRESS = process.env.ADDRESS;
const test = db;
const c = db.c;
const HEX = '65a000000000000000000001';
const DASHED = '00112233-4455-6677-8899-aabbccddeeff';
const ID = ObjectId(HEX);
const BINARY = BinData(0, 'aMOp');
const SET = { $set: { b: 1 } };
const SEARCH = { mappings: { dynamic: true } };
const USER = { user: 'u', pwd: 'p', roles: ['read'] };
const ROLE = { role: 'r', privileges: [{ resource: { db: 'test', collection: 'c' }, actions: ['find'] }], roles: [] };
const LONGS = ['0', '7', '-3', '9007199254740993', '-9223372036854775808'].map(it => Long.fromString(it));
const DATES = [0, 1709209815123, -5e12, 3e14, NaN].map(it => new Date(it));
const PATHS = ['', '.', '..', '/', 'a', './a/b.js', '/a//b.c/', '../a/..', '.js', 'a/.b.', '/a'];
const ENCODINGS = ['utf8', 'UTF-8', 'hex', 'base64', 'base64url', 'latin1', 'binary', 'ascii', 'utf16le', 'ucs2'];

/** The replacements for `VALUE`. */
const values = () => ({
  undefined: undefined,
  null: null,
  true: true,
  false: false,
  zero: 0,
  two: 2,
  negative: -1,
  fraction: 1.5,
  large: 1700000000000,
  nan: NaN,
  bigint: 2n,
  empty: '',
  text: 'ab',
  digits: '12',
  list: [1, 2],
  emptyList: [],
  document: { a: 1 },
  map: new Map([['a', 1]]),
  date: new Date(5000),
  regex: /a/i,
  buffer: Buffer.from('ab'),
  objectId: ID,
  int32: Int32(2),
  long: Long(2),
  double: Double(2),
  decimal: Decimal128('2.5'),
  timestamp: Timestamp(1, 2),
  binary: BINARY,
  uuid: Binary.createFromHexString(DASHED.replaceAll('-', ''), 4).toUUID(),
  minKey: MinKey(),
  code: Code('a'),
  bsonRegExp: BSONRegExp('a', 'i'),
  reference: DBRef('a', 1),
});

/** @type {(value: any, names: string) => object} */
const each = (value, names) => Object.fromEntries(names.split(/\s+/).map(name => [name, value]));

/** For each option, a value that is not its default. */
const options = () => ({
  ...each(
    true,
    `allowDiskUse allowPartialResults authorizedCollections authorizedDatabases autoIndexId awaitData background bsonRegExp
    bypassDocumentValidation capped checkKeys dropDups explain forceServerObjectId fsync hidden ignoreUndefined includeResultMetadata j
    journal justOne multi nameOnly new noCursorTimeout oplogReplay prepareUnique promoteBuffers promoteLongs raw remove returnKey
    returnNewDocument showExpandedEvents showRecordId singleBatch snapshot sparse tailable unique upsert useBigInt64`,
  ),
  ...each(false, 'causalConsistency enableUtf8Validation ordered promoteValues retryWrites returnOriginal serializeFunctions timeout'),
  ...each(1, 'flags limit skip w'),
  ...each(2, '2dsphereIndexVersion batchSize bits bucketSize textIndexVersion v version'),
  ...each(90000, 'defaultTimeoutMS expireAfterSeconds maxCommitTimeMS maxTimeMS size timeoutMS wtimeout wtimeoutMS'),
  ...each({ a: 1 }, 'fields hint let max min partialFilterExpression projection validator weights wildcardProjection'),
  ...each('other', 'authdb comment dbName language_override languageOverride name out viewOn'),
  ...each('french', 'default_language defaultLanguage'),
  ...each('whenAvailable', 'fullDocument fullDocumentBeforeChange'),
  ...each({ _data: '00' }, 'resumeAfter startAfter'),
  arrayFilters: [],
  changeStreamPreAndPostImages: { enabled: true },
  clusteredIndex: { key: { _id: 1 }, unique: true },
  collation: { locale: 'fr' },
  commitQuorum: 'majority',
  cursor: { batchSize: 2 },
  defaultTransactionOptions: { maxCommitTimeMS: 90000 },
  encryptedFields: { fields: [] },
  fieldsAsRaw: { tags: true },
  filter: { name: 'test' },
  indexOptionDefaults: { storageEngine: { wiredTiger: {} } },
  maxAwaitTimeMS: 5,
  pipeline: [],
  pkFactory: { createPk: () => 7 },
  readConcern: { level: 'majority' },
  readPreference: 'nearest',
  returnDocument: 'after',
  session: {},
  sort: { a: -1 },
  startAtOperationTime: Timestamp(4e9, 1),
  storageEngine: { wiredTiger: {} },
  timeoutMode: 'iteration',
  timeseries: { timeField: 't' },
  validationAction: 'warn',
  validationLevel: 'moderate',
  writeConcern: { w: 'majority', j: true, wtimeout: 90000 },
});

const fields = (object, names) => Object.fromEntries(names.split(' ').map(name => [name, object[name]]));
const pairs = (list, combine) => list.map(a => list.map(b => combine(a, b)));
const bulk = () => c.initializeOrderedBulkOp();
const capped = () => db.createCollection('capped', { capped: true, size: 4096 }) && db.capped.insertOne({ _id: 1 }) && db.capped;

function caught(action) {
  try {
    action();
  } catch (error) {
    return error;
  }
}

function file(content, name = 'file') {
  fs.writeFileSync(name, content);
  return name;
}

/** For which pairs of values an assertion holds. */
function holds(assertion) {
  const samples = () => [1, '1', NaN, null, undefined, [1], ['1'], { a: 1 }, { a: '1' }, new Date(1), Long(1), ObjectId(HEX)];
  return samples().map(a => samples().map(b => (caught(() => assertion(a, b)) ? '-' : '+')).join(''));
}

function finishing(action, finish) {
  // mongosh loses the result of a `try` whose `finally` runs a command.
  let result;
  const error = caught(() => (result = action()));
  finish();
  if (error) throw error;
  return result;
}

/** Passes a change stream with one event. */
function changed(action) {
  const stream = c.watch([], { maxAwaitTimeMS: 5 });
  c.insertOne({ _id: 4 });
  return finishing(() => action(stream), () => stream.close());
}

function connected(action, query = '') {
  const mongo = new Mongo(`${ADDRESS}/?${query}`);
  return finishing(() => action(mongo), () => mongo.close());
}

const inUri = option => Object.entries(option)[0].join('=');

/** Reads values that the driver's options convert, through a connection whose URI has one such option. */
function converted(action, option) {
  c.insertMany([8, 9].map(_id => ({ _id, v: [/a/i, BINARY, 1.5, Long(2)] })));
  return connected(mongo => action(mongo.getDB('test')), inUri(option));
}

function inSession(action, settings) {
  const session = db.getMongo().startSession(settings);
  return finishing(() => action(session, session.getDatabase('test').c), () => session.endSession());
}

/** The value as JSON that tells all types apart. */
function described(value, depth = 0) {
  if (value === null || ['string', 'boolean'].includes(typeof value)) return value;
  if (typeof value === 'function' || depth > 12) return { $type: typeof value };
  if (typeof value !== 'object') return Number.isFinite(value) && !Object.is(value, -0) ? value : { [`$${typeof value}`]: String(value) };
  if (value._bsontype) return EJSON.serialize(value, { relaxed: false });
  const kind = Object.prototype.toString.call(value).slice(8, -1);
  if (kind === 'Date') return { $date: { $numberLong: String(value.getTime()) } };
  if (kind === 'RegExp') return { $regex: String(value) };
  if (kind === 'Uint8Array') return { [Buffer.isBuffer(value) ? '$buffer' : '$bytes']: value.join() };
  const result = kind === 'Array' ? [] : {};
  for (const name of Object.keys(value)) result[name] = described(value[name], depth + 1);
  return result;
}

/** Runs a case once, for each value, or for each of the named options, and prints the outcomes. */
function run(number, samples, usesServer, action) {
  const known = samples === 'values' ? values() : samples ? options() : { '': null };
  for (const name of Array.isArray(samples) ? samples : Object.keys(known)) {
    if (!(name in known)) throw new Error(`add a value for the option ${name}`);
    const key = `${number} ${name}`;
    if (db !== test) globalThis.db = test;
    if (usesServer) test.runCommand({ ping: 1, comment: { startOf: key } });
    let outcome;
    try {
      const result = action(Array.isArray(samples) ? { [name]: known[name] } : known[name]);
      outcome = { result: described(result) };
    } catch (error) {
      outcome = { error: typeof error.code === 'number' ? `${error.name} ${error.code}` : 'client', message: String(error.message) };
    }
    print(`@outcome ${JSON.stringify({ key, ...outcome })}`);
  }
}
