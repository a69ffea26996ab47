// Moves messages through the drawing: new operations from the client to the leader, the followers and the executors, and the votes of an
// election. The steps are lengthened, so that they can be seen. Operations that arrive during a journey share the next, so there is never
// more than one journey.

import { change, draw, find, write } from './dom.js';
import { isAnyAnswering, number } from './words.js';
import { ELECTION, OPERATION, leaderOf } from './steps.js';

const STEP_MS = { normal: 240, slow: 2_500 };
const reducedMotion = matchMedia('(prefers-reduced-motion: reduce)');

// The latest state, and the last operation that was committed in the state before it.
let state = null;
let due = 0;
// The state that was shown last.
let last = null;
let term = null;

let journey = null;
let isSlow = false;
let isPaused = false;

const committedOf = (cluster) => Math.max(0, ...cluster.members.map((member) => member.committed));

function startStep(now) {
  const { messages, text } = journey.steps[journey.step](journey, state);
  journey.startedAt = now;
  journey.messages = messages.filter(({ from, to }) => from && to);
  const size = Math.min(12, 6 + Math.log10(journey.operations));
  const dots = reducedMotion.matches ? [] : journey.messages.map(({ from }) => draw('circle', { cx: from.x, cy: from.y, r: size }));
  find('messages').replaceChildren(...dots);
  write(find('step'), isSlow ? text : journey.title);
}

function move(part) {
  const dots = find('messages').children;
  journey.messages.forEach(({ from, to, arrives }, position) => {
    const way = arrives ? part : Math.min(part, 0.5);
    const dot = dots[position];
    if (dot) change(dot, { cx: from.x + (to.x - from.x) * way, cy: from.y + (to.y - from.y) * way, class: arrives ? '' : 'late' });
  });
}

function frame(now) {
  if (isPaused) {
    journey.startedAt += now - journey.seenAt;
  } else {
    const part = (now - journey.startedAt) / (isSlow ? STEP_MS.slow : STEP_MS.normal);
    move(Math.min(1, Math.max(0, part)));
    if (part >= 1) {
      journey.step += 1;
      if (journey.step === journey.steps.length || leaderOf(state)?.address !== journey.leader.address) {
        find('messages').replaceChildren();
        journey = null;
        begin();
        return;
      }
      startStep(now);
    }
  }
  journey.seenAt = now;
  requestAnimationFrame(frame);
}

function nextJourney(leader) {
  if (leader.term > term) {
    term = leader.term;
    return { steps: ELECTION, operations: 1, title: `Node ${leader.node} won the election of term ${term}` };
  }
  if (due <= last) return null;
  const operations = due - last;
  last = due;
  const title = operations === 1 ? `Committed: operation ${number(last)}` : `Committed: ${number(operations)} operations, up to ${number(last)}`;
  return { steps: OPERATION, operations, last, title };
}

function begin() {
  const leader = leaderOf(state);
  if (!isAnyAnswering(state)) {
    write(find('step'), 'No member answers this page.');
  } else if (!leader) {
    write(find('step'), state.leader === null
      ? 'No leader: a follower that hears from none asks the others for their votes.'
      : `Node ${state.leader} leads out of sight, so its messages are not shown.`);
  }
  const next = leader && nextJourney(leader);
  if (!next) return;
  const now = performance.now();
  journey = { ...next, leader, step: 0, seenAt: now };
  startStep(now);
  requestAnimationFrame(frame);
}

export function follow(cluster) {
  // The members answer at slightly different times. Operations committed in the earlier state have had time to reach all of them.
  const isResumed = state === null || !isAnyAnswering(state);
  due = committedOf(isResumed ? cluster : state);
  state = cluster;
  // Operations from before the page was opened, or from while it saw no member, are not shown.
  if (isResumed || due < last) last = due;
  if (isResumed && isAnyAnswering(cluster)) write(find('step'), '');
  term ||= cluster.term;
  if (!journey) begin();
}

export function setSlow(value) {
  isSlow = value;
  if (value) write(find('step'), 'The next operation will be shown step by step.');
}

export function setPaused(value) {
  isPaused = value;
}
