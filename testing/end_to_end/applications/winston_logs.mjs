// winston-mongodb in capped mode: limits by count and by size, queries, and streams.
import { once } from 'node:events';
import { promisify } from 'node:util';
import { MongoClient } from 'mongodb';
import winston from 'winston';
import { packageName, show, until, uri } from './scenario.mjs';

const { MongoDB } = (await import(packageName)).default;
// Later versions wait for 'data' events that their driver's cursors do not emit, so they follow no log on any server.
const canTail = packageName === 'winston-mongodb-5';
// Connects on first use, so that Node exits if the first transport fails to start.
const database = new MongoClient(uri).db();
const messages = (entries) => entries.map((entry) => `${entry.level}:${entry.message.trim()}`);

function open(collection, limits) {
  const options = canTail ? { useUnifiedTopology: true } : {};
  const transport = new MongoDB({ db: uri, options, collection, capped: true, ...limits });
  // `query` calls this method of winston 2, which winston 3 removed.
  transport.normalizeQuery = (query) => ({ from: new Date(0), until: new Date(), start: 0, ...query });
  const logger = winston.createLogger({ transports: [transport] });
  async function log(first, end, width = 0) {
    for (let number = first; number < end; number++) {
      logger.log(number % 5 ? 'info' : 'error', String(number).padEnd(width), { metadata: { number } });
      await once(transport, 'logged');
      // Queries sort by timestamp, so entries must not share one.
      const logged = Date.now();
      await until(() => Date.now() > logged);
    }
  }
  const query = (options) => promisify(transport.query).call(transport, options).then(messages);
  function stream(start) {
    const entries = [];
    transport.stream({ start }).on('log', (entry) => entries.push(entry));
    return async (count) => {
      await until(() => entries.length >= count);
      return messages(entries.slice(0, count));
    };
  }
  return { log, query, stream };
}

const bySize = open('by_size', { cappedSize: 8192 });
await bySize.log(0, 40, 500);
show('options', await database.collection('by_size').options());
show('kept by size', await bySize.query({ rows: 100, order: 'asc' }));

const byCount = open('by_count', { cappedMax: 10 });
await byCount.log(0, 25);
show('options', await database.collection('by_count').options());
show('kept by count', await byCount.query({ rows: 100, order: 'asc' }));
show('second page, newest first', await byCount.query({ start: 3, rows: 3, order: 'desc' }));

const reopened = open('by_count', { cappedMax: 10 });
await reopened.log(25, 27);
show('after reopening', await reopened.query({ rows: 100, order: 'asc' }));

if (canTail) {
  const take = reopened.stream(-1);
  await take(10);
  for (let number = 27; number < 42; number += 5) {
    await reopened.log(number, number + 5);
    await take(number - 12);
  }
  show('tail', await take(25));
}
show('stream from the fifth entry', await reopened.stream(4)(6));
// The streams cannot be stopped.
process.exit(0);
