// Shows text of users. Characters that are invisible, or that change the order of others, appear as their code points.

import { make } from './dom.js';

const PICTURE = String.raw`[\p{Extended_Pictographic}\p{Emoji_Modifier}]`;
// In these scripts, joiners are part of the spelling.
const JOINING = `[${['Arab', 'Beng', 'Deva', 'Gujr', 'Guru', 'Knda', 'Mlym', 'Orya', 'Sinh', 'Taml', 'Telu'].map((name) => String.raw`\p{sc=${name}}`).join('')}]`;
// Invisible characters that show themselves where they stand.
const VISIBLE = [
  String.raw`[\t\n]|\r\n`,
  // The parts of an emoji: its style, a joiner, a keycap, and the flags of England, Scotland and Wales.
  String.raw`(?<=${PICTURE})[\ufe0e\ufe0f]`,
  String.raw`(?<=${PICTURE}\ufe0f?)\u200d(?=${PICTURE})`,
  String.raw`(?<=[0-9#*])\ufe0f\u20e3`,
  String.raw`\u{1f3f4}\u{e0067}\u{e0062}(?:\u{e0065}\u{e006e}\u{e0067}|\u{e0073}\u{e0063}\u{e0074}|\u{e0077}\u{e006c}\u{e0073})\u{e007f}`,
  String.raw`(?<=${JOINING})[\u200c\u200d](?=${JOINING})`,
].join('|');
// Its group has a character that has to be marked.
const HIDDEN = new RegExp(String.raw`${VISIBLE}|([\p{Cc}\p{Cf}\p{Zl}\p{Zp}\p{Default_Ignorable_Code_Point}])`, 'gu');
// A browser takes seconds for the elements of a megabyte. Text beyond this many has no colours.
const ELEMENTS_MAX = 4_000;

const codeOf = (character) => `U+${character.codePointAt(0).toString(16).toUpperCase().padStart(4, '0')}`;

// For titles, which cannot have elements.
export const plain = (text) => text.replace(HIDDEN, (match, character) => (character ? `⟨${codeOf(character)}⟩` : match));

// Replaces the content of an element with pieces of text, each a pair of a class, which may be empty, and the text.
export function fill(element, pieces) {
  const content = document.createDocumentFragment();
  let elements = 0;
  let rest = '';
  for (const [className, text] of pieces) {
    if (elements >= ELEMENTS_MAX) {
      rest += text;
      continue;
    }
    const parent = className ? content.appendChild(make('span', className)) : content;
    elements += 1;
    let shown = 0;
    for (const { 1: character, index } of text.matchAll(HIDDEN)) {
      if (!character) continue;
      if (elements >= ELEMENTS_MAX) break;
      parent.append(text.slice(shown, index), make('span', 'hidden-character', codeOf(character)));
      shown = index + character.length;
      elements += 1;
    }
    parent.append(plain(text.slice(shown)));
  }
  element.replaceChildren(content, plain(rest));
  return element;
}

const written = new WeakMap();

// Changes the text of an element only if it is new, so that a selection stays.
export function writeUserText(element, text) {
  if (written.get(element) !== text) fill(element, [['', text]]);
  written.set(element, text);
  return element;
}

export const userText = (text, className = '') => writeUserText(make('bdi', className), text);

// The parts of a sentence in which the text between backticks is code.
export const withCommands = (text) => text.split('`').map((part, position) => writeUserText(make(position % 2 ? 'code' : 'span'), part));

// The local date and time of a text in RFC 3339. Swedish has the order of ISO 8601.
export function moment(text, fractionalSecondDigits) {
  const date = new Date(text);
  const time = date.toLocaleTimeString('en-GB', { hour: '2-digit', minute: '2-digit', second: '2-digit', fractionalSecondDigits });
  return Object.assign(make('time', 'quiet', `${date.toLocaleDateString('sv')} ${time}`), { dateTime: text, title: text });
}
