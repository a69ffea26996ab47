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
import { poll } from './requests.js';
import { plain } from './text.js';
import { clock, count, isAnyAnswering } from './words.js';

const INTERVAL_MS = 500;

const numbers = new Map();
let id = null;
let isPaused = false;
// The state that is shown, and the time of its arrival; null before the first.
let shown = null;

function showSummary(cluster) {
  const leader = cluster.leader === null ? 'No leader' : `Node ${cluster.leader} leads`;
  // Only members know the term.
  const title = isAnyAnswering(cluster) ? `${leader} · term ${cluster.term}` : 'No leader answers';
  const problems = cluster.findings.length;
  // The ID stays while no member answers.
  id = cluster.id ?? id;
  const name = plain(cluster.name ?? (id === null ? 'Raft cluster' : `Cluster ${id}`));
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
  showCharts(isAnyAnswering(cluster));
  showLogs(cluster);
  showOperations(cluster);
  showConsumers(cluster);
  showElections(cluster);
  journey.follow(cluster);
}

function answered(cluster) {
  if (isPaused) return;
  shown = { cluster, time: clock() };
  find('notice').hidden = true;
  document.body.classList.remove('outdated');
  show(cluster);
}

// Takes back the verdict on a cluster that the page no longer sees.
function withdrawVerdict(state, className) {
  write(find('health'), state);
  find('health').className = className;
  document.title = `${find('name').textContent} · ${state}`;
}

function failed(error) {
  const advice = error.isForbidden ? 'The server of this page refuses it.' : error.advice;
  write(find('notice'), `${advice} (${plain(error.message)})${shown === null ? '' : ` The rest of this page is from ${shown.time}.`}`);
  find('notice').hidden = false;
  write(find('leader'), 'Leader not known');
  withdrawVerdict(error.state, 'bad');
  document.body.classList.add('outdated');
  if (shown === null) return;
  const members = shown.cluster.members.map((member) => ({ ...member, error: 'not known', hidden: true }));
  const unknown = { ...shown.cluster, leader: null, members };
  showMembers(unknown);
  showCharts(false);
  showLogs(unknown);
  journey.follow(unknown);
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
  if (isOn) withdrawVerdict(`Paused at ${clock()}`, 'quiet');
});
// The page does not ask while it is hidden, but its title is still in sight.
document.addEventListener('visibilitychange', () => { if (document.hidden) withdrawVerdict('Not up to date', 'quiet'); });
poll({ path: () => '/cluster', intervalMs: INTERVAL_MS, isWanted: () => !isPaused, answered, failed });
