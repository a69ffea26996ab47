// The address of the page says all that it shows, so it can be shared, reloaded and left with the button Back:
// `prefix` and `after` select the subjects; `subject` or else `prefix` the events; `from` or `to` a page of them that is not live.

import { query } from '../requests.js';

const NAMES = ['prefix', 'after', 'subject', 'from', 'to'];

// The prefixes of a text that end with a slash, without the text itself. The shortest is the first.
export const parents = (text) => [...text.slice(0, -1).matchAll(/\//g)].map(({ index }) => text.slice(0, index + 1));

// The view that the address selects. Without a prefix, a subject is listed among its neighbours.
export function current() {
  const parameters = new URLSearchParams(location.search);
  const view = Object.fromEntries(NAMES.map((name) => [name, parameters.get(name) ?? '']));
  if (!parameters.has('prefix')) view.prefix = parents(view.subject).at(-1) ?? '';
  return view;
}

export function addressOf({ prefix = '', after = '', subject = '', from = '', to = '' }) {
  const implied = parents(subject).at(-1) ?? '';
  const address = `/events${query({ prefix: prefix === implied ? '' : prefix, after, subject, from, to })}`;
  return prefix === '' && implied !== '' ? `${address}&prefix=` : address;
}

export const addressOfSubject = (subject) => `/events${query({ subject })}`;

// Shows a link to a view, or hides the link if there is none.
export function offer(link, view) {
  link.hidden = !view;
  if (view) link.href = addressOf(view);
}
