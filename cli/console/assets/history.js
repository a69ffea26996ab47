// The states of the last two minutes, for rates and charts.

const LENGTH_MS = 120_000;

const samples = [];

export function remember(cluster) {
  const answering = cluster.members.filter((member) => member.error === null);
  const last = samples.at(-1);
  if (!answering.length || last?.at === cluster.at) return;
  const committed = Math.max(...answering.map((member) => member.committed));
  // The process was started again, or the cluster is another.
  if (last && (cluster.at < last.at || committed < last.committed)) samples.length = 0;
  const waiting = answering.map((member) => (member.executed === null ? 0 : committed - member.executed));
  samples.push({
    at: cluster.at,
    committed,
    waiting: Math.max(0, ...waiting),
    read: cluster.read_microseconds === null ? null : cluster.read_microseconds / 1000,
  });
  while (samples[0].at < cluster.at - LENGTH_MS) samples.shift();
}

export const all = () => samples;

// The committed operations per second over the last part of the history.
export function rateSince(milliseconds) {
  const last = samples.at(-1);
  const first = samples.find((sample) => sample.at >= last.at - milliseconds);
  const seconds = (last.at - first.at) / 1000;
  return seconds > 0 ? (last.committed - first.committed) / seconds : 0;
}

// A slow cluster commits nothing in most seconds, so its rate is that of a minute. A fast cluster that has stopped is not slow.
export function rate() {
  if (!samples.length) return 0;
  const recent = rateSince(5_000);
  const minute = rateSince(60_000);
  return Math.max(recent, minute) < 2 ? minute : recent;
}
