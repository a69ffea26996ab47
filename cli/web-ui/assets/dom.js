// Creates and changes elements. All text is inserted as text, never as HTML.

const SVG = 'http://www.w3.org/2000/svg';

export const find = (id) => document.getElementById(id);

export function make(tag, className = '', text = '') {
  const element = document.createElement(tag);
  if (className) element.className = className;
  if (text) element.textContent = text;
  return element;
}

export function draw(tag, attributes = {}, text = '') {
  const element = document.createElementNS(SVG, tag);
  change(element, attributes);
  if (text) element.textContent = text;
  return element;
}

export function change(element, attributes) {
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, value);
}

// Changes the text only if it is new: screen readers announce each change, and a selection stays.
export function write(element, text) {
  if (element.textContent !== text) element.textContent = text;
}

// Makes these elements the children of a list. Those that stay must keep their order: they are not moved, so they keep the focus.
export function arrange(list, items) {
  for (const child of [...list.children]) if (!items.includes(child)) child.remove();
  items.forEach((item, position) => {
    if (list.children[position] !== item) list.insertBefore(item, list.children[position] ?? null);
  });
}
