// A collection's fields and their types, from a sample.
import { call } from './api.js';
import { actions, bar, button, code, element, empty, quiet, region, table } from './dom.js';
import { bare, counted, percent, shortened } from './format.js';
import { href } from './route.js';

/** @typedef {{path: string, documents: number, types: Record<string, number>, examples: string[]}} Field */

/** @param {import('./route.js').Route} route */
export function fieldsTab({ namespace, signal }) {
  /** @param {Field} field */
  function typeLinks({ path, types }) {
    const total = Object.values(types).reduce((sum, it) => sum + it);
    return Object.entries(types).sort((left, right) => right[1] - left[1]).map(([type, values]) => {
      const filter = `{ ${JSON.stringify(path.replaceAll('[]', ''))}: { $type: "${type}" } }`;
      return element('a', { className: `badge value ${type}`, href: href('documents', { ...namespace, filter }) },
        values === total ? type : `${type} ${percent(values / total)}`);
    });
  }

  const list = region(async () => {
    /** @type {{sampled: number, truncated: boolean, fields: Field[]}} */
    const { sampled, truncated, fields } = await call('fields', namespace, signal);
    if (!sampled) return empty('This collection has no documents.');
    const scope = `${truncated ? 'The first ' : ''}${counted(fields.length, 'field')} in a sample of ${counted(sampled, 'document')}.`;
    return [
      bar(quiet(`${scope} Select a type to see its documents.`), actions(button('Sample again', () => void list.reload()))),
      table(['Field', 'Types', 'Present in', 'Examples'], fields.map((field) => [
        element('code', 'unbroken', field.path),
        typeLinks(field),
        element('span', 'unbroken', element('progress', { max: sampled, value: field.documents }), ` ${percent(field.documents / sampled)}`),
        quiet(code(shortened(field.examples.map(bare).join(', '), 42))),
      ])),
    ];
  });
  return [list];
}
