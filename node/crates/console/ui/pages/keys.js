import { button, field, filters, option, useDenials } from '../components/controls.js';
import { card, heading } from '../components/display.js';
import { createKey, editKey } from '../components/editor.js';
import { breadcrumbs, permittedPrefixes, tree, useTree } from '../components/tree.js';
import { Value } from '../components/value.js';
import { div, h, span } from '../lib/dom.js';
import { counted } from '../lib/format.js';
import { refresh } from '../lib/requests.js';
import { href, hrefWith } from '../lib/route.js';
import { deleteKey, deletePrefix } from './keys/deletion.js';
import { exportPrefix } from './keys/export.js';
import { Space } from './keys/space.js';

/** @param {import('../lib/route.js').PageProps} props */
export default function Keys({ session, params }) {
  const { prefix = '', key = '', search, values, view, from } = params;
  const scan = useTree({ prefix, search, values, from });
  const total = scan.data?.last.total;
  const denials = useDenials(session, prefix);
  const denial = useDenials(session, key).key;
  const actions = (/** @type {import('../../api.js').Version} */ { revision }) => [
    button('Edit', () => editKey(key), { icon: 'edit', denial }),
    button('Delete', () => deleteKey(key, revision),
      { icon: 'delete', denial }),
  ];
  return [
    heading('Keys', 'Browse, search and edit what the cluster stores.',
      button('Watch', href('live', { prefix }), { icon: 'live' }),
      button('Recent changes', href('history', { prefix }), { icon: 'history' }),
      button('New key', () => createKey(prefix),
        { icon: 'add', kind: 'primary', denial: denials.some })),
    permittedPrefixes(session),
    div('locator', breadcrumbs(prefix), filters(
      field('Search text', 'search', search, { placeholder: 'Search here' }),
      option('In values', 'values', values),
      button('Search', null, { icon: 'search' }))),
    div(key ? 'split has-selection' : 'split',
      card(search ? 'Matches' : 'Contents', [
        search ? button('Clear search', hrefWith({ search: '', from: '' }))
          : total !== undefined && span('muted small', counted(total, 'key')),
        prefix && !search && button('Delete prefix',
          () => deletePrefix(prefix), { icon: 'delete', denial: denials.prefix }),
        !search && button('Export', () => exportPrefix(prefix), { icon: 'download', kind: 'bare' }),
        button('Refresh', refresh, { icon: 'refresh', kind: 'bare' }),
      ], tree(scan, params)),
      key ? h(Value, { key, name: key, view, actions })
        : !scan.error && h(Space, { key: prefix, session, prefix, total })),
  ];
}
