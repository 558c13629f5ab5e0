// The server's index advice, and building and dropping an index.
import { call, pause } from './api.js';
import { confirmFirst } from './dialogs.js';
import { actions, badge, bar, changeButton, code, element, fill, problem, quiet, toast } from './dom.js';
import { count, counted, duration } from './format.js';
import { progressBar, runningOperations } from './operations.js';

/** @typedef {import('./api.js').Namespace} Namespace */
/**
 * @typedef {object} Suggestion
 * @property {string} collection
 * @property {string} name
 * @property {string} key
 * @property {string} [collation]
 * @property {string[]} queryShapeHashes
 * @property {number} executions
 * @property {number} examinedBefore
 * @property {number} examinedAfter
 * @property {number} savedMicros
 */
/** @typedef {{collection: string, name: string, coveredBy?: string, since?: number}} Surplus */
/** @typedef {{create: Suggestion[], unhide: Suggestion[], redundant: Surplus[], unused: Surplus[], unreachableMembers: string[]}} Advice */

const PROGRESS_INTERVAL_MS = 400;
/** Usage counters start at a restart or a build, so a shorter time proves little. */
const UNUSED_MS_MIN = 7 * 24 * 3600 * 1000;

/** @param {string} database @param {Advice} advice @param {() => void} onChange */
export function adviceCards(database, { create, unhide, redundant, unused, unreachableMembers }, onChange) {
  /** @param {Surplus} index */
  const surplusCard = ({ collection, name, coveredBy, since = 0 }) => element('div', 'card advice', bar(
    badge(coveredBy ? 'redundant' : 'unused', 'warn'), code(name), `on ${database}.${collection}`,
    quiet(coveredBy ? `${coveredBy} serves the same queries.` : `No member has used it since ${new Date(since).toLocaleString()}.`),
    actions(dropIndexButton({ database, collection }, name, onChange))));
  return [
    ...create.map((it) => suggestionCard(database, it, onChange)),
    ...unhide.map((it) => suggestionCard(database, it, onChange, true)),
    ...[...redundant, ...unused.filter(({ since = 0 }) => Date.now() - since >= UNUSED_MS_MIN)].map(surplusCard),
    ...unreachableMembers.map((member) => quiet(`The advice for ${database} omits the queries of ${member}, which is unreachable.`)),
  ];
}

/** @param {Namespace} namespace @param {string} name @param {() => void} onChange */
export function dropIndexButton(namespace, name, onChange, operation = 'dropIndex') {
  return changeButton('Drop', async () => {
    const consequence = `Queries that need ${name} on ${namespace.collection} will slow down or fail until it is built again.`;
    if (await confirmFirst('Drop index', consequence, () => call(operation, { ...namespace, name }))) onChange();
  }, 'plain danger');
}

/** Builds an index, and shows its progress in `status`. @param {Namespace & {key: string, options: string}} index @param {Element} status */
export async function buildIndex(index, status) {
  let isBuilding = true;

  async function follow() {
    await pause(PROGRESS_INTERVAL_MS);
    while (isBuilding && status.isConnected) {
      const running = await runningOperations().catch(() => null);
      const progress = running?.rows.find((it) => it.progress && it.ns === `${index.database}.${index.collection}`)?.progress;
      if (progress && isBuilding) fill(status, 'Building ', progressBar(progress));
      await pause(PROGRESS_INTERVAL_MS);
    }
  }

  fill(status, 'Building ', element('progress'));
  follow();
  try {
    await call('createIndex', index);
    toast(`Built the index ${index.key}`);
  } finally {
    isBuilding = false;
    fill(status);
  }
}

/** @param {string} database @param {Suggestion} suggestion @param {() => void} onChange */
function suggestionCard(database, suggestion, onChange, isHidden = false) {
  const { collection, name, key, collation, executions, examinedBefore, examinedAfter, savedMicros } = suggestion;
  const status = element('div', { role: 'status' });
  const build = changeButton(isHidden ? 'Unhide index' : 'Build index', async () => {
    if (!build) return;
    build.disabled = true;
    const options = `{ name: ${JSON.stringify(name)}, ${collation ? `collation: ${collation}` : ''} }`;
    const index = { database, collection, name, key, options };
    await (isHidden ? call('unhideIndex', index) : buildIndex(index, status)).then(onChange, (error) => {
      // The user may have left the page during a long build.
      if (!status.isConnected) throw error;
      fill(status, problem(error));
      build.disabled = false;
    });
  }, 'primary');
  const benefit = `A query would examine about ${count(examinedAfter)} keys and documents instead of ${count(examinedBefore)}. ` +
    `That would have saved ${duration(savedMicros)} in ${counted(executions, 'run')}.`;
  return element('div', 'card advice suggested',
    bar(element('div', {}, bar(element('b', {}, code(key)), `on ${database}.${collection}`, collation && code(collation)), quiet(benefit)), actions(build)),
    status);
}
