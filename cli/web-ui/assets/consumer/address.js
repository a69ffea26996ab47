// The address of the page says all that it shows: the consumer's `name`, the filters `state`, `prefix` and `error`, and with `after` and
// `limit` a page of the queues.

import { query } from '../requests.js';

const NAMES = ['name', 'state', 'prefix', 'error', 'after', 'limit'];

export function current() {
  const parameters = new URLSearchParams(location.search);
  return Object.fromEntries(NAMES.map((name) => [name, parameters.get(name) ?? '']));
}

// The address after a change. It leads to the first page, unless the change names another.
export const addressWith = (change) => `/consumer${query({ ...current(), after: '', ...change })}`;
