// MongoDB's MCP server over stdio, as an agent uses it. Its index check explains each query, and refuses it unless it finds an index.
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { Client } from '@modelcontextprotocol/sdk/client/index.js';
import { StdioClientTransport } from '@modelcontextprotocol/sdk/client/stdio.js';
import { packageName, show, until, uri } from './scenario.mjs';

const home = mkdtempSync(join(tmpdir(), 'mcp-'));
process.on('exit', () => rmSync(home, { recursive: true }));
const client = new Client({ name: 'scenario', version: '1' });
await client.connect(new StdioClientTransport({
  command: process.execPath,
  // Its native addon would look for a Docker daemon at startup, even with the Atlas tools disabled.
  args: ['--no-addons', join('node_modules', packageName, 'dist/esm/index.js')],
  env: {
    HOME: home,
    MDB_MCP_CONNECTION_STRING: uri,
    MDB_MCP_INDEX_CHECK: 'true',
    MDB_MCP_TELEMETRY: 'disabled',
    MDB_MCP_DISABLED_TOOLS: 'atlas,atlas-local,assistant',
    MDB_MCP_CONFIRMATION_REQUIRED_TOOLS: 'none',
    MDB_MCP_LOGGERS: 'stderr',
  },
}));

const database = new URL(uri).pathname.slice(1);
const target = { connectionId: 'preconfigured', database };
const orders = { ...target, collection: 'orders' };

// The server encloses data in tags with random names.
const withoutIds = (text) => text.replace(/untrusted-user-data-[0-9a-f-]+/g, 'data');

// Shows the tool's error or, through `describe`, its result.
async function call(label, name, parameters, describe = (_, text) => text) {
  const { content, isError, structuredContent } = await client.callTool({ name, arguments: parameters });
  const text = withoutIds(content.map((part) => part.text).join(' '));
  show(`${name}, ${label}`, isError ? { error: text } : describe(structuredContent, text));
}

const structured = (result) => result;
const stages = (plan) => (plan ? [plan.stage, ...stages(plan.inputStage)] : []);

await call('new', 'create-collection', orders);
const documents = Array.from({ length: 40 }, (_, n) => ({ _id: n, customer: `c${n % 4}`, total: n * 10, tags: ['a', `t${n % 3}`] }));
await call('new', 'insert-many', { ...orders, documents });
await call('duplicate', 'insert-many', { ...orders, documents: [{ _id: 1 }] });
await call('compound', 'create-index', { ...orders, definition: [{ type: 'classic', keys: { customer: 1, total: -1 } }] });
await call('all', 'collection-indexes', orders, structured);
await call('sampled', 'collection-schema', orders, ({ schema }) => Object.entries(schema).sort());
await call('all', 'list-collections', target, structured);
const hasOwn = ({ databases }) => databases.some(({ name }) => name === database);
await call('own', 'list-databases', { connectionId: target.connectionId }, hasOwn);
await call('size', 'collection-storage-size', orders, ({ size, units }) => [size, units]);
await call('counts', 'db-stats', target, ({ stats }) => [stats.collections, stats.objects, stats.indexes, stats.dataSize]);
await call('recent', 'mongodb-logs', { connectionId: target.connectionId, limit: 1 }, ({ logs }) => logs.length);

const filters = { indexed: { customer: 'c1', total: { $gt: 200 } }, _id: { _id: 5 }, unindexed: { total: 50 } };
for (const [label, filter] of Object.entries(filters)) {
  await call(label, 'find', { ...orders, filter, projection: { total: 1 }, sort: { total: -1 }, limit: 3 });
  await call(label, 'count', { ...orders, query: filter });
  const match = { $match: filter };
  for (const [shape, pipeline] of Object.entries({
    match: [match],
    project: [match, { $project: { total: 1 } }],
    covered: [match, { $project: { _id: 0, total: 1 } }],
    computed: [match, { $project: { gross: { $multiply: ['$total', 2] } } }],
    unset: [match, { $unset: 'tags' }],
    page: [match, { $sort: { total: 1 } }, { $project: { total: 1 } }, { $skip: 1 }, { $limit: 2 }],
    // The check does not look into `stages`, so it refuses these on both servers.
    unwind: [match, { $unwind: '$tags' }],
    group: [match, { $group: { _id: '$customer', total: { $sum: '$total' } } }],
  })) {
    await call(`${label}, ${shape}`, 'aggregate', { ...orders, pipeline });
  }
  await call(label, 'update-many', { ...orders, filter, update: { $set: { paid: true } } });
}

for (const method of [
  { name: 'find', arguments: { filter: filters.indexed } },
  { name: 'aggregate', arguments: { pipeline: [{ $match: filters.indexed }, { $project: { tags: 1 } }] } },
  { name: 'count', arguments: { query: filters.unindexed } },
]) {
  await call(method.name, 'explain', { ...orders, method: [method], verbosity: 'executionStats' }, ({ explainResult }) => {
    const { nReturned, totalDocsExamined } = explainResult.executionStats;
    return [stages(explainResult.queryPlanner.winningPlan), nReturned, totalDocsExamined];
  });
}

const exportTarget = [{ name: 'find', arguments: { filter: filters.indexed } }];
const started = await client.callTool({ name: 'export', arguments: { ...orders, exportTitle: 'orders', exportTarget } });
const link = started.content.find(({ type }) => type === 'resource_link');
let exported;
await until(async () => {
  exported = (await client.readResource({ uri: link.uri })).contents.at(-1);
  return !exported.text.includes('still being generated');
});
show('export', withoutIds(exported.text));

await call('documents', 'aggregate-db', { ...target, pipeline: [{ $documents: [{ a: 1 }] }] });
for (const [label, filter] of Object.entries(filters)) await call(label, 'delete-many', { ...orders, filter });
await call('missing', 'rename-collection', { ...target, collection: 'missing', newName: 'other' });
await call('existing', 'rename-collection', { ...orders, newName: 'archive' });
await call('compound', 'drop-index', { ...target, collection: 'archive', indexName: 'customer_1_total_-1', type: 'classic' });
await call('second', 'create-collection', orders);
await call('second', 'drop-collection', orders);
await client.close();
