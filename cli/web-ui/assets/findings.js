// Shows the problems of the cluster, or of a consumer.

import { find, make } from './dom.js';
import { withCommands, writeUserText } from './text.js';

export function showFindings(findings) {
  find('problems').hidden = findings.length === 0;
  const texts = JSON.stringify(findings);
  if (find('findings').dataset.shown === texts) return;
  find('findings').dataset.shown = texts;
  find('findings').replaceChildren(...findings.map((finding) => {
    const item = make('li');
    item.append(writeUserText(make('p', 'cause'), `${finding.cause}.`), writeUserText(make('p', 'consequence'), `${finding.consequence}.`));
    item.appendChild(make('p')).append(...withCommands(`Next: ${finding.next}.`));
    return item;
  }));
}
