// An executed plan as a tree. The root returns the result, and each stage reads from the stages below it.
import { call } from './api.js';
import { badge, bar, code, element, problem, quiet } from './dom.js';
import { count, shortened } from './format.js';

/** @typedef {{stage: string, inputStage?: Stage, inputStages?: Stage[]} & Record<string, any>} Stage */

const DETAILS = ['indexName', 'indexBounds', 'filter', 'sortPattern', 'transformBy', 'limitAmount', 'skipAmount', 'argument'];
const FIGURES = { nReturned: 'returned', keysExamined: 'keys examined', docsExamined: 'documents examined' };
const WARNINGS = new Map([['COLLSCAN', 'scans the collection'], ['SORT', 'sorts without an index']]);

/** @param {import('./api.js').Query} query @param {AbortSignal} signal */
export async function explain(query, signal) {
  const { plan, text } = await call('explain', query, signal);
  const totals = (plan.stages?.[0]?.$cursor ?? plan).executionStats ?? {};
  const root = rootStage(plan);
  const milliseconds = Math.max(totals.executionTimeMillis ?? 0, root?.executionTimeMillisEstimate ?? 0);
  const figures = Object.entries({
    'Returned': count(root?.nReturned),
    'Documents examined': count(totals.totalDocsExamined),
    'Keys examined': count(totals.totalKeysExamined),
    'Time': `${count(milliseconds)} ms`,
  });
  const failure = plan.errorMessage ?? totals.errorMessage;
  return [
    failure && problem(failure),
    element('div', 'figures', figures.map(([name, value]) => element('div', 'card', quiet(name), element('b', {}, value)))),
    root && element('ul', 'plan', draw(root)),
    element('details', {}, element('summary', {}, 'Full output'), element('pre', 'card', text)),
  ];
}

/** Chains a pipeline's stages on top of the plan of its query. @param {Record<string, any>} plan @returns {Stage | undefined} */
function rootStage(plan) {
  let root = plan.executionStats?.executionStages ?? plan.queryPlanner?.winningPlan;
  for (const entry of plan.stages ?? []) {
    const [stage] = Object.keys(entry);
    root = entry.$cursor ? rootStage(entry.$cursor) : { ...entry, stage, argument: entry[stage], inputStage: root };
  }
  return root;
}

/** @param {Stage} stage @returns {HTMLElement} */
function draw(stage) {
  const inputs = stage.inputStages ?? (stage.inputStage ? [stage.inputStage] : []);
  const warning = WARNINGS.get(stage.stage);
  const figures = Object.entries(FIGURES).filter(([name]) => name in stage).map(([name, unit]) => `${count(stage[name])} ${unit}`);
  const details = DETAILS.filter((name) => name in stage).map((name) =>
    element('div', {}, name !== 'argument' && quiet(`${name} `), code(shortened(describe(name, stage[name]), 400))));
  return element('li', {},
    element('div', 'card', bar(element('b', {}, stage.stage), warning && badge(warning, 'warn'), quiet(figures.join(' · '))), details),
    inputs.length > 0 && element('ul', {}, inputs.map(draw)));
}

/** @param {string} name @param {string | object} value */
function describe(name, value) {
  if (typeof value === 'string') return value;
  return name === 'indexBounds' ? Object.entries(value).map((bounds) => bounds.join(': ')).join(', ') : JSON.stringify(value);
}
