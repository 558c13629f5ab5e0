// The navigation: pages, databases with the collections of the open one, and the session.
import { call, session } from './api.js';
import { actions, badge, bar, button, element, fill, quiet, select } from './dom.js';
import { byName, internalLast } from './format.js';
import { logOut } from './login.js';
import { href, link } from './route.js';

const PAGES = { databases: 'Databases', queries: 'Queries', operations: 'Operations', users: 'Users and roles' };

export function sidebar() {
  const pages = element('nav', { ariaLabel: 'Pages' });
  const catalog = element('nav', { className: 'catalog', ariaLabel: 'Databases and collections' });
  const search = element('input', { type: 'search', placeholder: 'Find by name', ariaLabel: 'Find by name', oninput: narrow });
  const primary = quiet();
  let openDatabase = '';

  function narrow() {
    for (const entry of catalog.querySelectorAll('a')) entry.hidden = !entry.text.toLowerCase().includes(search.value.toLowerCase());
  }

  /** @param {import('./route.js').Route} route */
  async function update({ page, namespace, signal }) {
    fill(pages, Object.entries(PAGES).map(([name, title]) => link(href(name), title, name === page)));
    const database = (openDatabase = namespace.database || openDatabase);
    // The page itself reports errors.
    /** @param {string} name @returns {Promise<{name: string}[]>} */
    const list = (name) => call(name, { database }, signal).catch(() => []);
    const [databases, collections, status] = await Promise.all([
      list('databases'),
      database ? list('collections') : [],
      call('session', {}, signal).catch(() => null),
    ]);
    if (signal.aborted) return;
    fill(primary, status ? status.primary && `Primary ${status.primary}` : badge('not connected', 'bad'));
    const nested = collections.sort(byName).map(({ name }) =>
      link(href('documents', { database, collection: name }), name, name === namespace.collection));
    fill(catalog, databases.sort(internalLast).flatMap(({ name }) => [
      link(href('collections', { database: name }), name, page === 'collections' && name === database),
      name === database && element('div', {}, nested),
    ]));
    narrow();
  }

  const theme = select('Theme', { system: 'Auto theme', light: 'Light', dark: 'Dark' });
  theme.value = document.documentElement.dataset.theme ?? 'system';
  theme.onchange = () => localStorage.setItem('theme', (document.documentElement.dataset.theme = theme.value));
  const brand = element('div', 'brand', element('img', { src: 'icon.svg', alt: '' }), 'cstore', session.readOnly && badge('read-only', 'warn'));
  const footer = element('footer', {}, session.user && element('b', {}, session.user), primary,
    bar(theme, session.token && actions(button('Log out', logOut, 'plain'))));
  return Object.assign(element('aside', {}, brand, pages, search, catalog, footer), { update });
}
