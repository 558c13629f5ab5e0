// Expressions, and the values that mongosh stores for them. The script passes in mongosh and in `cstore shell`.
// Usage: TZ=UTC mongosh URI --quiet mongosh_values.js
/* global Binary, BinData, BSONRegExp, BSONSymbol, Code, DBRef, Double, HexData, Int32, Long, Timestamp */

const test = db.getSiblingDB('shell_values');
const c = test.c;
const HEX = '65a000000000000000000001';
const DASHED = '00112233-4455-6677-8899-aabbccddeeff';
const FAILS = 'an error';
const SET = { $set: { v: 2 } };

const bytes = hex => HexData(0, hex);
const iso = text => (Number.isNaN(Date.parse(text)) ? null : new Date(text).toISOString());
const sorted = list => [...list].sort((a, b) => a.localeCompare(b)).join('');

/** The collection, with `v` in its only document. */
function holding(v) {
  c.deleteMany({});
  c.insertOne({ _id: 1, v });
  return c;
}
const reread = (v, options) => holding(v).findOne({}, {}, options).v;

/** The value after `change` has been applied to it. */
function after(value, change) {
  change(value);
  return value;
}

const BUFFERS = [
  [() => Buffer.alloc(2, 7), bytes('0707')],
  [() => Buffer.alloc(3, 'YWI=', 'base64'), bytes('616261')],
  [() => Buffer.from('abcd').fill('xy', 1), bytes('61787978')],
  [() => Buffer.alloc(7, 'abc').fill(258, 5, 6), bytes('61626361620261')],
  [() => Buffer.from('\ud83d'), bytes('efbfbd')],
  [() => ['indexOf', 'lastIndexOf'].map(name => Buffer.from('aba')[name](353)), [0, 2]],
  [() => [null, NaN].map(offset => Buffer.from('aba').lastIndexOf(97, offset)), [0, 2]],
  [() => ['indexOf', 'lastIndexOf'].map(name => Buffer.from('aabab')[name]('ab', -0.5)), [1, -1]],
  [() => Buffer.from('abz1', 'hex'), bytes('ab')],
  [() => Buffer.from('aGV sbG8-_w==aGk=', 'base64'), bytes('68656c6c6f3eff')],
  [() => Buffer.from('é€', 'utf16le'), bytes('e900ac20')],
  [() => Buffer.from(new Uint8Array([1, 2, 3]).buffer, 1, 1), bytes('02')],
  [() => Buffer.from(JSON.parse(JSON.stringify(Buffer.from('ab')))), bytes('6162')],
  [() => Buffer.concat([Buffer.from('a'), Buffer.from('bc')], 2), bytes('6162')],
  [() => Buffer.from(5), FAILS],
  [() => Buffer.from({ a: 1 }), FAILS],
  [() => ['ascii', 'latin1', 'base64url', 'ucs2'].map(it => Buffer.from([255, 65]).toString(it)), ['\x7fA', 'ÿA', '_0E', '䇿']],
  [() => Buffer.from('hello').toString('utf8', -2, 3), 'hel'],
  [() => after(Buffer.from('abc'), it => (it.slice(1)[0] = 0)), bytes('610063')],
  [() => ['indexOf', 'lastIndexOf', 'includes'].map(name => Buffer.from('abcbc')[name]('bc')), [1, 3, true]],
  [
    () => [Buffer.from('a') instanceof Buffer, Buffer.from('a').equals(Buffer.from([97])), Buffer.byteLength('é')],
    [true, true, 2],
  ],
];

