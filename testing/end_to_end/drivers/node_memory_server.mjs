// mongodb-memory-server with a system binary: a standalone server and replica sets of one and three members, with and without
// authentication, each stopped and restarted on its data. Usage: node node_memory_server.mjs PATH/mongod [FILTER]
import assert from 'node:assert/strict';
import { MongoClient } from 'mongodb';

const [binary, filter = ''] = process.argv.slice(2);
// The package reads these when it is loaded. It must never download a binary instead.
Object.assign(process.env, { MONGOMS_SYSTEM_BINARY: binary, MONGOMS_RUNTIME_DOWNLOAD: 'false' });
const { MongoMemoryReplSet, MongoMemoryServer } = await import('mongodb-memory-server-core');

const UNAUTHORIZED = 13;
const CONFIGURATION_IN_PROGRESS = 109;
const ROOT = { username: 'root', password: 'root password' };
const READER = { username: 'reader', password: 'reader password' };
const authOptions = () => ({
  enable: true,
  customRootName: ROOT.username,
  customRootPwd: ROOT.password,
  extraUsers: [{ createUser: READER.username, pwd: READER.password, roles: [{ role: 'read', db: 'bank' }] }],
});

async function withAccounts(server, auth, action) {
  const client = await MongoClient.connect(server.getUri(), auth ? { auth, authSource: 'admin' } : {});
  try {
    await action(client.db('bank').collection('accounts'), client);
  } finally {
    await client.close();
  }
}

const balances = async (accounts) => (await accounts.find().sort({ _id: 1 }).toArray()).map(({ balance }) => balance);

async function transferAndWatch(accounts, client) {
  const stream = accounts.watch();
  assert.equal(await stream.tryNext(), null);
  await client.withSession((session) =>
    session.withTransaction(async () => {
      await accounts.updateOne({ _id: 'a' }, { $inc: { balance: -10 } }, { session });
      await accounts.updateOne({ _id: 'b' }, { $inc: { balance: 10 } }, { session });
    }),
  );
  const events = [await stream.next(), await stream.next()];
  await stream.close();
  assert.deepEqual(events.map((event) => `${event.operationType} ${event.documentKey._id}`), ['update a', 'update b']);
}

async function checkPrivileges(server) {
  await withAccounts(server, null, (accounts) => assert.rejects(accounts.findOne(), { code: UNAUTHORIZED }));
  await withAccounts(server, READER, async (accounts) => {
    assert.equal(await accounts.countDocuments(), 2);
    await assert.rejects(accounts.insertOne({}), { code: UNAUTHORIZED });
  });
}

// The package forces a reconfiguration after a restart, which MongoDB rejects while a new primary is updating the configuration.
async function restart(server) {
  assert.ok(await server.stop({ doCleanup: false }));
  await server.start().catch((error) => (error.code === CONFIGURATION_IN_PROGRESS ? restart(server) : Promise.reject(error)));
}

// `members` is 0 for a standalone server.
async function exercise(members, hasAuth) {
  const auth = hasAuth ? { auth: authOptions() } : {};
  const server = await (members ? MongoMemoryReplSet.create({ replSet: { count: members, ...auth } }) : MongoMemoryServer.create(auth));
  const root = hasAuth ? ROOT : null;
  try {
    await withAccounts(server, root, (accounts) => accounts.insertMany([{ _id: 'a', balance: 100 }, { _id: 'b', balance: 0 }]));
    let moved = 0;
    for (const isRestarted of [false, true]) {
      if (isRestarted) await restart(server);
      await withAccounts(server, root, async (accounts, client) => {
        if (members) {
          const hello = await client.db('admin').command({ hello: 1 });
          assert.deepEqual([hello.setName, hello.hosts.length], ['testset', members]);
          await transferAndWatch(accounts, client);
          moved += 10;
        }
        assert.deepEqual(await balances(accounts), [100 - moved, moved]);
      });
      if (hasAuth) await checkPrivileges(server);
    }
  } finally {
    await server.stop();
  }
}

for (const members of [0, 1, 3]) {
  for (const hasAuth of [false, true]) {
    const name = `${members ? `replica set of ${members}` : 'standalone'} ${hasAuth ? 'with' : 'without'} auth`;
    if (!name.includes(filter)) continue;
    await exercise(members, hasAuth);
    console.log(`${name}: ok`);
  }
}
