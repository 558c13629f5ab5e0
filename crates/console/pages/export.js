// The export of a query's result.
import { call } from './api.js';
import { ask } from './dialogs.js';
import { element, labelled, quiet, select } from './dom.js';

const FORMATS = { relaxed: 'JSON, one document a line', canonical: 'JSON with exact types', csv: 'CSV for spreadsheets' };

/** @param {import('./api.js').Query} query */
export function exportResult(query) {
  const format = select('Format', FORMATS);
  const submit = async () => {
    const text = await call('export', { ...query, format: format.value });
    const isCsv = format.value === 'csv';
    // Excel recognizes UTF-8 only by its byte order mark.
    const href = URL.createObjectURL(new Blob([isCsv ? '\ufeff' : '', text], { type: 'application/octet-stream' }));
    element('a', { href, download: `${query.collection}.${isCsv ? 'csv' : 'json'}` }).click();
    setTimeout(() => URL.revokeObjectURL(href), 60_000);
  };
  return ask({ title: 'Export the result', verb: 'Export', submit },
    labelled('Format', format), quiet('The file has all pages of the result. For more than 64 MiB, use cstore export.'));
}
