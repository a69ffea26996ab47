// Asks for the state of the cluster twice a second, while the page is visible, and shows it.

import { showCharts } from './charts.js';
import { showConsumers } from './consumers.js';
import { find, write } from './dom.js';
import { showMembers } from './drawing.js';
import { showElections } from './elections.js';
import { showFindings } from './findings.js';
import { remember } from './history.js';
import * as journey from './journey.js';
import { showLogs } from './logs.js';
import { showOperations } from './operations.js';
import { count } from './words.js';

const INTERVAL_MS = 500;

const numbers = new Map();
let id = null;
let isPaused = false;

function showSummary(cluster) {
  const leader = cluster.leader === null ? 'No leader' : `Node ${cluster.leader} leads`;
  const title = `${leader} · term ${cluster.term}`;
  const problems = cluster.findings.length;
  // The ID stays while no member answers.
  id = cluster.id ?? id;
  const name = cluster.name ?? (id === null ? 'Raft cluster' : `Cluster ${id}`);
  write(find('name'), name);
  write(find('id'), cluster.name === null ? '' : id ?? '');
  write(find('leader'), title);
  const verdict = `${cluster.unavailable ? 'Unavailable: ' : ''}${count(problems, 'problem')}`;
  const hidden = cluster.members.filter((member) => member.hidden).length;
  const unchecked = [hidden > 0 && count(hidden, 'node'), cluster.consumers_unchecked !== null && 'consumers'].filter(Boolean);
  const fine = `Nothing is wrong${unchecked.length === 0 ? '' : `; ${unchecked.join(' and ')} not checked`}`;
  write(find('health'), problems === 0 ? fine : verdict);
  find('health').className = problems === 0 ? '' : 'bad';
  document.title = `${problems === 0 ? '' : `(${problems}) `}${name} · ${title}`;
}

function show(cluster) {
  // A member that does not answer keeps the number that it had.
  for (const member of cluster.members) {
    member.node ??= numbers.get(member.address) ?? null;
    if (member.node !== null) numbers.set(member.address, member.node);
  }
  cluster.members.sort((a, b) => (a.node ?? Infinity) - (b.node ?? Infinity) || a.address.localeCompare(b.address));
  remember(cluster);
  showSummary(cluster);
  showFindings(cluster.findings);
  showMembers(cluster);
  showCharts();
  showLogs(cluster);
  showOperations(cluster);
  showConsumers(cluster);
  showElections(cluster);
  journey.follow(cluster);
}

async function update() {
  if (!isPaused && !document.hidden) {
    try {
      const answer = await fetch('/cluster', { signal: AbortSignal.timeout(10_000) });
      if (!answer.ok) throw new Error(await answer.text());
      const cluster = await answer.json();
      if (!isPaused) show(cluster);
      find('notice').hidden = true;
    } catch (error) {
      write(find('notice'), `This page is not up to date, because its server does not answer: start it again. (${error.message})`);
      find('notice').hidden = false;
    }
  }
  setTimeout(update, INTERVAL_MS);
}

function toggle(id, change) {
  find(id).addEventListener('click', () => {
    const isOn = find(id).getAttribute('aria-pressed') !== 'true';
    find(id).setAttribute('aria-pressed', String(isOn));
    change(isOn);
  });
}

toggle('slow', journey.setSlow);
toggle('pause', (isOn) => {
  isPaused = isOn;
  journey.setPaused(isOn);
  document.body.classList.toggle('paused', isOn);
});
update();