const TYPES = [
  [() => reread(Buffer.from('hello')).buffer.toString('base64'), 'aGVsbG8='],
  [() => reread(Buffer.from('hello')).value().toString('utf8'), 'hello'],
  [() => Binary(Buffer.from('ab'), Binary.SUBTYPE_USER_DEFINED), BinData(128, 'YWI=')],
  [() => Binary(new Float32Array([1.5])), bytes('0000c03f')],
  [() => Binary(5), FAILS],
  [() => BinData(0, '-_8='), bytes('fbff')],
  [() => BinData('80', 'YQ=='), FAILS],
  [() => HexData('80', '61'), FAILS],
  [() => 'a😀'.slice(0, 2), 'a\ufffd'],
  [() => UUID('61'.repeat(16)).toString('utf8'), 'a'.repeat(16)],
  [() => [reread(UUID(DASHED)), UUID(DASHED).toUUID()].map(it => it.toString('utf8')), [DASHED, DASHED]],
  [() => ['.5', '-.5', '+1.5'].map(it => NumberLong(it)), [Long('0'), Long('0'), Long('1')]],
  [() => reread(UUID(DASHED)).id.toString('hex'), DASHED.replaceAll('-', '')],
  [() => reread(UUID(DASHED)).equals(DASHED.toUpperCase()), true],
  [() => [5, [HEX], HEX, Buffer.from(HEX, 'hex')].map(it => ObjectId.isValid(it)), [false, false, true, true]],
  [() => ObjectId.createFromHexString(undefined), FAILS],
  [() => [1, 2].map(NumberLong), [Long('1'), Long('2')]],
  [() => Long.fromInt(2 ** 32 + 5), Long('5')],
  [() => Long.fromValue({ low: 1, high: 1 }), Long('4294967297')],
  [() => Long.fromBits(-1, -1, true).toString(), '18446744073709551615'],
  [() => NumberLong(''), FAILS],
  [() => [Timestamp.fromBits(2, 1), Timestamp.fromString('4294967298')], [Timestamp(1, 2), Timestamp(1, 2)]],
  [() => [Int32(1) instanceof Double, Double()], [false, NaN]],
  [() => typeof reread(BSONSymbol('a')), 'string'],
  [() => /a/g, BSONRegExp('a', 's')],
  [() => reread(BSONRegExp('^a/b', 'iu')).test('A/b'), true],
  [() => reread({ $id: 1, $ref: 'a' }).oid, 1],
  [() => JSON.stringify([Code('a'), DBRef('a', 1).namespace]), '[{"code":"a"},"a"]'],
  [() => [Symbol(), 1], [1]],
  [() => EJSON.stringify({ a: { toJSON: () => 1 }, b: () => 2, c: undefined }, { ignoreUndefined: true }), '{"a":1}'],
  [() => EJSON.parse('{"$numberLong": "5"}', { useBigInt64: true }), Long('5')],
  [() => Object.keys(EJSON.serialize({ a: 1, b: () => 2 })), ['a']],
  [() => EJSON.parse('1e18', { relaxed: false }), Long('1000000000000000000')],
  [() => EJSON.parse('{"$ref": "a", "$id": 1}').oid, 1],
];

const DATES = [
  [() => iso('0000-00-00 00:00:00'), null],
  [() => iso('2024-01-05 10:30:00:123'), '2024-01-05T10:30:00.123Z'],
  [() => iso('2024-01-05 10:30:00.1234567 +05:30'), '2024-01-05T05:00:00.123Z'],
  [() => iso('2024-01-05T24:00-0100'), '2024-01-06T01:00:00.000Z'],
  [() => iso('2024-02-30'), '2024-03-01T00:00:00.000Z'],
  [() => iso('0001-01-01T00:00:00'), '0001-01-01T00:00:00.000Z'],
  [() => iso('1/5/24, 12:30:00 AM'), '2024-01-05T00:30:00.000Z'],
  [() => iso('05.01.2024'), '2024-05-01T00:00:00.000Z'],
  [() => iso('5-March-99 1:02 pm EST'), '1999-03-05T18:02:00.000Z'],
  [() => iso('Fri Jan 05 2024 10:30:00 GMT+0100 (a (nested) comment)'), '2024-01-05T09:30:00.000Z'],
  [() => ['Jan 5, 2024 12:30 AM', '2024/1/5 0:30', 'Fri, 05 Jan 2024 01:30:00 GMT+0100'].map(iso), Array(3).fill('2024-01-05T00:30:00.000Z')],
  [() => [Date.name, Date.length, typeof Date(), Object.keys(Date)], ['Date', 7, 'string', []]],
  [() => ['2024-01-05 10:00:56-0819', '2010-03-32 14:00:00'].map(iso), ['2024-01-05T18:19:56.000Z', null]],
  [() => iso('Item 5'), '2001-05-01T00:00:00.000Z'],
  [() => ['13/01/2024', '20240105', '2024-01-05 10:30 CET', '2024-01-05T10', '1/5/24 13:00 pm', ''].filter(iso), []],
  [() => EJSON.parse('{"$date": "2024-01-05 10:30:00:123"}'), ISODate('2024-01-05T10:30:00.123Z')],
  [() => [null, true, Int32(5), new Date(7), ['2024']].map(it => Number(new Date(it))), [0, 1, 5, 7, 1704067200000]],
  [() => [{ toString: () => 5000 }, { [Symbol.toPrimitive]: () => 5 }].map(it => Number(new Date(it))), [5000, 5]],
  [() => new Date({ valueOf: () => '2024-01-05' }), ISODate('2024-01-05')],
  [() => new Date(2024, { valueOf: () => JSON.parse('') }), FAILS],
  [() => ['\x002024-01-05', '5\u2028January 2024', '2024-01-05 10:30+01999999999:00'].map(iso), [null, null, null]],
  [() => [Date.parse.length, new Date(-1e14).toString().slice(0, 16)], [1, 'Thu Feb 15 -1199']],
  [() => after(new Date(NaN), it => it.setFullYear(2024, 1)), ISODate('2024-02-01')],
  [() => [new Date().constructor === Date, new (class extends Date {})(2024, 0).getFullYear()], [true, 2024]],
  [() => String(new Date(0)), 'Thu Jan 01 1970 00:00:00 GMT+0000 (Coordinated Universal Time)'],
];

