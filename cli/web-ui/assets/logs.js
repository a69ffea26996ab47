// Shows for each member which operations are on disk, committed and executed.

import { draw, find, make, write } from './dom.js';
import { rateSince } from './history.js';
import { plain } from './text.js';
import { bytes, count, isDown, nameOf, number } from './words.js';

const CELLS = 24;

// The operations that a square stands for: a power of ten, so that both a second of writes and the lag of members fit.
function operationsPerCell(members, last) {
  const behind = members.map((member) => last - (member.executed ?? member.committed)).filter((lag) => lag < 1_000_000);
  const span = Math.max(1, members.length ? rateSince(5_000) : 0, ...behind);
  return 10 ** Math.max(0, Math.ceil(Math.log10(span / (CELLS - 4))));
}

function describe(member, committed) {
  if (member.error !== null) return member.error;
  const log = [`${number(member.committed)} committed`];
  if (member.last > member.committed) log.push(`${number(member.last - member.committed)} uncommitted`);
  const rest = [];
  if (member.executed === null) rest.push('no replicator');
  else if (!member.executes) rest.push('the leader executes');
  else if (member.executed < committed) rest.push(`${number(committed - member.executed)} to execute`);
  else rest.push('none to execute');
  if (member.skipped > 0) log.push(`${number(member.skipped)} skipped`);
  if (member.parked > 0) log.push(`${number(member.parked)} parked`);
  if (member.disk_bytes > 0) rest.push(`${bytes(member.disk_free_bytes)} of disk free`);
  // Always two lines, so that the page does not jump when the numbers change.
  return `${log.join(' · ')}\n${rest.join(' · ')}`;
}

function row() {
  const item = make('li');
  // The numbers next to it say the same.
  const bar = draw('svg', { class: 'bar', viewBox: `0 0 ${CELLS} 1`, preserveAspectRatio: 'none', 'aria-hidden': 'true' });
  const gaps = Array.from({ length: CELLS - 1 }, (_, cell) => `M${cell + 1},0v1`).join('');
  bar.append(
    draw('rect', { width: CELLS, height: 1 }),
    ...['persisted', 'committed', 'executed'].map((state) => draw('rect', { class: state, width: 0, height: 1 })),
    draw('path', { d: gaps }),
  );
  item.append(make('strong'), bar, make('span', 'numbers'));
  return item;
}

// Shows how far a member is, in squares.
function fill(bar, member, first, unit) {
  const length = (index) => Math.min(CELLS, Math.max(0, (index - first) / unit));
  const isAnswering = member.error === null;
  const committed = Math.min(member.committed, member.persisted);
  [member.persisted, committed, member.executed ?? 0].forEach((index, position) => {
    bar.children[position + 1].setAttribute('width', isAnswering ? length(index) : 0);
  });
}

export function showLogs(cluster) {
  const answering = cluster.members.filter((member) => member.error === null);
  const last = Math.max(0, ...answering.map((member) => member.last));
  const committed = Math.max(0, ...answering.map((member) => member.committed));
  const unit = operationsPerCell(answering, last);
  const first = Math.max(0, Math.ceil(last / unit) - CELLS) * unit;
  const list = find('logs');
  while (list.children.length > cluster.members.length) list.lastElementChild.remove();
  while (list.children.length < cluster.members.length) list.append(row());
  cluster.members.forEach((member, position) => {
    const item = list.children[position];
    const [name, bar, numbers] = item.children;
    const isBad = member.error === null ? !member.ready : isDown(member);
    name.className = isBad ? 'bad' : '';
    numbers.className = isBad ? 'numbers bad' : 'numbers';
    write(name, nameOf(member) + (member.node !== null && member.node === cluster.leader ? ' (leader)' : ''));
    write(numbers, plain(describe(member, committed)));
    item.title = plain(member.error ?? `${member.address}, version ${member.version}: ${member.reason}`);
    fill(bar, member, first, unit);
  });
  const range = last === 0 ? '' : ` Shown: ${number(first + 1)} to ${number(last)}.`;
  write(find('scale'), `A square is ${count(unit, 'operation')}.${range}`);
}
