// Lists a page of the subjects that begin with a prefix.

import { arrange, find, make, write } from '../dom.js';
import { number } from '../words.js';
import { addressOf, offer } from './address.js';
import { isPaused } from './history.js';
import { poll, query } from '../requests.js';
import { moment, plain, userText } from '../text.js';

const INTERVAL_MS = 3_000;

let view = null;
// The latest answer; null before the first.
let page = null;
// The links of its entries.
let links = new Map();
// The first index that is kept, once it is known that events were dropped. Asking from there on saves a refused call to each member.
let keptFrom = null;
let failure = null;
let stop = () => {};

function note() {
  if (failure !== null) return failure.isForbidden ? 'This page may not list these subjects.' : `Subjects cannot be listed: ${plain(failure.message)}`;
  if (page === null) return 'Loading…';
  const dropped = keptFrom === null ? '' : `Subjects without events from index ${number(keptFrom)} on are missing, because earlier events were dropped.`;
  if (page.may_lack_scheduled) return `Subjects that have only schedules may be missing: type more of the subject. ${dropped}`;
  if (page.entries.length > 0 || page.next !== null) return dropped;
  if (view.after) return `No further subjects. ${dropped}`;
  return `${view.prefix ? 'No subject begins with this text.' : 'No event has a subject yet.'} ${dropped}`;
}

function newLink({ prefix, subject, scheduled }) {
  const link = make('li').appendChild(make('a', prefix === undefined ? '' : 'group'));
  const kind = scheduled === undefined ? '' : 'only scheduled';
  link.append(userText(prefix ?? subject ?? scheduled), make('span', 'quiet', prefix === undefined ? kind : 'subjects ›'));
  return link;
}

function show() {
  const before = links;
  links = new Map();
  for (const entry of page?.entries ?? []) {
    const { prefix, scheduled, subject = scheduled, time } = entry;
    const key = JSON.stringify([prefix, subject, scheduled]);
    const link = before.get(key) ?? newLink(entry);
    link.href = addressOf(subject === undefined ? { prefix } : { prefix: view.prefix, after: view.after, subject });
    link.ariaCurrent = String(subject === view.subject);
    if (time && link.lastChild.dateTime !== time) link.lastChild.replaceWith(moment(time));
    links.set(key, link);
  }
  arrange(find('subjects'), [...links.values()].map((link) => link.parentElement));
  write(find('subjects-note'), note());
  offer('first', view.after && { ...view, after: '' });
  offer('next', page?.next && { ...view, after: page.next });
}

function answered(answer) {
  const isFirst = page === null;
  [page, failure] = [answer, null];
  keptFrom = answer.kept_from ?? keptFrom;
  show();
  const list = find('subjects');
  if (isFirst) list.scrollTop = (list.querySelector('[aria-current="true"]')?.offsetTop ?? 0) - list.clientHeight / 2;
}

function failed(error) {
  failure = error;
  // The next answer may be that of another cluster. A late one is still that to the present request.
  if (!error.isLate) keptFrom = null;
  // The permission may have been withdrawn.
  if (error.isForbidden) page = null;
  show();
}

export function reload() {
  stop();
  const path = () => `/events/subjects${query({ prefix: view.prefix, after: view.after, from: keptFrom })}`;
  stop = poll({ path, intervalMs: INTERVAL_MS, isWanted: () => !isPaused(), answered, failed });
}

export function showSubjects(selected) {
  const isSame = view?.prefix === selected.prefix && view.after === selected.after;
  view = selected;
  if (!isSame) {
    [page, failure] = [null, null];
    reload();
  }
  show();
}
