// I/O rates and job progress, computed from the differences between samples of status.json.
import {badge, bytes, card, count, html, latency, progress, svg} from './ui.js';

/** The number of samples in a chart. */
export const HISTORY = 60;

const DIRECTIONS = {read: 'rd', write: 'wr'};
const MEASURES = {
  IOPS: {of: delta => delta.operations / delta.seconds, format: count},
  Throughput: {of: delta => delta.bytes / delta.seconds, format: value => `${bytes(value)}/s`},
  Latency: {of: delta => delta.operations ? delta.total_time_ns / delta.operations : 0, format: latency},
};

/** Sums the growth of the counters between two samples, for one export or for all. */
function growth(before, after, prefix, device) {
  const delta = {seconds: (after.clockMs - before.clockMs) / 1000, operations: 0, bytes: 0, total_time_ns: 0};
  const earlier = new Map(before.exports.map(each => [each.device, each.stats]));
  for (const {stats, device: name} of after.exports.filter(each => device === undefined || each.device === device)) {
    for (const key of ['operations', 'bytes', 'total_time_ns']) {
      // Counters restart when an export is replaced.
      delta[key] += Math.max(0, stats[`${prefix}_${key}`] - (earlier.get(name) ?? stats)[`${prefix}_${key}`]);
    }
  }
  return delta;
}

function tile(title, measure, deltas) {
  const series = Object.entries(deltas).map(([direction, each]) => [direction, each.map(measure.of)]);
  const top = Math.max(1, ...series.flatMap(([, values]) => values)) * 1.1;
  const lines = series.filter(([, values]) => values.length > 1).map(([direction, values]) => {
    const x = index => 100 * index / (values.length - 1);
    const points = values.map((value, index) => `${x(index)},${99 - 98 * value / top}`).join(' ');
    return svg('g', {class: direction}, svg('polygon', {points: `0,100 ${points} 100,100`}), svg('polyline', {points}));
  });
  return html('div', {},
    html('div', 'label', title),
    html('div', 'values', series.map(([direction, values]) => html('div', direction,
      html('b', {}, values.length ? measure.format(values.at(-1)) : '–'), html('span', 'label', direction)))),
    svg('svg', {class: 'chart', viewBox: '0 0 100 100', preserveAspectRatio: 'none', 'aria-hidden': true}, lines));
}

function exportTable(before, after) {
  const columns = Object.entries(MEASURES).flatMap(([title, measure]) =>
    Object.entries(DIRECTIONS).map(([direction, prefix]) => ({title: `${title}, ${direction}`, measure, prefix})));
  return html('div', 'scroll', html('table', {},
    html('tr', {}, html('th', {}, 'Export'), columns.map(column => html('th', {}, column.title))),
    after.exports.map(({device}) => html('tr', {}, html('td', {}, device), columns.map(({measure, prefix}) =>
      html('td', {}, measure.format(measure.of(growth(before, after, prefix, device)))))))));
}

/** `samples` are oldest first. */
export function ioCard(samples) {
  const now = samples.at(-1);
  if (!now.exports.length) return null;
  const deltas = Object.fromEntries(Object.entries(DIRECTIONS).map(([direction, prefix]) =>
    [direction, samples.slice(1).map((after, index) => growth(samples[index], after, prefix))]));
  return card(['I/O', samples.length > 2 && html('span', 'end label', `last ${Math.round((now.clockMs - samples[0].clockMs) / 1000)} s`)],
    html('div', 'tiles', Object.entries(MEASURES).map(([title, measure]) => tile(title, measure, deltas))),
    now.exports.length > 1 && samples.length > 1 && exportTable(samples.at(-2), now));
}

/** Estimates the seconds that a job has left from its rate in the last ten samples; 0 if unknown. */
function secondsLeft(job, samples) {
  const same = sample => sample.jobs.find(other => other.id === job.id && other.status === 'running');
  const first = samples.slice(-10).find(same);
  const done = first ? job['current-progress'] - same(first)['current-progress'] : 0;
  if (job.status !== 'running' || done <= 0) return 0;
  return (job['total-progress'] - job['current-progress']) / done * (samples.at(-1).clockMs - first.clockMs) / 1000;
}

export function jobsCard(samples) {
  const {jobs} = samples.at(-1);
  const tones = {running: 'busy', ready: 'ok', concluded: 'ok', pending: 'warn', paused: 'warn', standby: 'warn', aborting: 'bad'};
  return jobs.length > 0 && card('Jobs', jobs.map(job => {
    const tone = job.error ? 'bad' : tones[job.status] ?? 'idle';
    const title = [html('b', {}, job.id), html('span', 'muted', job.type), badge(tone, job.status), job.error];
    return progress(title, job['current-progress'], job['total-progress'], secondsLeft(job, samples), tone);
  }));
}
