// The page and its parameters are the URL's fragment, so that a query can be bookmarked.
import { element } from './dom.js';

/**
 * @typedef {object} Route
 * @property {string} page
 * @property {Record<string, string | undefined>} parameters
 * @property {import('./api.js').Namespace} namespace
 * @property {AbortSignal} signal Aborted when the user leaves the page.
 */

/** The last URL of each collection's tabs, so that switching tabs keeps their input. @type {Map<string, string>} */
const remembered = new Map();

/** @param {string} page @param {Record<string, string>} [parameters] */
export function href(page, parameters = {}) {
  const query = String(new URLSearchParams(Object.entries(parameters).filter(([, value]) => value)));
  return `#/${page}${query && '?'}${query}`;
}

/** @param {string} target @param {string} text */
export function link(target, text, isCurrent = false) {
  return element('a', { href: remembered.get(target) ?? target, ariaCurrent: isCurrent ? 'page' : null }, text);
}

/** @param {AbortSignal} signal @returns {Route} */
export function currentRoute(signal) {
  const [page, ...query] = location.hash.slice(2).split('?');
  const parameters = Object.fromEntries(new URLSearchParams(query.join('?')));
  const { database = '', collection = '' } = parameters;
  return { page: page || 'databases', parameters, namespace: { database, collection }, signal };
}

/** Updates the URL without loading the page again. @param {Route} route @param {Record<string, string>} parameters */
export function remember({ page, namespace, signal }, parameters) {
  const target = href(page, { ...namespace, ...parameters });
  remembered.set(href(page, namespace), target);
  if (!signal.aborted) history.replaceState(null, '', target);
}

/** Opens a page, or loads it again if it is open. */
export function go(target = location.hash) {
  if (target === location.hash) dispatchEvent(new HashChangeEvent('hashchange'));
  else location.hash = target;
}
