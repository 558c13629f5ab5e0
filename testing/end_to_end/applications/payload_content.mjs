// Payload CMS through its local API: users, localized drafts and versions, relationships, joins and geo queries.
import { mongooseAdapter } from '@payloadcms/db-mongodb';
import { MongoClient } from 'mongodb';
import { buildConfig, getPayload } from 'payload';
import { failure, show, uri } from './scenario.mjs';

// Payload runs each write in a transaction only if the connection string names a replica set.
const { setName } = await (await MongoClient.connect(uri)).db().command({ hello: 1 });
const field = (name, type, options) => ({ name, type, ...options });
function rejectForbidden({ doc }) {
  if (doc.slug === 'forbidden') throw new Error('rejected by a hook');
}
const config = buildConfig({
  secret: 'scenario',
  telemetry: false,
  typescript: { autoGenerate: false },
  admin: { disable: true, importMap: { autoGenerate: false } },
  logger: { options: {}, destination: process.stderr },
  db: mongooseAdapter({ url: `${uri}?replicaSet=${setName}`, ensureIndexes: true, collation: { strength: 1 } }),
  localization: { locales: ['en', 'de'], defaultLocale: 'en' },
  collections: [
    { slug: 'users', auth: { maxLoginAttempts: 2 }, fields: [] },
    { slug: 'topics', fields: [field('name', 'text'), field('posts', 'join', { collection: 'posts', on: 'topic', defaultSort: 'slug' })] },
    {
      slug: 'posts',
      versions: { drafts: true, maxPerDoc: 3 },
      hooks: { afterChange: [rejectForbidden] },
      fields: [
        field('slug', 'text', { unique: true }),
        field('title', 'text', { localized: true }),
        field('topic', 'relationship', { relationTo: 'topics' }),
        field('place', 'point'),
        field('links', 'array', { fields: [field('url', 'text')] }),
      ],
    },
  ],
  globals: [{ slug: 'site', fields: [field('motto', 'text')] }],
});
const payload = await getPayload({ config });
const message = (error) => error.message;

const account = { collection: 'users', data: { email: 'ada@example.com', password: 'correct' } };
await payload.create(structuredClone(account));
show('login', (await payload.login(account)).user.email);
const wrong = { ...account, data: { ...account.data, password: 'wrong' } };
for (const attempt of [wrong, wrong, account]) show('login', await failure(payload.login(attempt), message));

const topics = {};
for (const name of ['Travel', 'Food']) topics[name] = (await payload.create({ collection: 'topics', data: { name } })).id;
const create = (data) => payload.create({ collection: 'posts', data: { _status: 'published', ...data } });
const berlin = await create({ slug: 'berlin', title: 'Zoo days', topic: topics.Travel, place: [13.4, 52.5], links: [{ url: '/zoo' }] });
await create({ slug: 'paris', title: 'Éclairs', topic: topics.Food, place: [2.35, 48.86] });
await create({ slug: 'hamburg', title: 'a harbour day', topic: topics.Travel, place: [10, 53.55] });
show('duplicate', await failure(create({ slug: 'paris' }), message));
show('rolled back', [await failure(create({ slug: 'forbidden' }), message), await payload.count({ collection: 'posts' })]);

async function list(label, query) {
  const { docs, totalDocs } = await payload.find({ collection: 'posts', sort: 'slug', ...query });
  show(label, [totalDocs, docs.map((post) => [post.title, post.topic?.name])]);
}
await list('second page by title', { sort: 'title', limit: 2, page: 2 });
await list('like', { where: { title: { like: 'DAY' } } });
await list('by related field', { where: { 'topic.name': { equals: 'Travel' } } });
await list('sorted by related field', { sort: ['topic.name', 'slug'] });
await list('in an array', { where: { 'links.url': { exists: true } } });
await list('near', { sort: undefined, where: { place: { near: [13, 52, 400000] } } });
await list('within', { where: { place: { within: { type: 'Polygon', coordinates: [[[0, 45], [12, 45], [12, 55], [0, 55], [0, 45]]] } } } });
const joined = await payload.find({ collection: 'topics', sort: 'name', joins: { posts: { limit: 1, count: true } } });
show('join', joined.docs.map(({ name, posts }) => [name, posts.totalDocs, posts.hasNextPage, posts.docs.map(({ slug }) => slug)]));
show('distinct', (await payload.findDistinct({ collection: 'posts', field: 'slug' })).values);

const post = { collection: 'posts', id: berlin.id };
await payload.update({ ...post, locale: 'de', data: { title: 'Zootage' } });
for (const title of ['Draft 1', 'Draft 2', 'Draft 3']) await payload.update({ ...post, draft: true, data: { title, _status: 'draft' } });
await list('drafts', { draft: true });
await list('published in German', { locale: 'de' });
const versions = await payload.findVersions({ collection: 'posts', where: { parent: { equals: berlin.id } }, sort: 'createdAt' });
show('versions', versions.docs.map(({ version }) => version.title));
await payload.restoreVersion({ collection: 'posts', id: versions.docs[0].id });
show('restored', (await payload.findByID({ ...post, draft: true })).title);
await payload.updateGlobal({ slug: 'site', data: { motto: 'Onward' } });
show('global', (await payload.findGlobal({ slug: 'site' })).motto);
show('deleted', (await payload.delete({ collection: 'posts', where: { slug: { equals: 'paris' } } })).docs.length);
process.exit(0);
