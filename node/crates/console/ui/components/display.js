// Elements that only show something.

import { div, h, p, span } from '../lib/dom.js';
import { capitalized } from '../lib/format.js';
import { icon } from './icon.js';

/** @import { CallError } from '../lib/api.js' */
/** @import { Child } from '../lib/dom.js' */
/** @typedef {'good' | 'info' | 'warning' | 'critical'} Tone */

/** @param {string} title @param {string} purpose @param {Child[]} actions */
export function heading(title, purpose, ...actions) {
  return div('heading', div('', h('h1', null, title), p('muted', purpose)), div('row', actions));
}

/** @param {string} title @param {Child} actions @param {Child[]} content */
export function card(title, actions, ...content) {
  return h('section', { class: 'card', 'aria-label': title },
    div('card-head', h('h2', null, title), div('row', actions)), ...content);
}

/** @param {Child} text @param {Tone | ''} tone */
export const badge = (text, tone = '') => span(`badge ${tone}`, text);

/** @param {Tone} tone @param {Child[]} content */
export function notice(tone, ...content) {
  return h('div', { class: `notice ${tone}`, role: tone === 'critical' ? 'alert' : undefined },
    icon(tone), div('', ...content));
}

/** @param {import('./icon.js').IconName} name @param {string} title @param {Child[]} advice */
export function empty(name, title, ...advice) {
  return div('empty', icon(name), h('strong', null, title), advice.map((one) => p('muted', one)));
}

export function loading() {
  return h('div', { class: 'loading', role: 'status', 'aria-label': 'Loading' },
    span(''), span(''), span(''));
}

/** Shows the parts in backticks as code. @param {string} text */
export function prose(text) {
  return text.split('`').map((part, index) => (index % 2 ? h('code', null, part) : part));
}

/** @param {CallError} error */
export function failure({ kind, message }) {
  const text = prose(/^(revd|etcd)/.test(message) ? message : capitalized(message));
  if (kind === 'denied') return notice('warning', h('strong', null, 'Not permitted. '), text);
  return notice(kind === 'compacted' || kind === 'not-found' ? 'warning' : 'critical', text);
}

/**
 * Shows data, or why there is none, or why it is stale.
 * @template T
 * @param {{ data?: T, error?: CallError }} state
 * @param {(data: T) => Child} show
 */
export function loaded({ data, error }, show) {
  if (data === undefined) return error ? failure(error) : loading();
  // The banner reports an unreachable member once for the whole page.
  const isStale = error && error.kind !== 'unreachable';
  return [isStale && notice('warning', 'This data is stale: ', error.message), show(data)];
}

/** @param {Record<string, Child>} values Those that are `null` are left out. */
export function facts(values, classes = 'facts') {
  return h('dl', { class: classes }, Object.entries(values).map(([name, value]) =>
    value !== null && div('', h('dt', null, name), h('dd', null, value))));
}

/** @param {string} label @param {number} value @param {number} max */
export function progress(label, value, max) {
  return h('progress', { 'aria-label': label, value, max: Math.max(1, max) });
}

/**
 * @param {Record<string, string>} columns The title and the classes of each.
 * @param {[id: string, ...cells: Child[]][]} rows
 */
export function table(columns, rows) {
  const [titles, classes] = [Object.keys(columns), Object.values(columns)];
  return h('table', null,
    h('thead', null,
      h('tr', null, titles.map((title, index) => h('th', { class: classes[index] }, title)))),
    h('tbody', null, rows.map(([key, ...cells]) =>
      h('tr', { key }, cells.map((cell, index) => h('td', { class: classes[index] }, cell))))));
}

/** A box that the keyboard can scroll. @param {string} label @param {Child} content */
export function scrollable(label, content, classes = 'code') {
  return h('div', { class: classes, role: 'group', 'aria-label': label, tabIndex: 0 }, content);
}
