// Links to the pages of a list, and short ways through long lists for the keyboard.

import { find } from './dom.js';

let returning = null;

// Shows the links with this `data-page`, or hides them if there is no address.
export function offerPage(name, address) {
  for (const link of document.querySelectorAll(`[data-page=${name}]`)) {
    link.hidden = !address;
    if (address) link.href = address;
  }
}

// The link may be gone, so the keyboard continues at the title of what it has opened. After a link to a page, the focus returns to that
// link once the page has one too, so that Enter turns page after page.
export function continueAfter(link, title, options) {
  title.focus(options);
  returning?.disconnect();
  if (!link.dataset.page) return;
  const above = find(link.dataset.page);
  returning = new MutationObserver(() => {
    if (above.hidden) return;
    returning.disconnect();
    if (document.activeElement === title) above.focus({ preventScroll: true });
  });
  returning.observe(above, { attributeFilter: ['hidden'] });
}

// Makes a list of links a single stop of the key Tab. The arrow keys, Home and End move within it.
export function makeOneStop(list) {
  const links = () => [...list.querySelectorAll('a')];
  function chooseStop() {
    const all = links();
    const stop = all.find((link) => link === document.activeElement) ?? all.find((link) => link.ariaCurrent === 'true') ?? all[0];
    for (const link of all) link.tabIndex = link === stop ? 0 : -1;
  }
  new MutationObserver(chooseStop).observe(list, { childList: true, subtree: true, attributeFilter: ['aria-current'] });
  list.addEventListener('focusin', chooseStop);
  list.addEventListener('keydown', (event) => {
    const all = links();
    const position = all.indexOf(event.target);
    const target = all[{ ArrowUp: position - 1, ArrowDown: position + 1, Home: 0, End: all.length - 1 }[event.key]];
    if (!target) return;
    event.preventDefault();
    target.focus();
  });
}
