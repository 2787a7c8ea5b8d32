// The member's last hour, extended step by step.

import { card, loaded } from '../../components/display.js';
import { call } from '../../lib/api.js';
import { div, h, p, span, useEffect, useRef, useState } from '../../lib/dom.js';
import { clock, rounded, size } from '../../lib/format.js';
import { useLoad } from '../../lib/requests.js';

/** @import { Charts as Samples } from '../../../api.js' */
/** @import uPlot from 'uplot' */
/** @typedef {{ title: string, format(value: number): string, series: Series[] }} Chart */
/** @typedef {[name: keyof Samples, label: string]} Series */

const STEP_MS = 5000;
const SPAN_SECONDS = 3600;
/** They suit both themes, so a switch needs no redraw. */
const COLOURS = ['#6675f0', '#14a3a0'];
const BINARY_STEPS = Array.from({ length: 50 }, (_, power) => 2 ** power);

const rate = (/** @type {number} */ value) => `${rounded(value)}/s`;
const ms = (/** @type {number} */ value) => `${rounded(value)} ms`;
/** @type {Chart[]} */
const CHARTS = [
  { title: 'Requests', format: rate, series: [['reads', 'Reads'], ['writes', 'Writes']] },
  { title: 'Latency', format: ms, series: [['latencyMs', 'Mean'], ['latencyP99Ms', 'p99 ≤']] },
  { title: 'Disk sync', format: ms, series: [['syncMs', 'Mean'], ['syncP99Ms', 'p99 ≤']] },
  { title: 'Size', format: size, series: [['bytes', 'Used'], ['quota', 'Quota']] },
];

/** @param {AbortSignal} signal @param {Samples} [old] */
async function extend(signal, old) {
  const added = await call('charts', { after: old?.time.at(-1) }, signal);
  if (!old) return added;
  const start = (added.time.at(-1) ?? 0) - SPAN_SECONDS;
  const expired = old.time.filter((time) => time <= start).length;
  return /** @type {Samples} */ (Object.fromEntries(Object.entries(old).map(([name, values]) =>
    [name, [...values.slice(expired), ...added[/** @type {keyof Samples} */ (name)]]])));
}

/** A sample without neighbours has no line. @param {uPlot} plot @param {number} series */
function isolatedPoints(plot, series) {
  const has = (/** @type {number} */ at) => typeof plot.data[series][at] === 'number';
  return [...plot.data[0].keys()].filter((at) => has(at) && !has(at - 1) && !has(at + 1));
}

/** @param {Chart} chart @param {(index: number | null) => void} point @returns {uPlot.Options} */
function options({ format, series }, point) {
  const font = `11px ${getComputedStyle(document.body).fontFamily}`;
  const axis = { stroke: '#7a8291', font, ticks: { show: false } };
  return {
    width: 0,
    height: 0,
    padding: [8, 24, 0, 0],
    legend: { show: false },
    cursor: { y: false, drag: { x: false }, sync: { key: 'overview' } },
    hooks: { setCursor: [(plot) => point(plot.cursor.idx ?? null)] },
    scales: {
      x: { range: ({ data: [time] }) => {
        const end = time.at(-1) ?? Date.now() / 1000;
        return [Math.min(time[0] ?? end, end - 60), end];
      } },
      y: { range: (_plot, _min, max) => [0, max * 1.15 || 1] },
    },
    axes: [{
      ...axis, size: 26, space: 80, grid: { show: false },
      values: (_plot, times, _axis, _space, step) =>
        times.map((time) => clock(time).slice(0, step < 60 ? 8 : 5)),
    }, {
      ...axis, size: 68, space: 26, grid: { stroke: '#7a829126', width: 1 },
      values: (_plot, values) => values.map(format),
      ...(format === size && { incrs: BINARY_STEPS }),
    }],
    series: [{}, ...series.map(([name], index) => ({
      stroke: COLOURS[index],
      width: 1.5,
      points: { show: false, filter: isolatedPoints, size: 4, fill: COLOURS[index] },
      ...(name === 'quota' ? { dash: [5, 5] } : { fill: `${COLOURS[index]}14` }),
    }))],
  };
}

/** @param {{ chart: Chart, samples: Samples, Library: typeof uPlot }} props */
function Plot({ chart, samples, Library }) {
  const ref = useRef(/** @type {HTMLDivElement | null} */ (null));
  const plot = useRef(/** @type {uPlot | null} */ (null));
  const [index, setIndex] = useState(/** @type {number | null} */ (null));
  useEffect(() => {
    if (!ref.current) return undefined;
    const created = plot.current = new Library(options(chart, setIndex), [[], [], []], ref.current);
    const observer = new ResizeObserver(([{ contentRect }]) => created.setSize(contentRect));
    observer.observe(ref.current);
    return () => {
      observer.disconnect();
      created.destroy();
    };
  }, []);
  useEffect(() => {
    plot.current?.setData([samples.time, ...chart.series.map(([name]) => samples[name])]);
  }, [samples]);

  const legend = chart.series.map(([name, label], position) => {
    const value = samples[name].at(index ?? -1) ?? null;
    return span('legend', h('i', { style: { background: COLOURS[position] } }), `${label} `,
      h('strong', null, value === null ? '–' : chart.format(value)));
  });
  const time = index !== null && samples.time[index];
  return card(chart.title, [time && span('legend optional', clock(time)), legend],
    h('div', { ref, class: 'plot', role: 'img', 'aria-label': `${chart.title} over time` }),
    samples[chart.series[0][0]].every((value) => value === null)
      && p('plot-empty muted small', 'Nothing measured yet'));
}

export function Charts() {
  const library = useLoad('uplot', () => import('uplot'));
  const state = useLoad('charts', extend, { delayMs: () => STEP_MS });
  return loaded(state, (samples) => loaded(library, ({ default: Library }) =>
    div('columns charts', CHARTS.map((chart) => h(Plot, { chart, samples, Library })))));
}
