// A collection's indexes and search indexes, and the advice for it.
import { adviceCards, buildIndex, dropIndexButton } from './advice.js';
import { call } from './api.js';
import { ask } from './dialogs.js';
import { actions, badge, changeButton, code, element, empty, input, labelled, quiet, region, subheading, table, textArea } from './dom.js';
import { bytes, shortened } from './format.js';

/** @typedef {import('./api.js').Namespace} Namespace */

const SEARCH_TEMPLATE = '{\n  name: "default",\n  type: "search",\n  definition: { mappings: { dynamic: true } }\n}';
const VECTOR_HINT = 'For vectors, use the type "vectorSearch" and the definition ' +
  '{ fields: [{ type: "vector", path: "embedding", numDimensions: 384, similarity: "cosine" }] }.';
const STATUS_INTERVAL_MS = 2000;

/** @param {import('./collection.js').Tab} tab */
export function indexesTab({ namespace, signal, refreshSizes }) {
  function reload() {
    for (const part of [indexes, advice, search]) part.reload();
    refreshSizes();
  }

  const indexes = region(async () => {
    /** @type {[{name: string, key: string}[], {indexSizes?: Record<string, number>}]} */
    const [list, sizes] = await Promise.all([call('indexes', namespace, signal), call('sizes', namespace, signal).catch(() => ({}))]);
    return table(['Name', 'Key', 'Options', '#Size', ''], list.map(({ name, key, ...options }) => [
      name,
      code(key),
      Object.entries(options).filter(([option]) => !/^v$|Version$/.test(option))
        .map(([option, value]) => badge(value === true ? option : `${option}: ${value}`)),
      bytes(sizes.indexSizes?.[name]),
      actions(name !== '_id_' && dropIndexButton(namespace, name, reload)),
    ]));
  });
  const advice = region(async () => {
    const cards = adviceCards(namespace.database, await call('advice', namespace, signal), reload);
    return cards.length ? cards : empty('No advice for the queries that have run so far.');
  });
  const search = region(async () => {
    /** @type {{name: string, type?: string, status: string, latestDefinition: string}[]} */
    const list = await call('searchIndexes', namespace, signal);
    if (!list.length) return empty('No full-text or vector search indexes.');
    if (list.some(({ status }) => ['PENDING', 'BUILDING'].includes(status))) setTimeout(() => void search.reload(), STATUS_INTERVAL_MS);
    return table(['Name', 'Type', 'Status', 'Definition', ''], list.map(({ name, type, status, latestDefinition }) => [
      name,
      type ?? 'search',
      badge(status.toLowerCase(), status === 'READY' ? 'good' : 'warn'),
      code(shortened(latestDefinition, 2000)),
      actions(dropIndexButton(namespace, name, reload, 'dropSearchIndex')),
    ]));
  });
  return [
    subheading('Indexes', actions(changeButton('New index', async () => (await createIndex(namespace)) && reload()))), indexes,
    subheading('Advice'), advice,
    subheading('Search indexes', actions(changeButton('New search index', async () => (await createSearchIndex(namespace)) && reload()))), search,
  ];
}

/** @param {Namespace} namespace */
function createIndex(namespace) {
  const key = input('key', '', '{ customer: 1, created: -1 }');
  const options = input('options', '', '{ unique: true }');
  const warning = element('p', { className: 'error', hidden: true }, 'A TTL index permanently deletes expired documents, including existing ones.');
  options.oninput = () => (warning.hidden = !options.value.includes('expireAfterSeconds'));
  const status = element('div', { role: 'status' });
  const submit = () => buildIndex({ ...namespace, key: key.value, options: options.value }, status);
  return ask({ title: 'New index', verb: 'Build', submit }, labelled('Key', key), labelled('Options', options), warning, status);
}

/** @param {Namespace} namespace */
function createSearchIndex(namespace) {
  const text = textArea('text', SEARCH_TEMPLATE);
  const submit = () => call('createSearchIndex', { ...namespace, text: text.value });
  return ask({ title: 'New search index', verb: 'Create', kind: 'wide', submit }, labelled('Index', text), quiet(VECTOR_HINT));
}
