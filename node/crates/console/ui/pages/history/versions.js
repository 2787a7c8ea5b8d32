// The versions of one key, and what each has changed.

import { changeKind } from '../../components/badges.js';
import { button, useDenials } from '../../components/controls.js';
import { card, empty, loaded } from '../../components/display.js';
import { restoreKey } from '../../components/editor.js';
import { pager, useScan } from '../../components/paging.js';
import { call } from '../../lib/api.js';
import { div, h, p, span } from '../../lib/dom.js';
import { size } from '../../lib/format.js';
import { hrefWith, keyHref } from '../../lib/route.js';
import { useComparison } from './comparison.js';

const VERSIONS_PER_PAGE = 20;

/** @param {{ name: string, revision: string, denial: string }} props */
function Change({ name: key, revision, denial }) {
  const previous = String(BigInt(revision) - 1n || 1n);
  const { sides, content } = useComparison(key, previous, revision);
  const isDeletion = sides?.after.state === 'not-found';
  const restore = () => restoreKey(key, isDeletion ? previous : revision);
  return card(`Change at revision ${revision}`,
    sides && button(isDeletion ? 'Restore the deleted value' : 'Restore this version', restore,
      { icon: 'history', denial }),
    content);
}

/** @param {import('../../lib/route.js').PageProps} props */
export default function Versions({ session, params: { key = '', from, revision } }) {
  const scan = useScan(key, {
    from,
    load: (from, signal) => call('versions', { key, from }, signal),
    items: (response) => response.versions,
    wanted: VERSIONS_PER_PAGE,
  });
  const denial = useDenials(session, key).key;
  const selected = revision ?? scan.data?.items[0]?.revision;
  /** @param {import('../../../api.js').Change} change */
  const row = (change) => h('li', { key: change.revision }, h('a',
    { href: hrefWith({ revision: change.revision }), 'aria-current': change.revision === selected },
    div('grow', h('strong', null, `Revision ${change.revision}`), p('preview', change.preview)),
    changeKind(change), span('detail', change.version > 0 && size(change.bytes))));
  return div('split',
    card('Versions', button('Current value', keyHref(key)), loaded(scan, (data) => [
      data.isDone && data.items.length === 0
        && empty('history', 'No versions', 'The history has no key with exactly this name.'),
      h('ul', { class: 'list' }, data.items.map(row)),
      scan.status,
      !data.last.next && data.last.isCompacted
        && p('card-foot muted', 'Any older versions were removed by a compaction.'),
      pager(from, scan.next),
    ])),
    selected && h(Change, { key, name: key, revision: selected, denial }));
}
