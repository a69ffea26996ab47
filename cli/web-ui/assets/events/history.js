// Shows a page of events, the newest or the oldest first. The page with the newest follows the log.
//
// The list never has a gap, and never more than one page: if more events arrive than fit, the newest replace the list.

import { arrange, find, write } from '../dom.js';
import { number } from '../words.js';
import { offer, orderOf } from './address.js';
import { eventItem } from './event.js';
import { poll, query } from '../requests.js';
import { plain } from '../text.js';

const INTERVAL_MS = 1_000;
// A live page is read again as a whole at this interval, because its filter may hide an erasure or expiry.
const REREAD_MS = 10_000;
// As many as the server sends.
const EVENTS_MAX = 25;

let view = null;
// The page that is shown, in the form of an answer; null before the first.
let page = null;
// The elements of its events. The key has the time, because another cluster at the same address uses the same indexes.
let items = new Map();
// The next request asks only for events from this index on; null to ask for a whole page.
let next = null;
// When the last whole page arrived.
let readAt = 0;
let failure = null;
let stop = () => {};

const keyOf = (event) => `${event.index} ${event.time}`;
const isLive = () => !view.from && !view.to;
// The last page from an index on follows the log until it is full.
const isFollowing = () => isLive() || (!view.to && page?.has_more === false);
export const isPaused = () => find('pause').ariaPressed === 'true';

function setPaused(isOn) {
  find('pause').ariaPressed = String(isOn);
}

function state() {
  if (failure !== null) return [failure.state, 'bad'];
  if (page === null) return ['Loading…', ''];
  if (!isFollowing()) return ['Earlier events', ''];
  if (isPaused()) return ['Paused', 'paused'];
  return page.is_stale ? ['No leader', 'bad'] : ['● Live', 'live'];
}

function showPages({ events, has_more: hasMore, kept_from: keptFrom }) {
  const order = orderOf(view);
  const at = (position) => ({ ...view, from: '', to: '', order, ...position });
  const hasOlder = events.length > 0 && (view.from ? Number(view.from) > 1 && keptFrom === null && events.at(-1).index > 1 : hasMore);
  const hasNewer = events.length > 0 && (view.from ? hasMore : !isLive());
  offer('newest', (!isLive() || order === 'oldest') && at({ order: 'newest' }));
  offer('newer', hasNewer && at({ from: events[0].index + 1 }));
  offer('older', hasOlder && at({ to: events.at(-1).index - 1 }));
  offer('oldest', (hasOlder || (events.length > 1 && order === 'newest')) && at({ from: 1, order: 'oldest' }));
}

function itemOf(event) {
  const known = items.get(keyOf(event));
  return known && known.erased === event.erased ? known : eventItem(event, !view.subject);
}

function show() {
  const shown = page ?? { events: [], has_more: false, kept_from: null, expired_through: null, is_stale: false };
  items = new Map(shown.events.map((event) => [keyOf(event), itemOf(event)]));
  const elements = [...items.values()].map(({ item }) => item);
  const isOldestFirst = orderOf(view) === 'oldest';
  arrange(find('list'), isOldestFirst ? elements.reverse() : elements);
  find('history').classList.toggle('oldest-first', isOldestFirst);
  showPages(shown);
  const [text, className] = state();
  write(find('state'), text);
  find('state').className = className;
  find('pause').hidden = !isFollowing();
  find('problem').hidden = failure === null;
  write(find('advice'), failure?.advice ?? '');
  write(find('reason'), plain(failure?.message ?? ''));
  find('stale').hidden = !shown.is_stale || failure !== null;
  find('dropped').hidden = shown.kept_from === null || (shown.has_more && !view.from);
  write(find('kept'), number(shown.kept_from ?? 0));
  find('expired').hidden = shown.expired_through === null;
  write(find('expired-through'), number(shown.expired_through ?? 0));
  const isEmpty = page?.events.length === 0 && failure === null && shown.expired_through === null;
  const isAll = !view.subject && !view.prefix && !view.tags;
  find('empty-log').hidden = !(isEmpty && isLive() && isAll && shown.kept_from === null);
  find('no-matches').hidden = !(isEmpty && isLive() && !isAll);
  find('empty-page').hidden = !(isEmpty && !isLive());
}

// The page after an answer with the events from `next` on.
function continued(answer) {
  if (next === null || answer.has_more || answer.kept_from !== null) return answer;
  const events = [...answer.events, ...page.events];
  const missing = { kept_from: page.kept_from, expired_through: answer.expired_through ?? page.expired_through };
  return { ...answer, ...missing, events: events.slice(0, EVENTS_MAX), has_more: page.has_more || events.length > EVENTS_MAX };
}

function isInUse(item) {
  const selection = getSelection();
  return item.contains(document.activeElement) || (!selection.isCollapsed && selection.containsNode(item, true));
}

function answered(answer) {
  const updated = continued(answer);
  const keys = new Set(updated.events.map(keyOf));
  // New events must not push out one that the user is reading.
  if ([...items].some(([key, { item }]) => !keys.has(key) && isInUse(item))) setPaused(true);
  failure = null;
  if (page === null || !isPaused()) {
    page = updated;
    if (next === null) readAt = performance.now();
    const hasNewRemoval = next !== null && answer.events.some((event) => ['$erase', '$expire'].includes(event.subject));
    const isOutdated = hasNewRemoval || performance.now() - readAt >= REREAD_MS;
    next = isLive() && !isOutdated ? answer.searched_through + 1 : null;
  }
  show();
}

function failed(error) {
  failure = error;
  // The next answer may be that of another cluster. A late one is still that to the present request.
  if (!error.isLate) next = null;
  // The permission may have been withdrawn.
  if (error.isForbidden) page = null;
  show();
}

function path() {
  const filter = view.subject ? { subject: view.subject } : { prefix: view.prefix };
  return `/events/history${query({ ...filter, tags: view.tags, from: view.from || next, to: view.to, oldest: Boolean(view.from) })}`;
}

export function reload() {
  stop();
  stop = poll({ path, intervalMs: INTERVAL_MS, isWanted: () => !isPaused() && (isFollowing() || page.is_stale), answered, failed });
}

export function showHistory(selected) {
  const selection = (it) => JSON.stringify([it.subject, it.subject ? '' : it.prefix, it.tags, it.from, it.to]);
  const isSame = view !== null && selection(view) === selection(selected);
  view = selected;
  if (!isSame) {
    [page, next, failure] = [null, null, null];
    setPaused(false);
    reload();
  }
  show();
}

find('pause').addEventListener('click', () => {
  setPaused(!isPaused());
  // A selection would pause it again.
  if (!isPaused()) getSelection().removeAllRanges();
  show();
});
find('formatted').addEventListener('change', () => items.forEach(({ showData }) => showData()));
write(find('zone'), `Time zone: ${Intl.DateTimeFormat().resolvedOptions().timeZone}`);
