// Lists the latest operations, all or those with some subjects, and shows the details of one of them.

import { find, make, write } from './dom.js';
import { query } from './requests.js';
import { plain, writeUserText } from './text.js';
import { bytes, isAnyAnswering, nodes, number } from './words.js';

const REFRESH_MS = 1_000;

let selected = null;
let latest = null;
let isSearching = false;
let searchedAt = 0;

export function showOperations(cluster) {
  latest = cluster;
  if (find('filter').value === '') {
    const { operations, unreadable, members } = cluster;
    const isEmpty = isAnyAnswering(cluster) && members.every((member) => member.committed === 0);
    showList(operations, unreadable, isEmpty ? 'no-operations' : null);
  } else if (performance.now() - searchedAt >= REFRESH_MS) {
    search();
  }
}

// At most one request is under way. If the filter has changed meanwhile, the next follows at once.
async function search() {
  const prefix = find('filter').value;
  if (isSearching || prefix === '') return;
  isSearching = true;
  let operations = [];
  let unreadable = null;
  try {
    const answer = await fetch(`/subjects/prefix=${encodeURIComponent(prefix)}`, { signal: AbortSignal.timeout(15_000) });
    if (!answer.ok) throw new Error((await answer.text()).trim());
    operations = await answer.json();
  } catch (error) {
    unreadable = error.message;
  }
  isSearching = false;
  searchedAt = performance.now();
  if (find('filter').value === prefix) showList(operations, unreadable, 'no-matches');
  else search();
}

// The local time, with the date unless it is today.
function moment(text) {
  const date = new Date(text);
  const time = date.toLocaleTimeString('en-GB');
  return date.toDateString() === new Date().toDateString() ? time : `${date.toLocaleDateString('sv')} ${time}`;
}

// `ifEmpty` is the ID of the paragraph that explains an empty list.
function showList(operations, unreadable, ifEmpty) {
  for (const id of ['no-operations', 'no-matches']) find(id).hidden = id !== ifEmpty || operations.length > 0 || unreadable !== null;
  find('unreadable').hidden = unreadable === null;
  write(find('unreadable'), unreadable === null ? '' : `Operations cannot be read: ${plain(unreadable)}`);
  const list = find('operations');
  while (list.children.length > operations.length) list.lastElementChild.remove();
  while (list.children.length < operations.length) {
    const item = make('li');
    const button = make('button');
    button.type = 'button';
    button.append(make('span', 'index'), make('bdi', 'text'), make('span'), make('span', 'quiet'), make('bdi', 'subject'), make('time', 'quiet'));
    button.addEventListener('click', () => open(Number(button.value)));
    item.append(button);
    list.append(item);
  }
  operations.forEach((operation, position) => {
    const button = list.children[position].firstElementChild;
    const [index, text, state, size, subject, time] = button.children;
    button.value = operation.index;
    write(index, number(operation.index));
    writeUserText(text, removal(operation) ?? operation.text);
    write(state, operation.state.replace('-', ' '));
    state.className = ['skipped', 'parked', 'dropped'].includes(operation.state) ? 'bad' : 'quiet';
    write(size, operation.expired ? '' : bytes(operation.bytes));
    writeUserText(subject, operation.subject);
    write(time, operation.time === null ? '' : moment(operation.time));
    time.dateTime = operation.time ?? '';
  });
}

// The text in place of data that is gone.
function removal({ erased, expired }) {
  if (expired) return '(expired)';
  return erased ? '(erased)' : null;
}

function fact(name, value) {
  return [writeUserText(make('dt'), name), writeUserText(make('dd'), value)];
}

function show(details) {
  write(find('explanation'), plain(details.explanation));
  const facts = [];
  for (const [name, value] of [['Subject', details.subject], ['Time', details.time], ['Submitter', details.submitter]]) {
    if (value) facts.push(...fact(name, value));
  }
  for (const [name, value] of Object.entries(details.headers ?? {})) facts.push(...fact(`Header ${name}`, value));
  if (details.term !== null) facts.push(...fact('Term', number(details.term)), ...fact('Size', bytes(details.bytes)));
  for (const [name, numbers] of [
    ['On the disks of', details.persisted_on],
    ['Executed by', details.executed_on],
    ['Skipped by', details.skipped_on],
    ['Parked by', details.parked_on],
    ['Unknown to', details.unknown_on],
  ]) {
    if (numbers.length) facts.push(...fact(name, nodes(numbers)));
  }
  find('facts').replaceChildren(...facts);
  find('content').hidden = details.content === null && !details.expired;
  writeUserText(find('content'), removal(details) ?? details.content ?? '');
  find('among-events').hidden = details.content === null;
  find('among-events').href = `/events${query({ subject: details.subject, to: details.index })}`;
}

// Asks again until all replicators have executed it. At most one request is under way.
async function refresh(index) {
  try {
    const answer = await fetch(`/operations/${index}`, { signal: AbortSignal.timeout(15_000) });
    if (!answer.ok) throw new Error((await answer.text()).trim());
    const details = await answer.json();
    if (selected !== index) return;
    show(details);
    if (details.state === 'executed') return;
  } catch (error) {
    if (selected !== index) return;
    write(find('explanation'), `There are no details: ${plain(error.message)}`);
  }
  setTimeout(() => { if (selected === index) refresh(index); }, REFRESH_MS);
}

function open(index) {
  selected = index;
  write(find('details-title'), `Operation ${number(index)}`);
  write(find('explanation'), 'Loading…');
  find('facts').replaceChildren();
  find('content').hidden = true;
  find('among-events').hidden = true;
  find('details').showModal();
  refresh(index);
}

find('filter').addEventListener('input', () => {
  searchedAt = -Infinity;
  if (latest !== null) showOperations(latest);
});
find('details').addEventListener('close', () => { selected = null; });
find('find').addEventListener('submit', (event) => {
  event.preventDefault();
  open(find('index').valueAsNumber);
});