const LOCALES = [
  [() => [-12345678901234n, 999n, -0.0004, 999.9995].map(it => it.toLocaleString()), ['-12,345,678,901,234', '999', '-0', '1,000']],
  [() => [(2 ** 49 + 0.25).toLocaleString(), '\ud800'.localeCompare('\ud801')], ['562,949,953,421,312.2', -1]],
  [() => sorted('яЁеΩαz'), 'zαΩеЁя'],
  [() => new Date(2024, 0, 5).toLocaleDateString('en-US'), '1/5/2024'],
  [() => new Date(2024, 0, 5, 13, 2).toLocaleString('en-US', { timeZone: 'UTC' }).replace(/\s/g, ' '), '1/5/2024, 1:02:00 PM'],
  [() => [-1234.5675, -0, 1e-7, Infinity, 12345n].map(it => it.toLocaleString('en-US')).join(' '), '-1,234.568 -0 0 ∞ 12,345'],
  [() => (1e21).toLocaleString('en-US'), '1,000,000,000,000,000,000,000'],
  [() => ['ΑΒΓ'.toLocaleLowerCase('el'), 'αβγ'.toLocaleUpperCase('el'), 'Ünï'.toLocaleLowerCase('lt')], ['αβγ', 'ΑΒΓ', 'ünï']],
  [() => sorted('a1~$-_ .'), ' _-.~$1a'],
  [() => sorted(['st', 'ß', 'ss', 'p', 'ø', 'o', 'è', 'é', 'E', 'e']), 'eEéèoøpssßst'],
];

