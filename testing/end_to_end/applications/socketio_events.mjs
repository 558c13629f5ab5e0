// Two Socket.IO servers that exchange events through a capped collection, which the adapter reads with a change stream.
import { once } from 'node:events';
import { createServer } from 'node:http';
import { createAdapter } from '@socket.io/mongo-adapter';
import { MongoClient } from 'mongodb';
import { Server } from 'socket.io';
import { io as connect } from 'socket.io-client';
import { show, until, uri } from './scenario.mjs';

const CAPPED_BYTES = 65536;
const TIMEOUT_MS = 60000;
const database = (await MongoClient.connect(uri)).db();
const events = await database.createCollection('events', { capped: true, size: CAPPED_BYTES });

async function start(name) {
  const collection = (await MongoClient.connect(uri)).db().collection('events');
  const timers = { heartbeatInterval: 500, heartbeatTimeout: TIMEOUT_MS, requestsTimeout: TIMEOUT_MS };
  const adapter = createAdapter(collection, timers);
  const http = createServer().listen(0, '127.0.0.1');
  await once(http, 'listening');
  const server = new Server(http, { adapter, connectionStateRecovery: {} });
  server.on('connection', (socket) => {
    socket.data.name = name;
    socket.join(name);
  });
  server.on('name', (reply) => reply(name));
  const client = connect(`http://127.0.0.1:${http.address().port}`, { transports: ['websocket'], reconnection: false });
  const received = [];
  client.on('news', (value) => received.push(value));
  client.on('name', (reply) => reply(name));
  await once(client, 'connect');
  return { server, client, received };
}

// Concurrent inserts have no order, so each event must arrive before the next is sent.
async function send(source, value, ...receivers) {
  const arrivals = receivers.map(({ client }) => once(client, 'news'));
  source.emit('news', value);
  await Promise.all(arrivals);
}

const [a, b] = [await start('a'), await start('b')];
for (const { server } of [a, b]) await until(async () => (await server.of('/').adapter.serverCount()) === 2);

await send(a.server, 'to all', a, b);
await send(a.server.to('b'), 'to room b', b);
await send(b.server.except('b'), Buffer.from([1, 2, 3]), a);
show('received', [a.received.splice(0), b.received.splice(0)]);
show('sockets', (await a.server.fetchSockets()).map((socket) => socket.data.name).sort());
show('acknowledgements', (await b.server.timeout(TIMEOUT_MS).emitWithAck('name')).sort());
show('other servers', await a.server.serverSideEmitWithAck('name'));

for (let number = 0; number < 200; number++) await send([a, b][number % 2].server, String(number).padEnd(1000), a, b);
show('all in order', [a, b].map(({ received }) => received.splice(0).every((value, index) => Number(value) === index)));
// Heartbeats make the exact contents vary between runs.
const [{ bytes }] = await events.aggregate([{ $group: { _id: null, bytes: { $sum: { $bsonSize: '$$ROOT' } } } }]).toArray();
show('collection', { options: await events.options(), bounded: bytes <= CAPPED_BYTES, full: bytes > CAPPED_BYTES - 2000 });

b.client.io.engine.close();
await until(() => events.findOne({ 'data.sid': { $exists: true } }));
for (const value of ['missed 1', 'missed 2', 'missed 3']) await send(a.server, value, a);
// A server whose change stream is behind would deliver these events a second time, after the recovery.
await a.server.serverSideEmitWithAck('name');
await once(b.client.connect(), 'connect');
await until(() => !b.client.recovered || b.received.length >= 3);
show('recovered', [b.client.recovered, b.received]);
process.exit(0);
