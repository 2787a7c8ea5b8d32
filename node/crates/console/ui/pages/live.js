import { changeKind } from '../components/badges.js';
import { button, field, filters, keyLink } from '../components/controls.js';
import { badge, card, empty, heading, loaded, notice, table } from '../components/display.js';
import { call } from '../lib/api.js';
import { p, span, useMemo, useState } from '../lib/dom.js';
import { clock, counted, size } from '../lib/format.js';
import { useLoad } from '../lib/requests.js';
import { href } from '../lib/route.js';

/** @import { Change } from '../../api.js' */
/** @typedef {Parameters<typeof table>[1]} Rows */
/** @typedef {{ rows: Rows, count: number, hasGap: boolean, revision?: string }} Feed */

const INTERVAL_MS = 500;
const ROWS_MAX = 200;
const COLUMNS = {
  Received: 'narrow optional muted', Revision: 'narrow optional', Change: 'narrow', Key: '',
  Value: 'value-column optional', Size: 'narrow number optional muted',
};
/** @type {Feed} */
const START = { rows: [], count: 0, hasGap: false };

/** @param {Change} change @param {number} index @returns {Rows[0]} */
function row(change, index) {
  const { key, revision, kind, preview, version, bytes } = change;
  return [
    `${revision} ${index}`,
    clock(Date.now() / 1000),
    revision,
    changeKind(change),
    keyLink(change, href('history', { key, revision })),
    kind ? badge(kind) : p('preview', preview),
    version > 0 && size(bytes),
  ];
}

/** @param {string} prefix @param {string} text @param {AbortSignal} signal */
async function extend(prefix, text, signal, feed = START) {
  const { changes, omitted, hasGap, revision } =
    await call('changes', { prefix, text, after: feed.revision }, signal);
  /** @type {Rows} */
  const gap = omitted === 0 ? [] : [
    [revision, '', '', badge('Omitted', 'warning'), counted(omitted, 'earlier change'), '', ''],
  ];
  return {
    rows: [...changes.map(row).reverse(), ...gap, ...feed.rows].slice(0, ROWS_MAX),
    count: feed.count + changes.length + omitted,
    hasGap: feed.hasGap || hasGap,
    revision,
  };
}

/** @param {import('../lib/route.js').PageProps} props */
export default function Live({ session, params }) {
  const { prefix = session.prefixes[0] ?? '', filter = '' } = params;
  const [clears, setClears] = useState(0);
  const subject = JSON.stringify([prefix, filter, clears]);
  const [paused, setPaused] = useState('');
  if (paused && paused !== subject) setPaused('');
  const isPaused = paused === subject;
  const feed = useLoad(subject,
    (signal, /** @type {Feed | undefined} */ old) => extend(prefix, filter, signal, old),
    { delayMs: () => INTERVAL_MS, isPaused });
  const { rows, count, hasGap } = feed.data ?? START;
  const content = useMemo(() => table(COLUMNS, rows), [subject, count]);
  return [
    heading('Live', `Changes as they happen. The newest ${ROWS_MAX} stay in the list.`,
      button('Clear', () => setClears(clears + 1)),
      button(isPaused ? 'Resume' : 'Pause', () => setPaused(isPaused ? '' : subject),
        { icon: isPaused ? 'resume' : 'pause', kind: 'primary' })),
    filters(
      field('Prefix', 'prefix', prefix, { placeholder: 'All keys' }),
      field('Key contains', 'filter', filter, { placeholder: 'Any text' }),
      button('Apply', null)),
    card('Changes', [
      span('muted small', counted(count, 'change')),
      isPaused ? badge('Paused', 'warning') : feed.data && !feed.error && badge('Watching', 'good'),
    ], loaded(feed, () => [
      hasGap && notice('warning', 'Some changes were skipped, so the count may be too low.'),
      count > 0 ? content
        : empty('live', 'Waiting for changes', 'Every matching put and delete appears here.'),
    ])),
  ];
}
