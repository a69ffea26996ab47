// Counts all queues of the selected state and prefix by their errors, and shows the largest groups.

import { arrange, find, make, renew, write } from '../dom.js';
import { ask, query } from '../requests.js';
import { plain, userText } from '../text.js';
import { clock, count, number } from '../words.js';
import { addressWith, current } from './address.js';

const SHOWN_MAX = 50;
// Beyond this many groups, the smallest are forgotten after each step.
const KEPT_MAX = 20_000;

// The element of each group that is shown, by its pattern.
let items = new Map();
// All groups and the number of their queues; null until the count is complete.
let counted = null;

// The link stays, and with it the focus.
function itemOf({ pattern, common_error: commonError, queues }) {
  const item = items.get(pattern) ?? make('li');
  const link = item.firstChild ?? item.appendChild(make('a'));
  link.dataset.pattern = pattern;
  renew(link, [make('strong', '', number(queues)), userText(commonError || pattern)]);
  return item;
}

// The number of queues that match all filters, on all pages; undefined if it is not known.
export function matching() {
  const { error } = current();
  return error ? counted?.groups.find((group) => group.pattern === error)?.queues : counted?.total;
}

// Marks the group that the address selects. Its link ends the filter.
export function showFilter() {
  const { error } = current();
  for (const link of find('errors').querySelectorAll('a')) {
    const isCurrent = link.dataset.pattern === error;
    link.ariaCurrent = String(isCurrent);
    link.href = addressWith({ error: isCurrent ? '' : link.dataset.pattern });
  }
  find('error-filter').hidden = error === '';
  find('error-pattern').replaceChildren(userText(error));
  find('any-error').href = addressWith({ error: '' });
}

function show(groups, note) {
  items = new Map(groups.slice(0, SHOWN_MAX).map((group) => [group.pattern, itemOf(group)]));
  arrange(find('errors'), [...items.values()]);
  write(find('errors-note'), note);
  showFilter();
}

// Returns the groups of both lists, the largest first.
function merged(groups, added) {
  const byPattern = new Map(groups.map((group) => [group.pattern, group]));
  for (const group of added) {
    const known = byPattern.get(group.pattern) ?? { ...group, queues: 0 };
    known.queues += group.queues;
    if (known.common_error !== group.common_error) known.common_error = null;
    byPattern.set(group.pattern, known);
  }
  return [...byPattern.values()].sort((a, b) => b.queues - a.queues).slice(0, KEPT_MAX);
}

const sum = (groups) => groups.reduce((total, group) => total + group.queues, 0);

export function clear() {
  counted = null;
  show([], 'Counting…');
}

// Shows the groups after each step, if `mayShow()`.
export async function load(signal, mayShow) {
  const { name, state, prefix } = current();
  let groups = [];
  let total = 0;
  let after = null;
  try {
    do {
      const step = await ask(`/consumer/errors${query({ name, state, prefix, after })}`, 'json', signal);
      total += sum(step.groups);
      groups = merged(groups, step.groups);
      after = step.next;
      const others = total - sum(groups.slice(0, SHOWN_MAX));
      const found = `${count(total, `${state} queue`.trim())}${prefix ? ' with this prefix' : ''}`;
      const rest = others > 0 ? ` Rarer errors, of ${count(others, 'queue')}, are not listed.` : '';
      if (!mayShow()) continue;
      if (after === null) counted = { groups, total };
      show(groups, after === null ? `${found}, as of ${clock()}.${rest}` : `Counting… ${found} so far`);
    } while (after !== null);
  } catch (error) {
    if (!signal.aborted) show([], `The errors were not counted: ${plain(error.message)}`);
  }
}
