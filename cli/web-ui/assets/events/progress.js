// Shows how far each consumer is with the selected subject, and what holds it up.

import { arrange, find, make, renew, write } from '../dom.js';
import { isPaused } from './history.js';
import { addressOfConsumer, poll, query } from '../requests.js';
import { plain, userText, withCommands } from '../text.js';

// Each request is a call to the leader.
const INTERVAL_MS = 2_000;

let subject = '';
// The element of each consumer, by its name.
let items = new Map();
let stop = () => {};

function line(className, ...content) {
  const paragraph = make('p', className);
  paragraph.append(...content);
  return paragraph;
}

function linesOf({ name, state, summary, error, causes }) {
  const link = Object.assign(make('a'), { href: addressOfConsumer(name) });
  link.append(make('strong', '', name));
  return [
    line('', link, ' ', make('span', 'badge', state), ' ', userText(`${summary}.`)),
    ...(error ? [line('error', userText(error))] : []),
    ...causes.flatMap(({ text, next }) => [line('', userText(`${text}.`)), line('quiet', ...withCommands(`Next: ${next}.`))]),
  ];
}

function itemOf(consumer) {
  const item = items.get(consumer.name) ?? make('li');
  item.classList.toggle('held-up', consumer.is_held_up);
  item.classList.toggle('done', consumer.state === 'done');
  // A line that has not changed stays, so that a command can be selected while a time next to it counts on.
  renew(item, linesOf(consumer));
  return item;
}

function show(consumers, note) {
  items = new Map(consumers.map((consumer) => [consumer.name, itemOf(consumer)]));
  arrange(find('progress-list'), [...items.values()]);
  find('progress-list').hidden = consumers.length === 0;
  write(find('progress-note'), note);
}

function answered(consumers) {
  const heldUpFirst = consumers.toSorted((a, b) => b.is_held_up - a.is_held_up);
  show(heldUpFirst, consumers.length === 0 ? 'No consumer that this page may view has this subject in its filter.' : '');
}

// An earlier answer does not stay, because its "done" may no longer be true.
const failed = (error) => show([], `Consumers were not checked: ${plain(error.message)}`);

export function reload() {
  stop();
  if (subject === '') return;
  const path = () => `/events/progress${query({ subject })}`;
  stop = poll({ path, intervalMs: INTERVAL_MS, isWanted: () => !isPaused(), answered, failed });
}

export function showProgress(view) {
  if (view.subject === subject) return;
  subject = view.subject;
  find('progress').hidden = subject === '';
  show([], 'Loading…');
  reload();
}
