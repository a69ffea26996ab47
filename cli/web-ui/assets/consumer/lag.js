// Draws the lag of the last hour, or of as much of it as the server of the page has recorded.

import { buildChart, plot } from '../charts.js';
import { find, make, write } from '../dom.js';
import { age, number } from '../words.js';

const MINUTE_MS = 60_000;
const SPANS_MINUTES = [2, 10, 30, 60];
// Samples are ten seconds apart. The line has a gap where several are missing.
const GAP_MS = 35_000;

const GRAPHS = [
  { title: 'Pending events', field: 'pending', format: number },
  { title: 'Age of the oldest', field: 'age_milliseconds', format: age },
];

// Splits the known values into runs without a gap.
function runsOf(samples, field) {
  const runs = [];
  let previous = Infinity;
  for (const { milliseconds_ago: ago, [field]: value } of samples.filter((sample) => sample[field] !== null)) {
    if (previous - ago > GAP_MS) runs.push([]);
    runs.at(-1).push([-ago, value]);
    previous = ago;
  }
  return runs;
}

function build({ title }) {
  const chart = buildChart(title);
  chart.appendChild(make('div', 'axis quiet')).append(make('span'), make('span'), make('span', '', 'now'));
  return chart;
}

export function showLag({ history, lag }) {
  const list = find('graphs');
  if (!list.children.length) list.append(...GRAPHS.map(build));
  const samples = [...history, { ...lag, milliseconds_ago: 0 }];
  const recorded = samples[0].milliseconds_ago;
  const minutes = SPANS_MINUTES.find((span) => span * MINUTE_MS >= recorded);
  const isWhole = recorded + GAP_MS >= SPANS_MINUTES.at(-1) * MINUTE_MS;
  write(find('lag-note'), isWhole ? '' : `The server of this page has recorded ${age(recorded)} so far`);
  GRAPHS.forEach(({ field, format }, position) => {
    const chart = list.children[position];
    const [start, middle] = chart.querySelector('.axis').children;
    write(start, `${minutes} min ago`);
    write(middle, `${minutes / 2} min ago`);
    write(chart.querySelector('strong'), lag[field] === null ? 'not known' : format(lag[field]));
    plot(chart, runsOf(samples, field), { end: 0, span: minutes * MINUTE_MS, format });
  });
}
