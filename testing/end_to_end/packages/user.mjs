// A user of the npm package, driven by lifecycle.py. Usage: node user.mjs SETS MEMBERS [FLAG...]
import assert from 'node:assert/strict';
import { createInterface } from 'node:readline';
import { startReplicaSet } from 'collection-store';
import { MongoClient } from 'mongodb';

const [sets, members] = process.argv.slice(2, 4).map(Number);
const flags = process.argv.slice(4);
const replicaSets = await Promise.all(Array.from({ length: sets }, () => startReplicaSet({ members, flags })));

for (const { uri } of replicaSets) {
  const client = new MongoClient(uri);
  assert.equal((await client.db().command({ hello: 1 })).hosts.length, members);
  // The fixed IDs collide if two callers were given the same replica set.
  const items = client.db('shop').collection('items');
  await items.insertMany([{ _id: 'pen', price: 2 }, { _id: 'book', price: 12 }]);
  await client.withSession((session) => session.withTransaction(async () => {
    await items.updateOne({ _id: 'pen' }, { $set: { price: 20 } }, { session });
    assert.deepEqual(await items.distinct('_id', { price: { $gt: 10 } }), ['book']);
  }));
  assert.equal(await items.countDocuments({ price: { $gt: 10 } }), 2);
  await client.close();
}
console.log('ready');
for await (const line of createInterface({ input: process.stdin })) {
  assert.equal(line, 'stop');
  await Promise.all(replicaSets.map((replicaSet) => replicaSet.stop()));
  console.log('stopped');
}
