// Shows text of users. Characters that are invisible, or that change the order of others, appear as their code points.

import { make } from './dom.js';

// Tabs and line feeds show themselves, and so do the parts that join an emoji.
const HIDDEN = /(?![\t\n]|(?<=[\p{Extended_Pictographic}\p{Emoji_Modifier}]\ufe0f?)\u200d|(?<=\p{Extended_Pictographic})\ufe0f)[\p{Cc}\p{Cf}\p{Zl}\p{Zp}\p{Default_Ignorable_Code_Point}]/gu;
// A browser takes seconds for the elements of a megabyte. Text beyond this many has no colours.
const ELEMENTS_MAX = 4_000;

const codeOf = (character) => `U+${character.codePointAt(0).toString(16).toUpperCase().padStart(4, '0')}`;

// For titles, which cannot have elements.
export const plain = (text) => text.replace(HIDDEN, (character) => `⟨${codeOf(character)}⟩`);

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
    for (const { 0: character, index } of text.matchAll(HIDDEN)) {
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

export const userText = (text) => fill(make('bdi'), [['', text]]);

// The local date and time of a text in RFC 3339. Swedish has the order of ISO 8601.
export function moment(text, fractionalSecondDigits) {
  const date = new Date(text);
  const time = date.toLocaleTimeString('en-GB', { hour: '2-digit', minute: '2-digit', second: '2-digit', fractionalSecondDigits });
  return Object.assign(make('time', 'quiet', `${date.toLocaleDateString('sv')} ${time}`), { dateTime: text, title: text });
}
