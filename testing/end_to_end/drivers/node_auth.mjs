// The Node driver as a user who has to log in: node node_auth.mjs URI, after pymongo_auth.py has made `root`, with PASSWORD in
// the environment. Ends with `N passed, 0 failed`, or with the first difference.
import assert from 'node:assert/strict';
import { MongoClient, MongoNetworkError } from 'mongodb';

const [uri, password] = [process.argv[2], process.env.PASSWORD];
const connect = (username, pwd, authSource, authMechanism) =>
  new MongoClient(uri, { auth: { username, password: pwd }, authSource, ...(authMechanism && { authMechanism }) });
const refused = (promise, code) => assert.rejects(promise, (error) => error.code === code);

const root = connect('root', password, 'admin');
let client = connect('nina', password, 'shop');

const parts = {
  async work() {
    const things = client.db('shop').collection('node_things');
    await things.drop();
    await things.insertMany(Array.from({ length: 1000 }, (_, n) => ({ _id: n, n: n % 10 })));
    assert.equal((await things.updateMany({ n: 3 }, { $set: { odd: true } })).modifiedCount, 100);
    assert.equal((await things.find({}, { batchSize: 100 }).toArray()).length, 1000);
    assert.deepEqual(await things.aggregate([{ $match: { odd: true } }, { $count: 'n' }]).toArray(), [{ n: 100 }]);
  },
  async refusals() {
    await refused(client.db('other').collection('things').findOne(), 13);
    await refused(client.db('other').collection('things').insertOne({}), 13);
    await refused(client.db('shop').command({ createUser: 'eve', pwd: password, roles: [] }), 13);
    await refused(client.db('admin').command({ serverStatus: 1 }), 13);
  },
  async transaction() {
    const things = client.db('shop').collection('node_things');
    await client.withSession((session) => session.withTransaction(async () => {
      await things.updateOne({ _id: 1 }, { $set: { paid: true } }, { session });
      await things.insertOne({ _id: 'receipt' }, { session });
      assert.equal(await things.findOne({ _id: 'receipt' }), null);
    }));
    assert.ok((await things.findOne({ _id: 1 })).paid && await things.findOne({ _id: 'receipt' }));
  },
  async changeStream() {
    const things = client.db('shop').collection('node_things');
    const stream = things.watch();
    // The first call opens it; what is written from then on is seen.
    assert.equal(await stream.tryNext(), null);
    await things.insertOne({ _id: 'seen' });
    assert.deepEqual((await stream.next()).documentKey, { _id: 'seen' });
    await stream.close();
  },
  async password() {
    await root.db('shop').command({ updateUser: 'nina', pwd: `${password}2` });
    const late = connect('nina', password, 'shop');
    await refused(late.db('shop').collection('node_things').findOne(), 18);
    await late.close();
    await client.close();
    client = connect('nina', `${password}2`, 'shop', 'SCRAM-SHA-1');
    assert.ok(await client.db('shop').collection('node_things').findOne());
  },
  async failOver() {
    const written = client.db('shop').collection('node_written');
    await written.drop();
    const [writers, rounds] = [8, 60];
    await written.insertMany(Array.from({ length: writers }, (_, _id) => ({ _id, rounds: [] })));
    const { members } = await root.db('admin').command({ cstoreStatus: 1 });
    const write = async (_id) => {
      const [acknowledged, interrupted] = [[], []];
      for (let round = 0; round < rounds; round += 1) {
        if (_id === 0 && round === 10) process.kill(members.find((member) => member.role === 'leader').pid, 'SIGKILL');
        try {
          await written.updateOne({ _id }, { $push: { rounds: round } });
          acknowledged.push(round);
        } catch (error) {
          // This driver does not retry a write whose connection fails after the pool was cleared, on MongoDB either.
          if (!(error instanceof MongoNetworkError)) throw error;
          interrupted.push(round);
        }
      }
      return { _id, acknowledged, interrupted };
    };
    for (const { _id, acknowledged, interrupted } of await Promise.all(Array.from({ length: writers }, (_, n) => write(n)))) {
      const stored = (await written.findOne({ _id })).rounds;
      assert.ok(interrupted.length <= 1, `only the write in progress may be interrupted, not ${interrupted}`);
      assert.deepEqual(stored.filter((round) => !interrupted.includes(round)), acknowledged);
      assert.equal(new Set(stored).size, stored.length);
    }
  },
};

try {
  await root.db('shop').command({ createUser: 'nina', pwd: password, roles: ['readWrite'] });
  for (const [name, run] of Object.entries(parts)) {
    await run();
    console.log('ok', name);
  }
  console.log(`${Object.keys(parts).length} passed, 0 failed`);
} finally {
  await Promise.all([client.close(), root.close()]);
}
