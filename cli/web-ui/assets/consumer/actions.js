// Asks for the confirmation of an action, and sends it. The request has exactly the queues that the dialog lists.

import { find, make, write } from '../dom.js';
import { plain } from '../text.js';
import { count, number } from '../words.js';
import { current } from './address.js';
import { leftOut, nameOf, selected } from './queues.js';

const TIMEOUT_MS = 30_000;

// The token of the process that has served this page; null if that is read-only. A later process may serve another cluster.
let token;
// The action in the dialog.
let asked = null;

const share = (changed, { length }, noun, others) => (changed === length ? `${count(length, noun)}.` : `${number(changed)} of ${count(length, noun)}. ${others}`);

const ACTIONS = {
  retry: (queues, name) => ({
    queues,
    label: `Retry ${count(queues.length, 'queue')}`,
    effect: `Workers of ${name} get these queues again, and their attempts count from zero.`,
    fields: () => ({ subjects: queues.map((queue) => queue.subject) }),
    outcome: (changed) => `Retried ${share(changed, queues, 'queue', 'The others were neither parked nor waiting.')}`,
  }),
  drop: (queues, name) => ({
    queues,
    label: `Drop the next event of ${count(queues.length, 'queue')}`,
    effect: `Consumer ${name} counts these events as done, although no worker has handled them. Each queue goes on with its later events.`,
    fields: () => ({ indexes: queues.map((queue) => queue.index) }),
    outcome: (changed) => `Dropped ${share(changed, queues, 'event', 'The others have not failed, or are done by now.')}`,
  }),
  redeliver: (_, name) => ({
    label: 'Redeliver 1 queue',
    effect: `Workers of ${name} get the events of this subject again, from this index on, also those that they have handled.`,
    fields: () => ({ subject: find('subject').value, from: find('from').valueAsNumber }),
    outcome: (changed) => (changed ? 'Redelivering 1 queue.' : 'Nothing has changed: these events were still to be delivered.'),
  }),
  pause: (_, name) => ({
    label: `Pause ${name}`,
    effect: 'No worker gets a new lease until the consumer is resumed. Running leases finish.',
    outcome: () => 'Paused the consumer.',
  }),
  resume: (_, name) => ({
    label: `Resume ${name}`,
    effect: 'Workers get leases again.',
    outcome: () => 'Resumed the consumer.',
  }),
};

function itemOf(queue) {
  const item = make('li');
  item.append(nameOf(queue), make('span', 'quiet', ` #${queue.index}`));
  return item;
}

function askFor(action) {
  const queues = selected();
  const { name } = current();
  asked = { action, name, queues: [], fields: () => ({}), ...ACTIONS[action](queues, name) };
  write(find('question'), `${asked.label}?`);
  write(find('effect'), `${asked.effect} ${asked.queues.length > 0 ? leftOut() : ''}`.trim());
  write(find('proceed'), asked.label);
  find('proceed').className = action;
  find('affected').replaceChildren(...asked.queues.map(itemOf));
  find('redelivery').disabled = action !== 'redeliver';
  find('subject').value = queues.length === 1 ? queues[0].subject : '';
  find('from').value = '';
  find('action-error').hidden = true;
  find('confirmation').showModal();
}

// Returns the number of queues that have changed.
async function send({ action, name, fields }) {
  const response = await fetch('/consumer/actions', {
    method: 'POST',
    headers: { 'content-type': 'application/json' },
    body: JSON.stringify({ token, name, action, ...fields() }),
    // Without any referrer, some browsers also hide the origin, which the server checks.
    referrerPolicy: 'same-origin',
    signal: AbortSignal.timeout(TIMEOUT_MS),
  });
  if (response.ok) return response.json();
  throw Object.assign(new Error((await response.text()).trim()), { isRejected: response.status < 500 });
}

// It stays at the bottom of the screen until it is closed, or the lists change.
export function showOutcome(text) {
  write(find('outcome'), text);
  find('result').classList.toggle('empty', text === '');
}

function setBusy(isBusy) {
  for (const id of ['proceed', 'cancel']) find(id).disabled = isBusy;
}

async function proceed(done) {
  const action = asked;
  setBusy(true);
  try {
    const outcome = action.outcome(await send(action));
    find('confirmation').close();
    done();
    showOutcome(outcome);
  } catch (error) {
    const message = `${error.isRejected ? 'Nothing has changed' : 'It is not known whether this has taken effect'}: ${plain(error.message)}`;
    write(find('action-error'), message);
    find('action-error').hidden = false;
    // The key Escape may have closed the dialog.
    if (find('confirmation').open) find('action-error').scrollIntoView({ block: 'center' });
    else showOutcome(message);
  }
  setBusy(false);
}

export function showActions({ consumer, action_token: given }) {
  if (token === undefined) token = given;
  document.body.classList.toggle('allows-actions', token !== null);
  find('read-only').hidden = token !== null;
  find('pause').hidden = consumer.paused;
  find('resume').hidden = !consumer.paused;
  find('redeliver').hidden = consumer.order === 'log';
}

// Calls `done` after each action that has succeeded.
export function offerActions(done) {
  for (const action of Object.keys(ACTIONS)) find(action).addEventListener('click', () => askFor(action));
  find('dismiss').addEventListener('click', () => showOutcome(''));
  find('cancel').addEventListener('click', () => find('confirmation').close());
  find('action-form').addEventListener('submit', (event) => {
    event.preventDefault();
    proceed(done);
  });
}
