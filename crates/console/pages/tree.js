// A document as a tree. Branches are built when they open, and omitted parts are fetched on demand.
import { call } from './api.js';
import { button, element, fill, quiet } from './dom.js';
import { bytes, count, counted, shortened } from './format.js';

/** @typedef {{name: string, type: string, text: string, shortened?: true, count?: number, children?: Value[]}} Value */
/** @typedef {Value & {id: string | null, version: string, bytes: number}} Shown A whole document. */
/** @typedef {(path: number[], name: string) => unknown} Edit */
/** @typedef {{version: string, edit?: Edit}} Context */

/** @param {Value} value @param {string} name */
export const child = (value, name) => value.children?.find((it) => it.name === name);

/** A value on one line. @param {Value} value */
export function inline({ type, text, count: size }) {
  if (size === undefined) return element('span', { className: `value ${type}`, title: type }, text);
  return quiet(/^.….$/.test(text) ? `${text} ${counted(size, type === 'array' ? 'item' : 'field')}` : shortened(text, 90));
}

/** @param {Shown} shown @param {Edit} [edit] */
export function tree(shown, edit) {
  const root = element('div', { className: 'tree', tabIndex: 0, role: 'tree', ariaLabel: 'Fields' });
  appendChildren(root, shown, [], { version: shown.version, edit });
  root.onkeydown = (event) => {
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (!step) return;
    event.preventDefault();
    const rows = [...root.querySelectorAll('div')].filter((it) => it.role === 'treeitem' && it.offsetParent);
    rows[rows.findIndex((it) => it.contains(document.activeElement)) + step]?.focus();
  };
  return root;
}

/** @param {HTMLElement} parent @param {Value} container @param {number[]} path @param {Context} context */
function appendChildren(parent, container, path, context) {
  let shown = 0;
  const more = button('', async () => {
    const skip = shown;
    const values = await call('expand', { version: context.version, path, skip });
    if (skip === shown) append(values);
  }, 'plain');

  /** @param {Value[]} values */
  function append(values) {
    more.before(...values.flatMap((value) => branch(value, [...path, shown++], context)));
    const remaining = (container.count ?? 0) - shown;
    if (remaining) fill(more, `Show more (${count(remaining)} left)`);
    else more.remove();
  }

  parent.append(more);
  append(container.children ?? []);
  if (!shown && container.count) more.click();
}

/** @param {Value} value @param {number[]} path @param {Context} context @returns {HTMLElement[]} */
function branch(value, path, context) {
  const text = inline(value);
  // The first field of a stored document is its `_id`, which cannot change.
  const edit = context.edit && path[0] > 0 ? button('edit', () => context.edit?.(path, value.name), 'plain edit') : null;
  if (edit) Object.assign(edit, { tabIndex: -1, ariaLabel: `Edit ${value.name}` });
  const row = element('div', { role: 'treeitem', tabIndex: -1, ariaLevel: String(path.length) },
    element('span', 'name', value.name), ': ', text, value.shortened && moreText(text, path, context), edit);
  const nested = element('div', { role: 'group', hidden: true });

  /** @param {boolean} isOpen */
  function setOpen(isOpen) {
    if (!value.count) return;
    if (isOpen && !nested.firstChild) appendChildren(nested, value, path, context);
    row.ariaExpanded = String(isOpen);
    nested.hidden = !isOpen;
    text.hidden = isOpen;
  }

  setOpen(false);
  row.onclick = (event) => {
    if (event.target !== edit) setOpen(nested.hidden);
  };
  row.onkeydown = (event) => {
    if (event.target !== row || event.altKey || !['Enter', 'ArrowLeft', 'ArrowRight'].includes(event.key)) return;
    event.preventDefault();
    if (event.key === 'Enter') edit?.click();
    else setOpen(event.key === 'ArrowRight');
  };
  return value.count ? [row, nested] : [row];
}

/** @param {HTMLElement} text @param {number[]} path @param {Context} context */
function moreText(text, path, { version }) {
  let shown = 0;
  const more = button('Show more', async () => {
    const skip = shown;
    const part = await call('expand', { version, path, skip });
    if (skip !== shown) return;
    if (!skip) fill(text);
    text.append(part.text);
    shown = part.end;
    more.hidden = shown === part.bytes;
    fill(more, `Show more (${bytes(part.bytes - shown)} left)`);
  }, 'plain');
  return more;
}
