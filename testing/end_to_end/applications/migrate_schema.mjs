// migrate-mongo applies and reverts migrations that change documents, validators, indexes, views and names.
import { mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { config, database, down, status, up } from 'migrate-mongo';
import { failure, show, uri } from './scenario.mjs';

// Each function is written to a migration file as source text.
const MIGRATIONS = {
  '1-seed': {
    up: (db) => db.collection('people').insertMany([{ _id: 1, name: 'Ada Lovelace', age: '36' }, { _id: 2, name: 'Alan Turing' }]),
    down: (db) => db.collection('people').drop(),
  },
  '2-split': {
    up: (db, client) =>
      client.withSession((session) =>
        session.withTransaction(() => {
          const fields = { name: { $split: ['$name', ' '] }, age: { $convert: { input: '$age', to: 'int', onNull: 0 } } };
          return db.collection('people').updateMany({}, [{ $set: fields }], { session });
        }),
      ),
    down: (db) => db.collection('people').updateMany({}, [{ $set: { name: { $concat: [{ $first: '$name' }, ' ', { $last: '$name' }] } } }]),
  },
  '3-constrain': {
    up: async (db) => {
      await db.command({ collMod: 'people', validator: { $jsonSchema: { required: ['age'] } }, validationLevel: 'moderate' });
      await db.collection('people').createIndex({ age: 1 }, { unique: true, partialFilterExpression: { age: { $gt: 0 } } });
      await db.renameCollection('people', 'users');
      await db.createCollection('people', { viewOn: 'users', pipeline: [{ $unset: 'age' }] });
    },
    down: async (db) => {
      await db.collection('people').drop();
      await db.renameCollection('users', 'people');
      await db.collection('people').dropIndex('age_1');
    },
  },
  '4-invalid': { up: (db) => db.collection('users').insertOne({ _id: 3 }), down: () => {} },
};

const migrationsDir = await mkdtemp(join(tmpdir(), 'migrations-'));
for (const [name, steps] of Object.entries(MIGRATIONS)) {
  await writeFile(join(migrationsDir, `${name}.mjs`), `export const up = ${steps.up};\nexport const down = ${steps.down};\n`);
}
const collections = { changelogCollectionName: 'changelog', lockCollectionName: 'lock', lockTtl: 60 };
config.set({ mongodb: { url: uri }, migrationsDir, migrationFileExtension: '.mjs', moduleSystem: 'esm', ...collections });
const { db, client } = await database.connect();
async function showState() {
  show('pending', (await status(db)).filter((it) => it.appliedAt === 'PENDING').map((it) => it.fileName));
  show('people', await db.collection('people').find().toArray());
}

show('up', await failure(up(db, client), ({ migrated, message }) => [migrated, message.includes('failed validation')]));
await showState();
for (let step = 0; step < 2; step++) {
  show('down', await down(db, client));
  await showState();
}
await client.close();
await rm(migrationsDir, { recursive: true });
