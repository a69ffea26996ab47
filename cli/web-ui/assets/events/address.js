// The address of the page says all that it shows, so it can be shared, reloaded and left with the button Back:
// `prefix` and `after` select the subjects; `subject` or else `prefix` the events, and of those `tags` the ones with all these tags;
// `from` or `to` a page of them other than the newest.
// A page with `from` has the oldest first, and any other the newest, unless `order` is `newest` or `oldest`.

import { offerPage } from '../navigation.js';
import { query } from '../requests.js';

const NAMES = ['prefix', 'after', 'subject', 'tags', 'from', 'to', 'order'];

// The prefixes of a text that end with a slash, without the text itself. The shortest is the first.
export const parents = (text) => [...text.slice(0, -1).matchAll(/\//g)].map(({ index }) => text.slice(0, index + 1));

// The view that the address selects. Without a prefix, a subject is listed among its neighbours.
export function current() {
  const parameters = new URLSearchParams(location.search);
  const view = Object.fromEntries(NAMES.map((name) => [name, parameters.get(name) ?? '']));
  if (!parameters.has('prefix')) view.prefix = parents(view.subject).at(-1) ?? '';
  return view;
}

const usualOrder = (from) => (from ? 'oldest' : 'newest');

export const orderOf = ({ from, order }) => (['oldest', 'newest'].includes(order) ? order : usualOrder(from));

export function addressOf({ prefix = '', after = '', subject = '', tags = '', from = '', to = '', order = '' }) {
  const implied = parents(subject).at(-1) ?? '';
  const address = `/events${query({ prefix: prefix === implied ? '' : prefix, after, subject, tags, from, to, order: order === usualOrder(from) ? '' : order })}`;
  return prefix === '' && implied !== '' ? `${address}&prefix=` : address;
}

export const addressOfSubject = (subject) => `/events${query({ subject })}`;

// Shows the links to a view, or hides them if there is none.
export const offer = (name, view) => offerPage(name, view && addressOf(view));
