// Draws rate, latency and lag since the page was opened, at most over the last two minutes.

import { draw, find, make, write } from './dom.js';
import { all, rate } from './history.js';
import { decimal, duration, number } from './words.js';

const WIDTH = 300;
const HEIGHT = 60;
const SPAN_MIN_MS = 20_000;
// A rate is the mean of this time: most samples of a slow cluster have no operation.
const BUCKET_MS = 2_000;

function rates(samples, counter) {
  const points = [];
  let start = samples[0];
  for (const sample of samples) {
    if (sample.at - start.at >= BUCKET_MS) {
      points.push([sample.at, (1000 * (sample[counter] - start[counter])) / (sample.at - start.at)]);
      start = sample;
    }
  }
  return points;
}

// The mean time from append to commit on the leader, for each sample with commits.
const commits = (samples) => samples.filter((sample) => sample.commit !== null).map((sample) => [sample.at, sample.commit]);

const CHARTS = [
  {
    title: 'Commits per second',
    values: (samples) => rates(samples, 'committed'),
    format: decimal,
    now: () => decimal(rate('committed')),
  },
  {
    title: 'Commit latency',
    values: commits,
    format: duration,
    now: (samples) => (commits(samples).length && !samples.at(-1).isUnavailable ? duration(commits(samples).at(-1)[1]) : 'no commits'),
  },
  {
    title: 'Executions per second',
    values: (samples) => rates(samples, 'executed'),
    format: decimal,
    now: () => decimal(rate('executed')),
  },
  {
    title: 'Operations to execute',
    values: (samples) => samples.map((sample) => [sample.at, sample.waiting]),
    format: number,
    now: (samples) => number(samples.at(-1).waiting),
  },
  {
    title: 'Linearizable read latency',
    values: (samples) => samples.filter((sample) => sample.read !== null).map((sample) => [sample.at, sample.read]),
    format: duration,
    now: (samples) => (samples.at(-1).read === null ? 'no answer' : duration(samples.at(-1).read)),
  },
];

export function buildChart(title) {
  const chart = make('figure');
  const caption = make('figcaption');
  caption.append(make('span', '', title), make('span', 'most'), make('strong'));
  const picture = draw('svg', { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: 'none', 'aria-hidden': 'true' });
  picture.append(draw('path', { class: 'area' }), draw('path', { class: 'line' }));
  chart.append(caption, picture);
  return chart;
}

// Draws a line for each run of points, which are pairs of a time and a value.
export function plot(chart, runs, { end, span, format }) {
  const most = Math.max(0, ...runs.flat().map(([, value]) => value));
  write(chart.querySelector('.most'), most > 0 ? `highest ${format(most)}` : '');
  const placeOf = ([at, value]) => [
    (WIDTH * (1 - (end - at) / span)).toFixed(1),
    (HEIGHT - 1 - ((HEIGHT - 4) * value) / (most || 1)).toFixed(1),
  ];
  const placed = runs.filter((run) => run.length > 0).map((run) => run.map(placeOf));
  const line = (places) => `M${places.join('L')}h0`;
  const area = (places) => `${line(places)}V${HEIGHT}H${places[0][0]}Z`;
  chart.querySelector('.line').setAttribute('d', placed.map(line).join(''));
  chart.querySelector('.area').setAttribute('d', placed.map(area).join(''));
}

// The latest sample says nothing about the present unless `isCurrent`.
export function showCharts(isCurrent) {
  const samples = all();
  if (!samples.length) return;
  const list = find('charts');
  if (!list.children.length) list.append(...CHARTS.map(({ title }) => buildChart(title)));
  const end = samples.at(-1).at;
  const span = Math.max(SPAN_MIN_MS, end - samples[0].at);
  write(find('charts-title'), `Last ${number(Math.round(span / 1000))} seconds`);
  CHARTS.forEach(({ values, format, now }, position) => {
    const chart = list.children[position];
    write(chart.querySelector('strong'), isCurrent ? now(samples) : 'not known');
    plot(chart, [values(samples)], { end, span, format });
  });
}
