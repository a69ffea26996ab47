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

// The page waits this long for the next letter of a prefix or tag.
const TYPING_MS = 250;

let typing = null;

// Links to all events, and to each prefix of the selection that ends with a slash.
function showPath({ prefix, subject, tags }) {
  const prefixes = subject || prefix || tags ? ['', ...parents(subject || prefix)] : [];
  find('path').replaceChildren(...prefixes.flatMap((parent, position) => {
    const link = Object.assign(make('a'), { href: addressOf({ prefix: parent }) });
    link.append(parent ? userText(parent.slice(prefixes[position - 1].length)) : 'All events');
    return [link, Object.assign(make('span', '', '›'), { ariaHidden: 'true' })];
  }));
}

// The tags in the field. A comma that the user has just typed adds none.
const typedTags = () => find('tags').value.split(',').filter(Boolean).join(',');

function show() {
  clearTimeout(typing);
  const view = current();
  const { prefix, subject, tags } = view;
  if (find('prefix').value !== prefix) find('prefix').value = prefix;
  if (typedTags() !== tags) find('tags').value = tags;
  const title = prefix ? ['Events of subjects that begin with ', userText(prefix)] : [tags ? 'Events' : 'All events'];
  find('history-title').replaceChildren(...(subject ? [userText(subject)] : title), ...(tags ? [' tagged ', userText(tags)] : []));
  document.title = [subject || prefix, tags, 'Events'].filter(Boolean).map(plain).join(' · ');
  document.body.classList.toggle('of-tags', tags !== '');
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

// Follows what the user types into a field.
function searchWith(field, selected) {
  const search = () => go(addressOf({ ...selected(), tags: typedTags() }));
  field.addEventListener('input', () => {
    clearTimeout(typing);
    typing = setTimeout(search, TYPING_MS);
  });
  field.form.addEventListener('submit', (event) => {
    event.preventDefault();
    search();
  });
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
searchWith(find('prefix'), () => ({ prefix: find('prefix').value }));
searchWith(find('tags'), () => ({ ...current(), from: '', to: '', order: '' }));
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
