// I/O rates and job progress, computed from the differences between samples of status.json.
import {MEASURES, ioCharts, sum} from './charts.js';
import {badge, card, html, progress} from './ui.js';

/** The number of samples in a chart. */
export const HISTORY = 60;

const PREFIXES = {read: 'rd', write: 'wr', flush: 'flush'};

/** Returns the rates of each export between two samples. */
function rates(before, after) {
  const seconds = (after.clockMs - before.clockMs) / 1000;
  const earlier = new Map(before.exports.map(each => [each.device, each.stats]));
  return after.exports.map(({device, stats}) => {
    // Counters restart when an export is replaced.
    const growth = key => Math.max(0, stats[key] - (earlier.get(device) ?? stats)[key]) || 0;
    return Object.fromEntries(Object.entries(PREFIXES).flatMap(([operation, prefix]) => {
      const requests = growth(`${prefix}_operations`);
      return [
        [`${operation}Iops`, requests / seconds],
        [`${operation}BytesPerSecond`, growth(`${prefix}_bytes`) / seconds],
        [`${operation}LatencyMs`, requests && growth(`${prefix}_total_time_ns`) / requests / 1e6]];
    }));
  });
}

function exportTable(before, after) {
  const columns = Object.entries(MEASURES).flatMap(([title, measure]) =>
    ['read', 'write'].map(operation => ({title: `${title}, ${operation}`, measure, operation})));
  return html('div', 'scroll', html('table', {},
    html('tr', {}, html('th', {}, 'Export'), columns.map(column => html('th', {}, column.title))),
    rates(before, after).map((point, index) => html('tr', {}, html('td', {}, after.exports[index].device),
      columns.map(({measure, operation}) => html('td', {}, measure.format(measure.of(point, operation))))))));
}

/** `samples` are oldest first. */
export function ioCard(samples) {
  const now = samples.at(-1);
  if (!now.exports.length) return null;
  const points = samples.slice(1).map((after, index) => sum(rates(samples[index], after)));
  return card('I/O',
    ioCharts(points, points.at(-1), index => samples[index + 1].timeMs),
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
