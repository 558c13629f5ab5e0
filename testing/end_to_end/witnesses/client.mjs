// Runs the requests of three_drivers.py with the Node.js driver. Usage: node client.mjs URI
import { createInterface } from 'node:readline';
import { MongoClient } from 'mongodb';

const client = await MongoClient.connect(process.argv[2]);
const database = client.db('history');
const registers = database.collection('registers');

async function run(verb, key, ...values) {
  if (verb === 'read') return (await registers.findOne({ _id: key }, { readConcern: { level: 'linearizable' } })).value;
  if (verb === 'insert') {
    await database.collection('inserts').insertOne({ _id: key });
    return 'ok';
  }
  const expected = verb === 'swap' ? { value: values[0] } : {};
  const { matchedCount } = await registers.updateOne({ _id: key, ...expected }, { $set: { value: values.at(-1) } });
  return matchedCount === 1 && verb === 'write' ? 'ok' : matchedCount === 1;
}

for await (const line of createInterface({ input: process.stdin })) {
  const [session, verb, ...numbers] = line.split(' ');
  run(verb, ...numbers.map(Number))
    .catch((error) => `error ${String(error).replace(/\s+/g, ' ')}`)
    .then((reply) => console.log(`${session} ${reply}`));
}
await client.close();
