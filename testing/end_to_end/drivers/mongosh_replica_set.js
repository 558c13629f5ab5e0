// Sets up and changes a replica set as the usual scripts for mongod do. replica_set.sh runs it on the first of four members.
const assert = require("node:assert");
const hosts = process.env.HOSTS.split(",");

function until(what, condition) {
  const deadline = Date.now() + 60000;
  while (!condition()) {
    assert.ok(Date.now() < deadline, what);
    sleep(100);
  }
}
const column = (document, field) => document.members.map((member) => member[field]).join();
const states = () => column(rs.status(), "stateStr");

try {
  rs.status();
  assert.fail("the set is initiated already");
} catch (error) {
  assert.equal(error.codeName, "NotYetInitialized");
  const members = [2, 1, 0.5].map((priority, _id) => ({ _id, host: hosts[_id], priority }));
  assert.equal(rs.initiate({ _id: "rs0", version: 1, members }).ok, 1);
}
until("one primary and two secondaries", () => states() === "PRIMARY,SECONDARY,SECONDARY");

const admin = db.getSiblingDB("admin");
admin.createUser({ user: "root", pwd: "secret", roles: ["root"] });
admin.auth("root", "secret");
assert.equal(column(rs.conf(), "priority"), "2,1,0.5");
assert.equal(column(rs.conf(), "host"), hosts.slice(0, 3).join());
const orders = db.getSiblingDB("shop").orders;
orders.insertOne({ _id: 1 }, { writeConcern: { w: 3 } });

rs.add(hosts[3]);
until("the fourth member", () => states() === "PRIMARY,SECONDARY,SECONDARY,SECONDARY");

const config = rs.conf();
Object.assign(config.members[3], { priority: 0, votes: 0, hidden: true, tags: { use: "reports" } });
config.settings.getLastErrorModes = { reported: { use: 1 } };
rs.reconfig(config);
assert.equal(column(rs.conf(), "votes"), "1,1,1,0");
assert.equal(db.hello().hosts.join(), hosts.slice(0, 3).join());
orders.insertOne({ _id: 2 }, { writeConcern: { w: "reported" } });

rs.remove(hosts[1]);
assert.equal(column(rs.conf(), "_id"), "0,2,3");
rs.addArb(hosts[1]);
assert.equal(column(rs.conf(), "arbiterOnly"), "false,false,false,true");
rs.remove(hosts[1]);
rs.add({ host: hosts[1], priority: 0 });
orders.insertOne({ _id: 3 }, { writeConcern: { w: 4 } });
assert.equal(rs.conf().version, 7);
rs.printSecondaryReplicationInfo();
