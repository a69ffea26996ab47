// Shows the problems of the cluster, or of a consumer.

import { find, make } from './dom.js';

// A paragraph in which the text between backticks is code.
function withCommands(text) {
  const paragraph = make('p');
  paragraph.append(...text.split('`').map((part, position) => (position % 2 ? make('code', '', part) : part)));
  return paragraph;
}

export function showFindings(findings) {
  find('problems').hidden = findings.length === 0;
  const texts = JSON.stringify(findings);
  if (find('findings').dataset.shown === texts) return;
  find('findings').dataset.shown = texts;
  find('findings').replaceChildren(...findings.map((finding) => {
    const item = make('li');
    item.append(
      make('p', 'cause', `${finding.cause}.`),
      make('p', 'consequence', `${finding.consequence}.`),
      withCommands(`Next: ${finding.next}.`),
    );
    return item;
  }));
}
