// Shows one event: its index, time, subject, tags, headers and data.

import { find, make, write } from '../dom.js';
import { bytes, number } from '../words.js';
import { addressOf, addressOfSubject } from './address.js';
import { pieces } from './data.js';
import { ask, query } from '../requests.js';
import { fill, moment, plain, userText } from '../text.js';

const FORMATS = { json: 'JSON', text: 'text', binary: 'binary' };
// A browser takes seconds for the hex dump of a megabyte, which nobody reads.
const HEX_BYTES_MAX = 64 * 1024;

function link(className, href, title, content) {
  const element = Object.assign(make('a', className), { href, title });
  element.append(content);
  return element;
}

function summary(event, hasSubject) {
  const line = make('div', 'summary');
  line.append(link('index', `/events${query({ subject: event.subject, to: event.index })}`, 'Link to this event', `#${event.index}`));
  if (event.time !== null) line.append(moment(event.time, 3));
  if (hasSubject && event.subject) line.append(link('subject', addressOfSubject(event.subject), 'History of this subject', userText(event.subject)));
  if (event.erased) return line;
  line.append(link('size quiet', `/events/data/${event.index}`, 'Download the data', `${FORMATS[event.format]}, ${bytes(event.bytes)} ↓`));
  line.lastChild.ariaLabel = `Download ${bytes(event.bytes)} of ${FORMATS[event.format]}`;
  line.lastChild.download = '';
  return line;
}

function tagLinks({ tags = [] }) {
  const links = Object.assign(make('div', 'tags'), { role: 'group', ariaLabel: 'Tags', hidden: tags.length === 0 });
  links.append(...tags.map((tag) => link('', addressOf({ tags: tag }), 'Events with this tag', userText(tag))));
  return links;
}

function headers(event) {
  const list = make('dl');
  // The name of a header has no space, so no header can pose as the submitter.
  for (const [name, value] of [...Object.entries(event.headers), ...(event.submitter ? [['submitted by', event.submitter]] : [])]) {
    const pair = list.appendChild(make('div'));
    pair.appendChild(make('dt')).append(userText(name));
    pair.appendChild(make('dd')).append(userText(value));
  }
  list.hidden = list.children.length === 0;
  return list;
}

function stubItem(event, hasSubject) {
  const item = make('li', 'event');
  item.append(summary(event, hasSubject), tagLinks(event), headers({ ...event, headers: {} }), make('p', 'erased quiet', 'Data and headers were erased.'));
  return { item, showData() {}, erased: true };
}

// Returns the element of an event, and a function that shows its data again after the format has changed.
export function eventItem(event, hasSubject) {
  if (event.erased) return stubItem(event, hasSubject);
  let data = Uint8Array.from(atob(event.start_base64), (letter) => letter.charCodeAt(0));
  const limit = event.format === 'binary' ? Math.min(event.bytes, HEX_BYTES_MAX) : event.bytes;
  const [item, content, rest, note] = [make('li', 'event'), make('pre', event.format), make('p', 'rest'), make('span', 'quiet')];
  const more = make('button', '', limit === event.bytes ? 'Show all' : 'Show more');

  function showData() {
    fill(content, pieces(data, event.format, find('formatted').checked));
    write(note, `The box has the first ${number(data.length)} of ${number(event.bytes)} bytes.`);
    rest.hidden = data.length === event.bytes;
    content.classList.toggle('cut', !rest.hidden);
    more.hidden = data.length >= limit;
  }

  more.addEventListener('click', async () => {
    write(note, 'Loading…');
    try {
      data = new Uint8Array(await ask(`/events/data/${event.index}`, 'arrayBuffer')).slice(0, limit);
    } catch (failure) {
      write(note, `${failure.state}: ${plain(failure.message)}`);
      return;
    }
    showData();
    content.classList.add('expanded');
    content.focus({ preventScroll: true });
  });
  // The keyboard can scroll it.
  content.tabIndex = 0;
  rest.append(note, more, Object.assign(link('', `/events/data/${event.index}`, '', 'Download all'), { download: '' }));
  item.append(summary(event, hasSubject), tagLinks(event), headers(event), content, rest);
  showData();
  return { item, showData };
}
