// A treemap of the space that current keys and their history take.

import { button, writeDenial } from '../../components/controls.js';
import { card, empty, facts, loaded } from '../../components/display.js';
import { SMALL_STORE_KEYS } from '../../components/paging.js';
import { prefixHref } from '../../components/tree.js';
import { div, h, span, useRef, useState } from '../../lib/dom.js';
import { counted, shortened, size } from '../../lib/format.js';
import { useCall } from '../../lib/requests.js';
import { keyHref } from '../../lib/route.js';
import { compact } from './compaction.js';

/** @import { Session, Usage } from '../../../api.js' */
/** @import { Child } from '../../lib/dom.js' */

const INTERVAL_MS = 3000;
/** Up to this size, the page reads the history without a request from the user. */
const SMALL_STORE_BYTES = 64 * 1024 * 1024;
const HUES = [232, 178, 32, 285, 205, 345];
const ASPECT_RATIO = 4 / 3;
/** Smaller tiles cannot be read or clicked, so they are merged. */
const SHARE_MIN = 0.015;
/** A smaller group has no space for a title and its children. */
const NESTED_SHARE_MIN = 0.1;

/** From here on, `bytes` includes the history. @param {Usage} node @returns {Usage} */
const withHistory = (node) =>
  ({ ...node, bytes: node.bytes + node.historyBytes, children: node.children.map(withHistory) });

/** @param {Usage[]} nodes @param {'bytes' | 'historyBytes' | 'keys'} field */
const sum = (nodes, field) => nodes.reduce((total, node) => total + node[field], 0);

/**
 * The large children, if there are any, and a nameless one for the rest.
 * @param {Usage} parent
 * @param {number} bytesMin
 * @returns {Usage[]}
 */
function parts(parent, bytesMin) {
  const large = parent.children.filter(({ bytes }) => bytes >= bytesMin);
  const [bytes, keys] = [parent.bytes - sum(large, 'bytes'), parent.keys - sum(large, 'keys')];
  if (large.length === 0 || bytes <= 0) return large;
  const historyBytes = parent.historyBytes - sum(large, 'historyBytes');
  return [...large, { name: '', isCut: false, bytes, historyBytes, keys, children: [] }];
}

/**
 * Divides the longer side between two groups of similar size, recursively.
 * @param {Usage[]} nodes
 * @param {number} ratio Width divided by height.
 * @param {(node: Usage, ratio: number) => Child} show
 * @returns {Child}
 */
function divide(nodes, ratio, show) {
  if (nodes.length === 1) return show(nodes[0], ratio);
  const total = sum(nodes, 'bytes');
  let count = 1;
  while (sum(nodes.slice(0, count + 1), 'bytes') < total * 0.6) count++;
  // Labels are wide, so wide tiles are better than square ones.
  const isRow = ratio > 1.6;
  return div(isRow ? '' : 'vertical', [nodes.slice(0, count), nodes.slice(count)].map((group) => {
    const share = sum(group, 'bytes') / total;
    return h('div', { style: { flexGrow: String(share * 100) } },
      divide(group, isRow ? ratio * share : ratio / share, show));
  }));
}

/** @param {string} prefix @param {Usage} node @param {string} classes */
function tile(prefix, { name, isCut, bytes, historyBytes, keys }, classes) {
  const label = name ? shortened(name, 60) + (isCut ? '…' : '') : 'Small entries';
  // Only the name of a prefix ends in the separator.
  const link = isCut || name.endsWith('/') ? prefixHref : keyHref;
  return h(/** @type {string} */ (name ? 'a' : 'span'), {
    class: classes,
    href: name ? link(prefix + name) : undefined,
    title: `${label}: ${size(bytes - historyBytes)} in ${counted(keys, 'key')}, and `
      + `${size(historyBytes)} of history`,
    style: { '--history': `${100 * historyBytes / bytes}%` },
  }, h('strong', null, label), span('', size(bytes)));
}

/** @param {string} prefix @param {Usage} usage @returns {Child} */
function treemap(prefix, usage) {
  if (usage.bytes === 0) return empty('prefix', 'No space is used');
  const bytesMin = usage.bytes * SHARE_MIN;
  const groups = parts(usage, bytesMin);
  if (groups.length === 0) {
    return empty('prefix', 'The space is spread evenly', 'No prefix here takes a notable share.');
  }
  // A single group, usually `/`, would give everything one colour.
  if (groups.length === 1 && groups[0].children.length > 0) {
    return treemap(prefix + groups[0].name, groups[0]);
  }
  return div('treemap', divide(groups, ASPECT_RATIO, (group, ratio) => {
    const inner = group.bytes < usage.bytes * NESTED_SHARE_MIN ? [] : parts(group, bytesMin);
    const style = { '--hue': String(HUES[groups.indexOf(group) % HUES.length]) };
    return h('div', { class: 'tiles vertical', style },
      tile(prefix, group, inner.length > 0 ? 'tile tile-title' : 'tile'),
      inner.length > 0 && divide(inner, ratio, (node) => tile(prefix + group.name, node, 'tile')));
  }));
}

/** @param {{ session: Session, prefix: string, total?: number }} props */
export function Space({ session, prefix, total }) {
  const [isRequested, setRequested] = useState(false);
  // The total is unknown while another page of the list loads, which must not repeat the call.
  const known = useRef(total);
  const keys = known.current = total ?? known.current;
  const space = useCall('space', {}, INTERVAL_MS);
  const { data: database } = space;
  const isKnown = keys !== undefined && (database || space.error);
  const isLarge = isKnown && !isRequested
    && (keys > SMALL_STORE_KEYS || (database?.bytes ?? 0) > SMALL_STORE_BYTES);
  const usage = useCall('usage', isKnown && !isLarge ? { prefix } : null);
  const denial = session.isAdmin ? writeDenial(session) : 'A compaction needs the root role.';
  return card('Space by prefix', button('Compact history', compact, { denial }),
    facts({
      'Current data': usage.data ? size(usage.data.bytes) : null,
      History: usage.data?.hasHistory ? [span('hatched'), size(usage.data.historyBytes)] : null,
      'Whole database': database
        ? size(database.bytes) + (database.quota ? ` of ${size(database.quota)}` : '') : null,
    }),
    isLarge
      ? empty('prefix', 'See what takes the space',
        `This reads all ${counted(keys, 'key')} and their history.`,
        button('Measure space', () => setRequested(true)))
      : loaded(usage, (data) => treemap(prefix, withHistory(data))));
}
