// Numbers and names for readers.

export const number = (value) => value.toLocaleString('en');

export const count = (value, noun) => `${number(value)} ${noun}${value === 1 ? '' : 's'}`;

export const nameOf = (member) => (member.node === null ? member.address : `Node ${member.node}`);

export const isAnyAnswering = (cluster) => cluster.members.some((member) => member.error === null);

// A member that is only out of sight is not down.
export const isDown = (member) => member.error !== null && !member.hidden;

export const nodes = (numbers) => (numbers.length ? numbers.map((node) => `node ${node}`).join(', ') : 'no node');

export function bytes(value) {
  const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB'];
  let unit = 0;
  while (value >= 1024 && unit < units.length - 1) {
    value /= 1024;
    unit += 1;
  }
  return `${value >= 10 || unit === 0 ? Math.round(value) : value.toFixed(1)} ${units[unit]}`;
}

export function decimal(value) {
  if (value >= 10) return number(Math.round(value));
  return value === 0 ? '0' : value.toFixed(value >= 1 ? 1 : 2);
}

export function duration(milliseconds) {
  return milliseconds >= 1000 ? `${decimal(milliseconds / 1000)} s` : `${decimal(milliseconds)} ms`;
}

// A long time, in its largest unit of which it has at least two.
export function age(milliseconds) {
  const seconds = milliseconds / 1000;
  const [size, unit] = [[86_400, 'days'], [3_600, 'h'], [60, 'min']].find(([length]) => seconds >= 2 * length) ?? [1, 's'];
  return `${number(Math.round(seconds / size))} ${unit}`;
}

export const clock = () => new Date().toLocaleTimeString('en-GB');
