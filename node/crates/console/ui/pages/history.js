import { button, field, filters } from '../components/controls.js';
import { empty, heading } from '../components/display.js';
import { div, h, span } from '../lib/dom.js';
import { useCall } from '../lib/requests.js';
import { href } from '../lib/route.js';
import Recent from './history/recent.js';
import State from './history/state.js';
import Versions from './history/versions.js';

const INTERVAL_MS = 3000;

/** @param {import('../lib/route.js').PageProps} props */
export default function History({ session, params }) {
  const { scope, key, prefix, revision } = params;
  const isPrefix = scope === 'prefix';
  const isKey = !isPrefix && (scope === 'key' || Boolean(key));
  const isRecent = !isPrefix && !isKey;
  const { data: range } = useCall('revisions', {}, INTERVAL_MS);
  const isRevision = /^[1-9]\d*$/.test(revision ?? '');
  const view = isRecent ? Recent : isPrefix ? isRevision && State : key && Versions;
  const introduction = isPrefix
    ? empty('history', 'Choose a revision', 'See a prefix as it was, and what an undo would do.')
    : empty('history', 'Choose a key', 'Compare its versions and restore one, even after a delete.',
      button('Browse keys', href('keys')));
  return [
    heading('History', range
      ? `Revisions ${range.first} to ${range.last} can be read and restored.`
      : 'Earlier revisions can be read and restored.',
    span('segments',
      h('a', { href: href('history', { prefix }), 'aria-current': isRecent }, 'Changes'),
      h('a', { href: href('history', { scope: 'key', key }), 'aria-current': isKey }, 'One key'),
      h('a', { href: href('history', { scope: 'prefix', prefix }), 'aria-current': isPrefix },
        'A prefix'))),
    filters(
      isKey && field('Key', 'key', key, { required: true, placeholder: '/app/config' }),
      isKey && h('input', { type: 'hidden', name: 'revision' }),
      !isKey && field('Prefix', 'prefix', prefix ?? (isRecent ? session.prefixes[0] : ''),
        { placeholder: 'All keys' }),
      isPrefix && field('Revision', 'revision', revision, {
        required: true, pattern: '[1-9][0-9]*', inputMode: 'numeric', placeholder: range?.last,
      }),
      button('Show', null)),
    view ? h(view, { session, params }) : div('card', introduction),
  ];
}