const OPTIONS = [
  [() => reread([Long('1'), Long.MAX_VALUE], { promoteLongs: true }), [1, Long.MAX_VALUE]],
  [() => typeof reread(Long('1'), { promoteLongs: true, useBigInt64: true }), 'bigint'],
  [() => reread(Long('1'), { useBigInt64: true }), FAILS],
  [() => reread([Double(2), 2], { promoteValues: false }).map(it => it._bsontype), ['Double', 'Int32']],
  [() => Buffer.isBuffer(reread(bytes('01'), { promoteBuffers: true })), true],
  [() => reread(/a/, { bsonRegExp: true }).pattern, 'a'],
  [() => holding(Long('1')).distinct('v', {}, { promoteLongs: true }), [1]],
  [() => holding(Long('1')).findOneAndUpdate({}, SET, { promoteLongs: true }).v, 1],
  [() => holding(Long('1')) && test.runCommand({ distinct: 'c', key: 'v' }, { promoteLongs: true }).values, [1]],
  // Each document arrives in a batch of its own.
  [
    () =>
      holding([Double(1), Double(2)])
        .aggregate([{ $unwind: '$v' }], { batchSize: 1, promoteValues: false })
        .map(it => it.v)
        .toArray(),
    [Double(1), Double(2)],
  ],
  [() => c.insertOne({ _id: 1, a: () => 1 }, { serializeFunctions: false }) && c.findOne(), { _id: 1 }],
  [() => c.insertOne({ a: [{ 'b.c': 1 }] }, { checkKeys: true }), FAILS],
  [() => c.insertOne({ _id: 1, a: DBRef('a', 1) }, { checkKeys: true }).insertedId, 1],
  [() => c.insertOne({ _id: 1, 'a.b': 1 }, { checkKeys: 1 }).insertedId, 1],
  [() => holding(1).replaceOne({}, { 'a.b': 1 }, { checkKeys: true }), FAILS],
  [() => holding(1).replaceOne({}, { a: 1 }, { checkKeys: true }).modifiedCount, 1],
  [() => holding(1).updateOne({}, { $set: { 'a.b': 1 } }, { checkKeys: true }), FAILS],
  [() => holding(1).findOneAndReplace({}, { 'a.b': 1 }, { checkKeys: true }), FAILS],
  [() => [holding(1).distinct('v', {}, { raw: true }), test.runCommand({ ping: 1 }, { raw: true }).ok], [[1], 1]],
  [() => holding(1).find({}, {}, { raw: true }).toArray().length, 1],
  [() => [{}, { v: false }, { w: true }].map(fieldsAsRaw => reread([{ a: 1 }], { fieldsAsRaw })[0].a), [1, 1, 1]],
  [() => typeof after({}, document => c.insertOne(document))._id, 'undefined'],
  [() => after({}, document => c.bulkWrite([{ insertOne: { document } }]))._id.equals(c.findOne()._id), true],
  [
    () => typeof after({}, document => c.bulkWrite([{ insertOne: { document } }], { forceServerObjectId: true }))._id,
    'undefined',
  ],
  [() => after({}, document => c.initializeOrderedBulkOp().insert(document).execute())._id.equals(c.findOne()._id), true],
  [() => after(holding(1), it => it.findOneAndUpdate({}, SET, { remove: true })).findOne().v, 2],
  [() => after(c, it => it.findOneAndUpdate({}, SET, { upsert: 1 })).findOne(), null],
  [() => holding(1).findOneAndUpdate({}, SET, { fields: { v: 0 } }), { _id: 1, v: 1 }],
  [() => holding(1).findOneAndUpdate({}, SET, { returnDocument: 'AFTER' }), FAILS],
  [() => c.insertMany([{}, {}]) && c.deleteMany({}, { limit: 1 }).deletedCount, 1],
  [() => holding(1).aggregate([], { out: 'copy' }).toArray() && test.copy.findOne(), { _id: 1, v: 1 }],
  [() => holding(1).aggregate([], { out: { db: test.getName(), coll: 'keep' } }).toArray() && test.keep.findOne(), null],
  [() => holding(1).aggregate([], { out: 'unread' }) && test.unread.findOne(), null],
  [() => holding(1).aggregate([{ $out: 'explained' }], { explain: false }) && test.explained.findOne(), null],
  [() => holding(1).find().projection(['v']).next(), { _id: 1, v: 1 }],
  [() => [holding(1).find().skip(1).count(false), c.estimatedDocumentCount({ skip: 1 })], [0, 1]],
  [() => holding(1).find().limit(null).toArray(), FAILS],
  [() => holding(1).find().limit(NaN).toArray().length, 1],
];

function outcome(expression) {
  c.deleteMany({});
  try {
    // mongosh does not catch a failed command within a `return` statement.
    const value = expression();
    return value;
  } catch {
    return FAILS;
  }
}

/** The stored value with its exact types. */
const stored = value => EJSON.stringify(reread(value, { promoteValues: false, bsonRegExp: true }), { relaxed: false });

test.dropDatabase();
const wrong = [];
for (const [group, cases] of Object.entries({ BUFFERS, TYPES, DATES, LOCALES, OPTIONS })) {
  for (const [index, [expression, value]] of cases.entries()) {
    const [actual, expected] = [stored(outcome(expression)), stored(value)];
    if (actual !== expected) wrong.push(`${group}[${index}] ${expression}: ${actual}, not ${expected}`);
  }
}
test.dropDatabase();
if (wrong.length > 0) throw new Error(wrong.join('\n'));
print('all values are as expected');
