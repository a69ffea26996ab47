// The states of the last two minutes, for rates and charts.

const LENGTH_MS = 120_000;

const samples = [];
// The members of the last sample, by address.
let previous = new Map();

// How much a counter of the members has grown since the last sample, for each member that had it then. A restart resets some counters.
const growth = (members, counter) => members
  .filter((member) => member[counter] !== null && (previous.get(member.address)?.[counter] ?? null) !== null)
  .map((member) => Math.max(0, member[counter] - previous.get(member.address)[counter]));
const sum = (values) => values.reduce((a, b) => a + b, 0);

export function remember(cluster) {
  const answering = cluster.members.filter((member) => member.error === null);
  const last = samples.at(-1);
  if (!answering.length || last?.at === cluster.at) return;
  // The process was started again, or the cluster is another.
  if (last && (cluster.at < last.at || cluster.id !== last.id)) samples.length = 0;
  const known = Math.max(...answering.map((member) => member.committed));
  // Followers know less than a leader that has just failed.
  const committed = Math.max(known, samples.at(-1)?.committed ?? 0);
  const executing = answering.filter((member) => member.executes && member.executed !== null);
  const waiting = executing.map((member) => known - member.executed);
  // The execution rate is that of the leader's replicator, for which clients wait, or else that of the fastest.
  const leading = executing.filter((member) => member.node === cluster.leader);
  const done = (leading.length ? leading : executing).map((member) => sum(growth([member], 'executed')) - sum(growth([member], 'skipped')));
  const batches = sum(growth(answering, 'committed_batches'));
  samples.push({
    at: cluster.at,
    id: cluster.id,
    isUnavailable: cluster.unavailable,
    committed,
    executed: (samples.at(-1)?.executed ?? 0) + Math.max(0, ...done),
    commit: batches === 0 ? null : sum(growth(answering, 'commit_microseconds')) / batches / 1000,
    waiting: Math.max(0, ...waiting),
    read: cluster.read_microseconds === null ? null : cluster.read_microseconds / 1000,
  });
  previous = new Map(answering.map((member) => [member.address, member]));
  while (samples[0].at < cluster.at - LENGTH_MS) samples.shift();
}

export const all = () => samples;

// The committed or executed operations per second over the last part of the history.
export function rateSince(milliseconds, counter = 'committed') {
  const last = samples.at(-1);
  const first = samples.find((sample) => sample.at >= last.at - milliseconds);
  const seconds = (last.at - first.at) / 1000;
  return seconds > 0 ? (last[counter] - first[counter]) / seconds : 0;
}

// A slow cluster commits nothing in most seconds, so its rate is that of a minute. A fast cluster that has stopped is not slow.
export function rate(counter = 'committed') {
  if (!samples.length) return 0;
  const recent = rateSince(5_000, counter);
  const minute = rateSince(60_000, counter);
  return Math.max(recent, minute) < 2 ? minute : recent;
}
