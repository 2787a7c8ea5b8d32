// The versions of one key, and what each has changed.

import { changeKind } from '../../components/badges.js';
import { button, writeDenial } from '../../components/controls.js';
import { Diff } from '../../components/diff.js';
import { card, empty, loaded, notice } from '../../components/display.js';
import { restoreKey } from '../../components/editor.js';
import { pager, useScan } from '../../components/paging.js';
import { CallError, call } from '../../lib/api.js';
import { div, h, p, span, useState } from '../../lib/dom.js';
import { size } from '../../lib/format.js';
import { useLoad } from '../../lib/requests.js';
import { hrefWith, keyHref } from '../../lib/route.js';
import { fromBase64 } from '../../lib/values.js';

const VERSIONS_PER_PAGE = 20;

/** @param {import('../../../api.js').Calls['get'][0]} request @param {AbortSignal} signal */
async function read(request, signal) {
  try {
    const stored = await call('get', request, signal);
    const bytes = fromBase64(stored.value);
    return { bytes, state: bytes.length < stored.bytes ? 'cut' : 'whole' };
  } catch (error) {
    const { kind } = CallError.from(error);
    if (kind !== 'not-found' && kind !== 'compacted') throw error;
    return { bytes: new Uint8Array(), state: kind };
  }
}

/** @param {{ name: string, revision: string, denial: string }} props */
function Change({ name: key, revision, denial }) {
  const [isWhole, setWhole] = useState(false);
  const sides = useLoad([key, revision, isWhole], async (signal) => ({
    after: await read({ key, revision, isWhole }, signal),
    before: await read({ key, revision: String(BigInt(revision) - 1n || 1n), isWhole }, signal),
  }));
  const isDeletion = sides.data?.after.state === 'not-found';
  const restore = () => restoreKey(key, isDeletion ? String(BigInt(revision) - 1n) : revision);
  return card(`Change at revision ${revision}`,
    sides.data && button(isDeletion ? 'Restore the deleted value' : 'Restore this version', restore,
      { icon: 'history', denial }),
    loaded(sides, ({ before, after }) => {
      if (after.state === 'compacted') return empty('history', 'This revision is compacted');
      if (before.state === 'cut' || after.state === 'cut') {
        return empty('value', 'A large value', button('Load and compare', () => setWhole(true)));
      }
      return div('stack padded',
        before.state === 'compacted'
          && notice('info', 'The previous revision is compacted, so this is the whole value.'),
        h(Diff, { before: before.bytes, after: after.bytes }));
    }));
}

/** @param {import('../../lib/route.js').PageProps} props */
export default function Versions({ session, params: { key = '', from, revision } }) {
  const scan = useScan(key, {
    from,
    load: (from, signal) => call('versions', { key, from }, signal),
    items: (response) => response.versions,
    wanted: VERSIONS_PER_PAGE,
  });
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
    selected && h(Change, { key, name: key, revision: selected, denial: writeDenial(session) }));
}
