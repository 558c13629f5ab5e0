// What an administrator and a user type into mongosh on a cluster with --auth: mongosh URI --quiet --file mongosh_auth.js, after
// pymongo_auth.py has made `root`, with PASSWORD in the environment. Prints `N passed, 0 failed` at the end.
let passed = 0;
function expect(what, got, wanted) {
  const [left, right] = [EJSON.stringify(got), EJSON.stringify(wanted)];
  if (left !== right) {
    throw new Error(`${what}: got ${left}, wanted ${right}`);
  }
  passed += 1;
}
const password = process.env.PASSWORD;
const [admin, shop, other] = ['admin', 'shop', 'other'].map((name) => db.getSiblingDB(name));
let code = 0;

// As the administrator.
admin.auth('root', password);
expect('createUser', shop.createUser({ user: 'sheila', pwd: password, roles: ['readWrite'], customData: { team: 1 } }).ok, 1);
expect('getUser', shop.getUser('sheila').roles, [{ role: 'readWrite', db: 'shop' }]);
expect('getUser of nobody', shop.getUser('nobody'), null);
expect('getUsers', shop.getUsers({ filter: { user: 'sheila' } }).users.map((user) => user.customData), [{ team: 1 }]);
const orders = { db: 'shop', collection: 'orders' };
expect('createRole', shop.createRole({ role: 'auditor', privileges: [{ resource: orders, actions: ['find'] }], roles: [] }).ok, 1);
expect('getRole', shop.getRole('auditor', { showPrivileges: true }).privileges, [{ resource: orders, actions: ['find'] }]);
const named = (roles) => roles.filter((role) => ['auditor', 'readWrite'].includes(role.role)).map((role) => role.isBuiltin);
expect('getRoles', named(shop.getRoles({ showBuiltinRoles: true }).roles), [false, true]);
shop.grantRolesToUser('sheila', ['auditor']);
shop.revokeRolesFromUser('sheila', ['auditor']);
shop.changeUserPassword('sheila', `${password}2`);
expect('logout', admin.logout().ok, 1);
try { shop.getUsers(); } catch (error) { code = error.code; }
expect('after the logout', code, 13);

// As the user.
code = 0;
try { shop.auth('sheila', password); } catch (error) { code = error.code; }
expect('the old password', code, 18);
expect('auth', shop.auth('sheila', `${password}2`).ok, 1);
expect('who', db.runCommand({ connectionStatus: 1 }).authInfo.authenticatedUsers, [{ user: 'sheila', db: 'shop' }]);
shop.shell_things.drop();
expect('insertMany', shop.shell_things.insertMany(Array.from({ length: 500 }, (_, n) => ({ _id: n }))).acknowledged, true);
expect('several batches', shop.shell_things.find().batchSize(50).toArray().length, 500);
for (const refused of [() => other.things.findOne(), () => other.things.insertOne({}), () => shop.getUsers(), () => rs.status()]) {
  code = 0;
  try { refused(); } catch (error) { code = error.code; }
  expect(String(refused), code, 13);
}
expect('his own role', shop.getRole('readWrite').isBuiltin, true);
const session = db.getMongo().startSession();
session.startTransaction();
session.getDatabase('shop').shell_things.insertOne({ _id: 'receipt' });
expect('before the commit', shop.shell_things.countDocuments({ _id: 'receipt' }), 0);
session.commitTransaction();
expect('after the commit', shop.shell_things.countDocuments({ _id: 'receipt' }), 1);
const stream = shop.shell_things.watch();
stream.disableBlockWarnings();
expect('a stream begins', stream.tryNext(), null);
shop.shell_things.insertOne({ _id: 'seen' });
expect('a change', stream.next().documentKey, { _id: 'seen' });
stream.close();

// While the leader dies: another connection of the administrator finds and ends it.
const second = Mongo(db.getMongo()._uri.replace(/\/\/([^@/]*@)?/, `//root:${encodeURIComponent(password)}@`));
const leader = second.getDB('admin').runCommand({ cstoreStatus: 1 }).members.find((member) => member.role === 'leader');
shop.shell_written.drop();
for (let n = 0; n < 60; n += 1) {
  if (n === 10) {
    // The Node.js driver can lose an operation that starts while it clears the leader's pool, so wait until it knows that the
    // leader's process is gone. The previous description does not show this: if the next leader replies first, the driver
    // resets the old one's without an event.
    const { me, topologyVersion } = db.hello();
    let noticed = false;
    db.getMongo()._serviceProvider.mongoClient.on('serverDescriptionChanged', ({ address, newDescription }) => {
      noticed ||= address === me && String(newDescription.topologyVersion?.processId) !== String(topologyVersion.processId);
    });
    process.kill(Number(leader.pid), 'SIGKILL');
    while (!noticed) sleep(10);
  }
  shop.shell_written.insertOne({ _id: n });
}
expect('written while the leader died', shop.shell_written.countDocuments(), 60);
print(`${passed} passed, 0 failed`);
