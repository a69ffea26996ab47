// Shows a page of the open queues, the oldest first, and lets the user select among them.

import { find, make, write } from '../dom.js';
import { ask, query } from '../requests.js';
import { moment, plain, userText } from '../text.js';
import { clock, count, number } from '../words.js';
import { addressWith, current } from './address.js';

const PAGE_DEFAULT = 100;

// Each queue that is shown, with its checkbox.
let rows = [];

export const selected = () => rows.filter(({ box }) => box.checked).map(({ queue }) => queue);

export const nameOf = ({ subject }) => (subject ? userText(subject) : make('span', 'quiet', '(no subject)'));

function element(tag, className, ...content) {
  const parent = make(tag, className);
  parent.append(...content);
  return parent;
}

const linkToEvents = (parameters, content) => Object.assign(element('a', '', content), { href: `/events${query(parameters)}` });
const timeNote = (label, micros) => (micros ? element('small', '', label, moment(new Date(micros / 1000).toISOString())) : '');

function rowOf(queue) {
  const { subject, index, state, worker, postponements } = queue;
  const box = Object.assign(make('input'), { type: 'checkbox', ariaLabel: `Select ${plain(subject)}` });
  const notes = [
    worker && element('small', '', 'by ', userText(worker)),
    timeNote('since ', queue.leased_since_micros),
    timeNote('next attempt ', queue.next_attempt_micros),
  ];
  const cells = [
    element('td', 'action', box),
    element('td', 'subject', subject ? linkToEvents({ subject }, nameOf(queue)) : nameOf(queue)),
    element('td', '', linkToEvents({ subject, to: index }, `#${index}`)),
    element('td', 'state', make('span', state, state), ...notes),
    element('td', 'attempts', number(queue.attempts), postponements ? make('small', '', count(postponements, 'postponement')) : ''),
    element('td', 'error', userText(queue.error)),
  ];
  return { queue, box, row: element('tr', '', ...cells) };
}

function showSelection() {
  const { length } = selected();
  find('all').checked = length > 0 && length === rows.length;
  find('all').indeterminate = length > 0 && length < rows.length;
  for (const [id, label] of [['retry', 'Retry'], ['drop', 'Drop']]) {
    find(id).disabled = length === 0;
    write(find(id), length === 0 ? `${label}…` : `${label} ${number(length)}…`);
  }
}

function show(queues, next, note) {
  rows = queues.map(rowOf);
  find('queues').replaceChildren(...rows.map(({ row }) => row));
  find('table').hidden = rows.length === 0;
  Object.assign(find('first'), { hidden: !current().after, href: addressWith({}) });
  Object.assign(find('next'), { hidden: next === null, href: addressWith({ after: next }) });
  write(find('queues-note'), note);
  showSelection();
}

// Rows of another filter must not stay, where they could be selected.
export const clear = () => show([], null, 'Searching…');

// Searches until the page is full. It shows the result if `mayShow()`.
export async function load(signal, mayShow) {
  const view = current();
  const limit = Number(view.limit) || PAGE_DEFAULT;
  const queues = [];
  let after = view.after;
  try {
    do {
      const step = await ask(`/consumer/queues${query({ ...view, after, limit: limit - queues.length })}`, 'json', signal);
      queues.push(...step.queues);
      after = step.next;
      if (after !== null && rows.length === 0) write(find('queues-note'), `Searching… ${number(queues.length)} found up to event ${number(after)}`);
    } while (after !== null && queues.length < limit);
  } catch (error) {
    if (!signal.aborted) show([], null, `The queues were not listed: ${plain(error.message)}`);
    return;
  }
  if (!mayShow()) return;
  // A queue that has made progress between two steps is in both.
  const distinct = [...new Map(queues.map((queue) => [queue.subject, queue])).values()];
  const none = view.state || view.prefix || view.error ? 'queue matches' : 'queue is open';
  const found = distinct.length > 0 ? `${count(distinct.length, 'queue')}, the oldest first` : `No ${view.after ? 'further ' : ''}${none}`;
  show(distinct, after, `${found}, as of ${clock()}.`);
}

find('queues').addEventListener('change', showSelection);
find('all').addEventListener('change', () => {
  for (const { box } of rows) box.checked = find('all').checked;
  showSelection();
});
