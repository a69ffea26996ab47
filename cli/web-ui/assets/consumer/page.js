// The page of a consumer. Its status is live. Its lists follow only while that is cheap for the leader, and moves nothing that is in use.

import { find, write } from '../dom.js';
import { ask, poll, query } from '../requests.js';
import { plain } from '../text.js';
import { offerActions, showActions } from './actions.js';
import { addressWith, current } from './address.js';
import * as errors from './errors.js';
import { showLag } from './lag.js';
import * as queues from './queues.js';
import { openQueues, showStates, showStatus } from './status.js';

const INTERVAL_MS = 2_000;
// The page waits this long for the next letter of a prefix.
const TYPING_MS = 300;
// With more open queues, the lists are read again only on request.
const FOLLOWED_MAX = 5_000;

const { name } = current();
// The search that runs for each list.
const searches = new Map();
let consumer = null;
// The state and the prefix for which the errors are counted.
let counted = null;
let typing = null;
let stopPolling = () => {};

const isIdle = () => queues.selected().length === 0 && getSelection().isCollapsed
  && !document.querySelector('dialog[open], :is(#queues, #errors):is(:hover, :focus-within)');

async function search(list, mayShow) {
  const own = new AbortController();
  searches.get(list)?.abort();
  searches.set(list, own);
  await list.load(own.signal, mayShow);
  if (!own.signal.aborted) searches.delete(list);
}

function restart(list) {
  list.clear();
  search(list, () => true);
}

function showLists() {
  clearTimeout(typing);
  if (consumer === null) return;
  const { state, prefix, limit } = current();
  if (find('prefix').value !== prefix) find('prefix').value = prefix;
  find('size').value = limit;
  write(find('outcome'), '');
  showStates(consumer);
  restart(queues);
  const filter = query({ state, prefix });
  if (counted !== filter) restart(errors);
  counted = filter;
  errors.showFilter();
}

function answered(status) {
  const isFirst = consumer === null;
  consumer = status.consumer;
  find('notice').hidden = true;
  Object.assign(find('content'), { hidden: false, className: '' });
  showStatus(status);
  showLag(status);
  showActions(status);
  if (isFirst) {
    showLists();
  } else if (openQueues(consumer) <= FOLLOWED_MAX && searches.size === 0 && isIdle()) {
    search(queues, isIdle);
    search(errors, isIdle);
  }
}

function failed(error) {
  const advice = error.isForbidden ? 'This page may not view this consumer. Its server needs the permission “read”.' : error.advice;
  write(find('notice'), `${advice} (${plain(error.message)})`);
  write(find('health'), error.state);
  find('health').className = 'bad';
  find('notice').hidden = false;
  find('content').className = 'outdated';
  // The permission may have been withdrawn.
  if (error.isForbidden) find('content').hidden = true;
}

function refresh() {
  stopPolling();
  stopPolling = poll({ path: () => `/consumer/status${query({ name })}`, intervalMs: INTERVAL_MS, isWanted: () => true, answered, failed });
  counted = null;
  showLists();
}

function go(address) {
  if (new URL(address, location).href !== location.href) history.pushState(null, '', address);
  showLists();
}

document.addEventListener('click', (event) => {
  const link = event.target.closest('main a');
  if (link?.pathname !== '/consumer' || event.ctrlKey || event.metaKey || event.shiftKey || event.altKey) return;
  event.preventDefault();
  go(link.href);
  // The link may be gone, and the keyboard continues at what it has opened.
  find('queues-title').focus();
});
find('prefix').addEventListener('input', () => {
  clearTimeout(typing);
  typing = setTimeout(() => go(addressWith({ prefix: find('prefix').value })), TYPING_MS);
});
find('size').addEventListener('change', () => go(addressWith({ limit: find('size').value })));
find('refresh').addEventListener('click', refresh);
addEventListener('popstate', showLists);
offerActions(refresh);
write(find('name'), plain(name));
document.title = `${plain(name)} · Consumer`;
refresh();
// The status reports a server that does not answer.
ask('/cluster', 'json').then((cluster) => write(find('cluster-name'), `in cluster ${cluster.name ?? cluster.id ?? '?'}`), () => {});
