// What a person types into mongosh: mongosh URI --quiet --file mongosh_daily.js. Prints `N passed, 0 failed` at the end.
let passed = 0;
function expect(what, got, wanted) {
  const [left, right] = [EJSON.stringify(got), EJSON.stringify(wanted)];
  if (left !== right) {
    throw new Error(`${what}: got ${left}, wanted ${right}`);
  }
  passed += 1;
}
const shell = db.getSiblingDB('daily_shell');
shell.dropDatabase();
expect('insertMany', shell.things.insertMany([{ _id: 1, a: 1 }, { _id: 2, a: 2 }, { _id: 3, a: 2 }]).acknowledged, true);
expect('find', shell.things.find({ a: 2 }).sort({ _id: -1 }).toArray(), [{ _id: 3, a: 2 }, { _id: 2, a: 2 }]);
expect('findOne', shell.things.findOne({ _id: 1 }), { _id: 1, a: 1 });
expect('updateOne', shell.things.updateOne({ _id: 1 }, { $set: { b: 'x' } }).modifiedCount, 1);
expect('countDocuments', shell.things.countDocuments({ a: 2 }), 2);
expect('createIndex', shell.things.createIndex({ a: 1 }), 'a_1');
expect('getIndexes', shell.things.getIndexes().length, 2);
expect('aggregate', shell.things.aggregate([{ $group: { _id: '$a', n: { $sum: 1 } } }, { $sort: { _id: 1 } }]).toArray(), [{ _id: 1, n: 1 }, { _id: 2, n: 2 }]);
expect('explain', JSON.stringify(shell.things.find({ a: 2 }).explain()).includes('IXSCAN'), true);
expect('deleteOne', shell.things.deleteOne({ _id: 1 }).deletedCount, 1);
expect('show collections', shell.getCollectionNames(), ['things']);
expect('stats', shell.stats().objects === 2 || Number(shell.stats().objects) === 2, true);
expect('rs.status', rs.status().members.length >= 1, true);
expect('rs.conf', rs.conf()._id, 'cstore');
expect('coll.stats', Number(shell.things.stats().count), 2);
expect('hello', db.hello().setName, 'cstore');
expect('setProfilingLevel', shell.setProfilingLevel(2, { slowms: 50, sampleRate: 1 }).was, 0);
expect('getProfilingStatus', [shell.getProfilingStatus().was, shell.getProfilingStatus().slowms], [2, 50]);
shell.things.find({ a: 2 }).toArray();
const profiled = shell.system.profile.find({ op: 'query', ns: 'daily_shell.things' }).sort({ ts: -1 }).limit(1).toArray();
expect('system.profile', profiled.map((it) => [it.command.filter, it.planSummary, it.nreturned]), [[{ a: 2 }, 'IXSCAN { a: 1 }', 2]]);
shell.setProfilingLevel(0, { slowms: 100 });
expect('drop the profile', shell.system.profile.drop(), true);
expect('getReplicationInfo', db.getReplicationInfo().logSizeMB > 0, true);
const behind = rs.printSecondaryReplicationInfo().value;
expect('printSecondaryReplicationInfo', Object.values(behind).every((it) => it.replLag.endsWith('behind the primary ')), true);
expect('getDefaultRWConcern', db.adminCommand({ getDefaultRWConcern: 1 }).defaultWriteConcern.w, 'majority');
let code = 0;
try { shell.things.insertOne({ _id: 2 }); } catch (error) { code = error.code ?? error.writeErrors?.[0]?.code; }
expect('a duplicate', code, 11000);
// Transactions: over two databases, given up, in conflict, committed twice.
const ledger = db.getSiblingDB('daily_shell_ledger');
ledger.dropDatabase();
const [first, second] = [db.getMongo().startSession(), db.getMongo().startSession()];
const within = (session) => session.getDatabase('daily_shell').things;
first.startTransaction();
within(first).updateOne({ _id: 2 }, { $inc: { a: 1 } });
first.getDatabase('daily_shell_ledger').entries.insertOne({ _id: 1 });
expect('others before the commit', [shell.things.findOne({ _id: 2 }).a, ledger.entries.countDocuments()], [2, 0]);
first.commitTransaction();
first.commitTransaction();
expect('others after the commit', [shell.things.findOne({ _id: 2 }).a, ledger.entries.countDocuments()], [3, 1]);
first.startTransaction();
within(first).deleteMany({});
first.abortTransaction();
expect('abortTransaction', shell.things.countDocuments(), 2);
for (const session of [first, second]) {
  session.startTransaction();
  within(session).findOne({ _id: 2 });
}
within(first).updateOne({ _id: 2 }, { $inc: { a: 1 } });
code = 0;
try { within(second).updateOne({ _id: 2 }, { $inc: { a: 1 } }); } catch (error) { code = error.code; }
expect('a conflict', code, 112);
expect('currentOp', db.getSiblingDB('admin').aggregate([{ $currentOp: {} }, { $match: { type: 'idleSession' } }]).toArray().length >= 1, true);
first.commitTransaction();
expect('after the conflict', shell.things.findOne({ _id: 2 }).a, 4);
ledger.dropDatabase();
shell.dropDatabase();
print(`${passed} passed, 0 failed`);
