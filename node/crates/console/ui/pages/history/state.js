// A prefix as it was at a revision.

import { button, useDenials } from '../../components/controls.js';
import { card, empty } from '../../components/display.js';
import { restoreKey } from '../../components/editor.js';
import { breadcrumbs, tree, useTree } from '../../components/tree.js';
import { Value } from '../../components/value.js';
import { div, h, span } from '../../lib/dom.js';
import { counted } from '../../lib/format.js';
import { hrefWith } from '../../lib/route.js';
import { Undo } from './undo.js';

/** @param {import('../../lib/route.js').PageProps} props */
export default function State({ session, params }) {
  const { prefix = '', revision = '', key = '', view, from } = params;
  const scan = useTree({ prefix, revision, from });
  const denial = useDenials(session, key).key;
  const actions = () => button('Restore this version',
    () => restoreKey(key, revision), { denial });
  const undo = view === 'undo' ? h(Undo, { session, params }) : card('Undo plan', null,
    empty('history', `Return this prefix to revision ${revision}`,
      'The plan lists what would change. Nothing is written until you apply it.',
      button('Plan the undo', hrefWith({ view: 'undo' }))));
  return [
    breadcrumbs(prefix),
    div(key ? 'split has-selection' : 'split',
      card(`At revision ${revision}`,
        scan.data && span('muted small', counted(scan.data.last.total, 'key')), tree(scan, params)),
      key ? h(Value, { key, name: key, revision, view, actions }) : undo),
  ];
}
