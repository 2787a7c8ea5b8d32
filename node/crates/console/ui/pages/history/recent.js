// The revisions that have changed a prefix, each with a link to its differences and to its undo.

import { changeKind } from '../../components/badges.js';
import { button, keyLink } from '../../components/controls.js';
import { card, empty, loaded } from '../../components/display.js';
import { pager, useScan } from '../../components/paging.js';
import { call } from '../../lib/api.js';
import { div, h, p, span } from '../../lib/dom.js';
import { counted } from '../../lib/format.js';
import { refresh } from '../../lib/requests.js';
import { href } from '../../lib/route.js';

const REVISIONS_PER_PAGE = 20;

/** @param {import('../../../api.js').RecentRevision} group @param {string} listed The prefix. */
function row({ revision, count, deletions, changes, prefix }, listed) {
  const plan = href('history', {
    scope: 'prefix',
    prefix: prefix.isCut ? listed : prefix.key,
    revision: String(BigInt(revision) - 1n),
    view: 'undo',
    only: '1',
    created: '1',
  });
  return h('li', { class: 'revision', key: revision },
    h('strong', null, `Revision ${revision}`),
    div('changes',
      changes.map((change) => div('change', changeKind(change),
        keyLink(change, href('history', { key: change.key, revision })),
        span('preview grow optional', change.preview))),
      count > changes.length && p('muted small', `${counted(count, 'key')} in all`,
        deletions > 0 && `, with ${counted(deletions, 'deletion')}`)),
    button('Plan an undo', plan));
}

/** @param {import('../../lib/route.js').PageProps} props */
export default function Recent({ session, params }) {
  const { prefix = session.prefixes[0] ?? '', from } = params;
  const scan = useScan(prefix, {
    from,
    load: (from, signal) => call('recent', { prefix, from }, signal),
    items: (response) => response.revisions,
    wanted: REVISIONS_PER_PAGE,
  });
  return card('Recent changes', button('Refresh', refresh, { icon: 'refresh', kind: 'bare' }),
    loaded(scan, ({ items, isDone, last }) => [
      isDone && items.length === 0
        && empty('history', 'No changes', 'The history has no change under this prefix.'),
      h('ul', null, items.map((group) => row(group, prefix))),
      scan.status,
      !last.next && last.isCompacted
        && p('card-foot muted', 'Any older changes were removed by a compaction.'),
      pager(from, scan.next),
    ]));
}
