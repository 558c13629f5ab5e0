// A live view of a collection's change events. It resumes after a pause or a failover without a gap.
import { UNAVAILABLE, call, hasStatus, pause, superseding } from './api.js';
import { badge, bar, button, code, element, fill, form, input, labelled, problem, quiet } from './dom.js';
import { counted } from './format.js';
import { child, inline, tree } from './tree.js';

const EVENTS_MAX = 200;
const RETRY_MS = 1000;
/** Keeps the page responsive while a collection changes faster than it can be drawn. */
const POLL_PAUSE_MS = 50;
const TONES = new Map([['insert', 'good'], ['update', 'warn'], ['replace', 'warn']]);

/** @param {import('./route.js').Route} route */
export function changesTab({ namespace, signal: pageSignal }) {
  const filter = input('filter', '', '{ operationType: "update" }');
  const [status, events] = [bar(), element('div', 'card events')];
  const nextSignal = superseding(pageSignal);
  let position = { id: '', filter: '' };
  let seen = 0;

  async function watch() {
    const signal = nextSignal();
    fill(toggle, 'Pause');
    while (!signal.aborted) {
      try {
        const reply = await call('changes', { ...namespace, ...position }, signal);
        position.id = reply.token ?? position.id;
        seen += reply.events.length;
        events.prepend(...reply.events.map(eventRow).reverse());
        while (events.childElementCount > EVENTS_MAX) events.lastChild?.remove();
        const summary = `${counted(seen, 'change')}${seen > EVENTS_MAX ? `; the last ${EVENTS_MAX} are shown` : ''}`;
        fill(status, badge('live', 'good'), quiet(seen ? summary : 'Changes appear here as they happen.'));
        await pause(POLL_PAUSE_MS);
      } catch (error) {
        if (signal.aborted) return;
        if (!hasStatus(error, UNAVAILABLE)) return stop(problem(error, inputs));
        fill(status, badge('reconnecting', 'warn'));
        await pause(RETRY_MS);
      }
    }
  }

  /** @param {HTMLElement} reason */
  function stop(reason) {
    nextSignal();
    fill(toggle, 'Resume');
    fill(status, reason);
  }

  function restart() {
    position = { id: '', filter: filter.value };
    seen = 0;
    fill(events);
    watch();
  }

  const toggle = button('Pause', () => (toggle.textContent === 'Pause' ? stop(badge('paused')) : watch()));
  const inputs = form('query', restart, labelled('Filter on events', filter), element('button', 'primary', 'Watch'), toggle);
  watch();
  return [inputs, status, events];
}

/** @param {import('./tree.js').Shown} event */
function eventRow(event) {
  /** @param {string} name */
  const quotedPart = (name) => child(event, name)?.text.split('"')[1] ?? '';
  const operation = quotedPart('operationType');
  const update = child(event, 'updateDescription');
  const change = update ? child(update, 'updatedFields') : child(event, 'fullDocument');
  const row = element('details', {}, element('summary', {},
    quiet(new Date(quotedPart('wallTime')).toLocaleTimeString()),
    badge(operation, TONES.get(operation) ?? 'bad'),
    code(child(event, 'documentKey')?.text ?? ''),
    change && element('code', {}, inline(change))));
  row.addEventListener('toggle', () => row.append(tree(event)), { once: true });
  return row;
}
