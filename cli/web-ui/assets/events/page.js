// The view of events. It shows what the address selects, and links change the address without loading the page again.

import { find, make, write } from '../dom.js';
import { addressOf, current, parents } from './address.js';
import * as events from './history.js';
import { continueAfter, makeOneStop } from '../navigation.js';
import * as progress from './progress.js';
import { ask } from '../requests.js';
import * as schedules from './schedules.js';
import * as subjects from './subjects.js';
import { plain, userText } from '../text.js';

// The page waits this long for the next letter of a prefix.
const TYPING_MS = 250;

let typing = null;

// Links to all events, and to each prefix of the selection that ends with a slash.
function showPath({ prefix, subject }) {
  const prefixes = subject || prefix ? ['', ...parents(subject || prefix)] : [];
  find('path').replaceChildren(...prefixes.flatMap((parent, position) => {
    const link = Object.assign(make('a'), { href: addressOf({ prefix: parent }) });
    link.append(parent ? userText(parent.slice(prefixes[position - 1].length)) : 'All events');
    return [link, Object.assign(make('span', '', '›'), { ariaHidden: 'true' })];
  }));
}

function show() {
  clearTimeout(typing);
  const view = current();
  const { prefix, subject } = view;
  if (find('prefix').value !== prefix) find('prefix').value = prefix;
  const title = prefix ? ['Events of subjects that begin with ', userText(prefix)] : ['All events'];
  find('history-title').replaceChildren(...(subject ? [userText(subject)] : title));
  document.title = subject || prefix ? `${plain(subject || prefix)} · Events` : 'Events';
  document.body.classList.toggle('of-subject', subject !== '');
  showPath(view);
  events.showHistory(view);
  progress.showProgress(view);
  schedules.showSchedules(view);
  subjects.showSubjects(view);
}

function go(address) {
  if (new URL(address, location).href !== location.href) history.pushState(null, '', address);
  show();
}

function search() {
  go(addressOf({ prefix: find('prefix').value }));
}

document.addEventListener('click', (event) => {
  const link = event.target.closest('main a');
  if (link?.pathname !== '/events' || event.ctrlKey || event.metaKey || event.shiftKey || event.altKey) return;
  event.preventDefault();
  const staysInList = link.closest('#browser') !== null && !link.matches('#subjects a:not(.group)');
  go(link.href);
  continueAfter(link, find(staysInList ? 'subjects-title' : 'history-title'), { preventScroll: true });
  scrollTo(0, 0);
});
find('prefix').addEventListener('input', () => {
  clearTimeout(typing);
  typing = setTimeout(search, TYPING_MS);
});
find('search').addEventListener('submit', (event) => {
  event.preventDefault();
  search();
});
find('retry').addEventListener('click', () => {
  events.reload();
  progress.reload();
  schedules.reload();
  subjects.reload();
});
addEventListener('popstate', show);
makeOneStop(find('subjects'));
show();
// The history reports a server that does not answer.
ask('/cluster', 'json').then(({ name, id }) => write(find('name'), plain(name ?? (id === null ? 'Raft cluster' : `Cluster ${id}`))), () => {});
