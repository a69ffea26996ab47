// Draws the members in a circle, with the links of the leader or of a candidate to the others, and the executor of each.

import { change, draw, find, write } from './dom.js';
import { isDown, nameOf } from './words.js';

// The leader counts on members that have answered within this time.
const CONTACT_MAX_MS = 2_000;

// The size of the drawing, and the centre and the radii of the circle. The client is below, between two members.
const SMALL = { width: 480, height: 400, x: 240, y: 194, horizontal: 150, vertical: 140, client: { x: 240, y: 372 } };
const LARGE = { width: 640, height: 530, x: 320, y: 232, horizontal: 230, vertical: 200, client: { x: 320, y: 506 } };

let layout = SMALL;
const places = new Map();

export const placeOfClient = () => layout.client;

// The places of a member's node and executor.
export const placeOf = (member) => places.get(member.address);

export const isLeading = (cluster, member) => member.error === null && member.role === 'leader' && member.node === cluster.leader;

const isElecting = (member) => member.error === null && member.role.includes('candidate');

const silenceOf = (member) => (member.hidden ? 'out of sight' : 'no answer');

function arrange(members) {
  places.clear();
  layout = members.length > 5 ? LARGE : SMALL;
  find('drawing').setAttribute('viewBox', `0 0 ${layout.width} ${layout.height}`);
  const step = (2 * Math.PI) / members.length;
  const first = (members.length % 2 ? 0 : step / 2) - Math.PI / 2;
  members.forEach((member, position) => {
    const angle = first + position * step;
    const x = layout.x + layout.horizontal * Math.cos(angle);
    const y = layout.y + layout.vertical * Math.sin(angle);
    const side = x < layout.x - 1 ? -1 : 1;
    places.set(member.address, { x, y, executor: { x: x + side * 52, y } });
  });
}

function build(members) {
  arrange(members);
  const { x: clientX, y: clientY } = layout.client;
  const client = draw('g');
  client.append(
    draw('rect', { x: clientX - 34, y: clientY - 17, width: 68, height: 34, rx: 6 }),
    draw('text', { x: clientX, y: clientY + 5 }, 'Client'),
  );
  find('nodes').replaceChildren(client, ...members.map((member) => {
    const { x, y, executor } = placeOf(member);
    const group = draw('g');
    group.append(
      draw('line', { x1: x, y1: y, x2: executor.x, y2: y }),
      draw('rect', { x: executor.x - 11, y: y - 11, width: 22, height: 22, rx: 4 }),
      draw('circle', { cx: x, cy: y, r: 25 }),
      draw('text', { x, y: y + 7, class: 'number' }),
      draw('text', { x, y: y + 42, class: 'role' }),
      draw('text', { x, y: y + 60, class: 'term' }),
    );
    return group;
  }));
}

function classOf(cluster, member) {
  if (member.error !== null) return member.hidden ? 'unseen' : 'away';
  const executes = member.executed === null || !member.executes ? ' idle' : '';
  if (isLeading(cluster, member)) return `leader${executes}`;
  return (isElecting(member) ? 'electing' : 'following') + executes;
}

// The links from a member to all others: heartbeats of the leader, or requests for votes.
function linksOf(cluster) {
  const leader = cluster.members.find((member) => isLeading(cluster, member));
  const sources = leader ? [leader] : cluster.members.filter(isElecting);
  return sources.flatMap((source) => cluster.members.filter((member) => member !== source).map((member) => {
    const isHeard = !isDown(member) && (member.contact_milliseconds ?? 0) <= CONTACT_MAX_MS;
    const kind = leader ? 'heartbeat' : 'vote';
    return { from: placeOf(source), to: placeOf(member), kind: isHeard ? kind : 'lost' };
  }));
}

function showLinks(cluster) {
  const links = linksOf(cluster);
  const shape = JSON.stringify(links);
  // New lines would start their animation again.
  if (find('links').dataset.shape === shape) return;
  find('links').dataset.shape = shape;
  find('links').replaceChildren(...links.map(({ from, to, kind }) => draw('line', { x1: from.x, y1: from.y, x2: to.x, y2: to.y, class: kind })));
}

export function showMembers(cluster) {
  const { members } = cluster;
  const addresses = members.map((member) => member.address).join();
  if (find('nodes').dataset.addresses !== addresses) {
    find('nodes').dataset.addresses = addresses;
    build(members);
  }
  const groups = [...find('nodes').children].slice(1);
  members.forEach((member, position) => {
    const group = groups[position];
    const [name, role, term] = group.querySelectorAll('text');
    const isAnswering = member.error === null;
    change(group, { class: classOf(cluster, member) });
    write(name, String(member.node ?? '?'));
    write(role, isAnswering ? member.role : silenceOf(member));
    write(term, isAnswering ? `term ${member.term}` : '');
  });
  showLinks(cluster);
  find('drawing').setAttribute('aria-label', members
    .map((member) => `${nameOf(member)}: ${member.error === null ? `${member.role} in term ${member.term}` : silenceOf(member)}`).join(', '));
}
