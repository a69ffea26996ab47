// Lists the latest operations, and shows the details of one of them.

import { find, make, write } from './dom.js';
import { bytes, nodes, number } from './words.js';

const REFRESH_MS = 1_000;

let selected = null;

export function showOperations({ operations, unreadable, members }) {
  const isEmpty = operations.length === 0 && members.length > 0 && members.every((member) => member.committed === 0);
  find('no-operations').hidden = !isEmpty || unreadable !== null;
  find('unreadable').hidden = unreadable === null;
  write(find('unreadable'), unreadable === null ? '' : `Operations cannot be read: ${unreadable}`);
  const list = find('operations');
  while (list.children.length > operations.length) list.lastElementChild.remove();
  while (list.children.length < operations.length) {
    const item = make('li');
    const button = make('button');
    button.type = 'button';
    button.append(make('span', 'index'), make('bdi', 'text'), make('span'), make('span', 'quiet'));
    button.addEventListener('click', () => open(Number(button.value)));
    item.append(button);
    list.append(item);
  }
  operations.forEach((operation, position) => {
    const button = list.children[position].firstElementChild;
    const [index, text, state, size] = button.children;
    button.value = operation.index;
    write(index, number(operation.index));
    write(text, operation.text);
    write(state, operation.state.replace('-', ' '));
    state.className = operation.state === 'skipped' ? 'bad' : 'quiet';
    write(size, bytes(operation.bytes));
  });
}

function fact(name, value) {
  return [make('dt', '', name), make('dd', '', value)];
}

function show(details) {
  write(find('explanation'), details.explanation);
  const facts = [];
  if (details.term !== null) facts.push(...fact('Term', number(details.term)), ...fact('Size', bytes(details.bytes)));
  facts.push(...fact('On the disks of', nodes(details.persisted_on)));
  for (const [name, numbers] of [['Executed by', details.executed_on], ['Skipped by', details.skipped_on], ['Unknown to', details.unknown_on]]) {
    if (numbers.length) facts.push(...fact(name, nodes(numbers)));
  }
  find('facts').replaceChildren(...facts);
  find('content').hidden = details.content === null;
  write(find('content'), details.content ?? '');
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
    write(find('explanation'), `There are no details: ${error.message}`);
  }
  setTimeout(() => { if (selected === index) refresh(index); }, REFRESH_MS);
}

function open(index) {
  selected = index;
  write(find('details-title'), `Operation ${number(index)}`);
  write(find('explanation'), 'Loading…');
  find('facts').replaceChildren();
  find('content').hidden = true;
  find('details').showModal();
  refresh(index);
}

find('details').addEventListener('close', () => { selected = null; });
find('find').addEventListener('submit', (event) => {
  event.preventDefault();
  open(find('index').valueAsNumber);
});
