// Lists elections and failures since the page was opened.

import { find, make } from './dom.js';
import { duration, isAnyAnswering, isDown, nameOf } from './words.js';

const EVENTS_MAX = 50;

let previous = null;
let leaderlessSince = null;

function elections(before, now) {
  const events = now.members
    .filter((member) => member.error === null && member.role === 'candidate')
    .filter((member) => !before.members.some((other) => other.node === member.node && other.role === 'candidate' && other.term === member.term))
    .map((member) => `${nameOf(member)} asks for votes in term ${member.term}`);
  // The process was started again.
  if (now.at < before.at) leaderlessSince = null;
  if (before.leader !== null && now.leader === null) {
    leaderlessSince = now.at;
    events.push(isAnyAnswering(now) ? `No leader in term ${now.term}` : 'No leader answers');
  } else if (now.leader !== null && (before.leader !== now.leader || before.term !== now.term)) {
    const gap = leaderlessSince === null ? '' : `, after ${duration(now.at - leaderlessSince)} without a leader`;
    leaderlessSince = null;
    events.push(`Node ${now.leader} leads term ${now.term}${gap}`);
  }
  return events;
}

// A member may be reached at another address than before.
const isSame = (a, b) => a.address === b.address || (a.node !== null && a.node === b.node && (a.error === null) !== (b.error === null));

function members(before, now) {
  const events = [];
  for (const member of now.members) {
    const earlier = before.members.find((other) => isSame(other, member));
    if (!earlier) events.push(`${nameOf(member)} was added`);
    else if (!isDown(earlier) && isDown(member)) events.push(`${nameOf(member)} does not answer`);
    else if (isDown(earlier) && !isDown(member)) events.push(`${nameOf(member)} answers again`);
  }
  for (const member of before.members) {
    if (!now.members.some((other) => isSame(other, member))) events.push(`${nameOf(member)} was removed`);
  }
  return events;
}

export function showElections(cluster) {
  const events = previous ? [...members(previous, cluster), ...elections(previous, cluster)] : [];
  previous = cluster;
  const list = find('events');
  for (const text of events) {
    const item = make('li');
    item.append(make('time', '', new Date().toLocaleTimeString()), text);
    list.prepend(item);
  }
  while (list.children.length > EVENTS_MAX) list.lastElementChild.remove();
  find('no-events').hidden = list.children.length > 0;
}
