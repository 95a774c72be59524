// Charts of I/O rates. A point has readIops, readBytesPerSecond and readLatencyMs, and the same for write and flush.
import {bytes, clock, count, html, latency, svg} from './ui.js';

export const iops = value => value > 0 && value < 10 ? value.toFixed(1) : count(value);
export const throughput = value => `${bytes(value)}/s`;
export const millis = value => latency(value * 1e6);

/** `of` returns null where a point has no value. The scale ends at a round multiple of a power of `base`. */
export const MEASURES = {
  IOPS: {of: (point, operation) => point[`${operation}Iops`], format: iops, least: 10, base: 1000},
  Throughput: {of: (point, operation) => point[`${operation}BytesPerSecond`], format: throughput, least: 1024, base: 1024},
  Latency: {of: (point, operation) => point[`${operation}LatencyMs`] || null, format: millis, least: 0.01, base: 1000},
};

const IDLE = Object.fromEntries(['read', 'write', 'flush'].flatMap(operation =>
  ['Iops', 'BytesPerSecond', 'LatencyMs'].map(key => [operation + key, 0])));

/** Returns the rates of several volumes together. */
export function sum(points) {
  const total = {...IDLE};
  for (const operation of ['read', 'write', 'flush']) {
    const add = value => points.reduce((before, point) => before + (point ? value(point) : 0), 0);
    const requests = total[`${operation}Iops`] = add(point => point[`${operation}Iops`]);
    total[`${operation}BytesPerSecond`] = add(point => point[`${operation}BytesPerSecond`] ?? 0);
    total[`${operation}LatencyMs`] = requests && add(point => point[`${operation}LatencyMs`] * point[`${operation}Iops`]) / requests;
  }
  return total;
}

function scale(highest, {least, base}) {
  const value = Math.max(least, highest);
  const unit = base ** Math.floor(Math.log(value) / Math.log(base));
  return unit * [1, 2, 3, 4, 6, 8, 10, 20, 30, 40, 60, 80, 100, 200, 300, 400, 600, 800, base].find(step => step * unit >= value * 0.9999);
}

/** Draws the values as lines that break where there is none. A single value is a dot. */
function line(operation, values, top) {
  const place = index => `${(100 * index / (values.length - 1)).toFixed(2)},${(100 - 100 * values[index] / top).toFixed(2)}`;
  const path = values.map((value, index) =>
    value == null ? '' : values[index - 1] == null ? `M${place(index)}h0` : `L${place(index)}`).join('');
  return svg('g', {class: operation},
    !values.includes(null) && svg('path', {class: 'area', d: `${path}V100H0Z`}), svg('path', {d: path}));
}

function chart(title, measure, points, present, timeOf) {
  const operations = title === 'Throughput' ? ['read', 'write'] : ['read', 'write', 'flush'];
  const series = operations.map(operation => points.map(point => measure.of(point, operation)));
  const top = scale(Math.max(0, ...series.flat()), measure);
  const drawn = points.length > 1;
  const width = 100 / (points.length - 1);
  const tip = index => [clock(timeOf(index)),
    ...operations.map((operation, at) => `${operation}: ${measure.format(series[at][index])}`)].join('\n');
  return html('div', {},
    html('div', 'label', title),
    html('div', 'values', operations.map(operation => html('div', operation,
      html('b', {}, present ? measure.format(measure.of(present, operation)) : '–'), html('span', 'label', operation)))),
    html('div', 'plot',
      html('div', 'ticks label', [top, top / 2].map(value => html('span', {}, measure.format(value))), html('span', {}, '0')),
      svg('svg', {class: 'chart', viewBox: '0 0 100 100', preserveAspectRatio: 'none', role: 'img', 'aria-label': title},
        svg('path', {class: 'grid', d: 'M0,0H100M0,50H100M0,100H100'}),
        drawn && operations.map((operation, at) => line(operation, series[at], top)).toReversed(),
        drawn && points.map((_, index) => svg('rect', {x: (index - 0.5) * width, width, height: 100}, svg('title', {}, tip(index))))),
      html('div', 'axis label', drawn && [0, points.length - 1].map(index => html('span', {}, clock(timeOf(index)))))));
}

/**
 * `points` are oldest first, and `present` has the rates to print above them; null if they are unknown.
 * `timeOf` returns the time of the point with an index, in milliseconds.
 */
export const ioCharts = (points, present, timeOf) =>
  html('div', 'tiles', Object.entries(MEASURES).map(([title, measure]) => chart(title, measure, points, present, timeOf)));
