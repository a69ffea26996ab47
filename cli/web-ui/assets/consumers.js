// Shows how far each consumer is behind, whether anybody pulls, its oldest parked queues with their errors, and what else holds it up.

import { find, make, write } from './dom.js';
import { addressOfConsumer } from './requests.js';
import { plain, userText } from './text.js';
import { count, number } from './words.js';

// Subject and error are text of users. Each has a block of its own, so that its direction affects nothing else.
function parkedQueue(queue) {
  const item = make('li');
  const attempts = queue.attempts === 0 ? '' : `, after ${count(queue.attempts, 'attempt')}`;
  const error = Object.assign(userText(queue.error, 'error'), { title: plain(queue.error) });
  item.append(userText(queue.subject, 'subject'), make('span', 'quiet', `parked at operation ${number(queue.index)}${attempts}`), error);
  return item;
}

function cause(line) {
  const item = make('li');
  item.append(Object.assign(userText(line, 'cause'), { title: plain(line) }));
  return item;
}

function showDetails(list, consumer) {
  // Elements that stay keep a selection.
  const shown = JSON.stringify([consumer.name, consumer.parked, consumer.parked_queues, consumer.causes]);
  if (list.dataset.shown === shown) return;
  list.dataset.shown = shown;
  list.replaceChildren(...consumer.parked_queues.map(parkedQueue));
  const others = consumer.parked - consumer.parked_queues.length;
  if (others > 0) {
    const link = Object.assign(make('a', '', count(others, 'more parked queue')), { href: `${addressOfConsumer(consumer.name)}&state=parked` });
    list.appendChild(make('li')).append(link);
  }
  list.append(...consumer.causes.map(cause));
}

export function showConsumers({ consumers, consumers_unchecked: unchecked }) {
  find('consumers-section').hidden = consumers.length === 0 && unchecked === null;
  // The section keeps its place while the consumers cannot be checked, as during an election.
  if (unchecked === null) find('consumers-section').classList.toggle('in-use', consumers.length > 0);
  find('unchecked').hidden = unchecked === null;
  write(find('unchecked'), unchecked === null ? '' : `${plain(unchecked)}.`);
  const list = find('consumers');
  while (list.children.length > consumers.length) list.lastElementChild.remove();
  while (list.children.length < consumers.length) {
    const item = make('li');
    item.append(make('a'), make('p'), make('ol'));
    list.append(item);
  }
  consumers.forEach((consumer, position) => {
    const [name, summary, details] = list.children[position].children;
    write(name, consumer.name);
    name.href = addressOfConsumer(consumer.name);
    name.className = consumer.has_problem ? 'bad' : '';
    write(summary, plain(consumer.summary).replaceAll('; ', ' · '));
    showDetails(details, consumer);
  });
}
