// One level of the key tree, now or at a revision, or the results of a search.

import { call } from '../lib/api.js';
import { div, h, span } from '../lib/dom.js';
import { counted, shortened, size } from '../lib/format.js';
import { hrefWith } from '../lib/route.js';
import { badge, empty, loaded } from './display.js';
import { icon } from './icon.js';
import { pager, useScan } from './paging.js';

/** @import { Entry, Session } from '../../api.js' */
/** @import { Params } from '../lib/route.js' */

const CRUMBS_MAX = 5;
const MATCHES_PER_PAGE = 50;

/** @param {string} prefix */
export const prefixHref = (prefix) => hrefWith({ prefix, key: '', from: '', search: '', view: '' });

/** @param {string} prefix */
export function breadcrumbs(prefix) {
  const parts = [...prefix.matchAll(/[^/]*\/|[^/]+/g)];
  /** @param {string} name @param {string} path */
  const crumb = (name, path) => h('li', null,
    h('a', { href: prefixHref(path), 'aria-current': path === prefix }, shortened(name, 32)));
  return h('nav', { class: 'crumbs', 'aria-label': 'Prefix' }, h('ol', null,
    crumb('All keys', ''),
    parts.length > CRUMBS_MAX && h('li', null, '…'),
    parts.slice(-CRUMBS_MAX).map((part) => crumb(part[0], prefix.slice(0, part.index) + part[0]))));
}

/** @param {Session} session */
export function permittedPrefixes({ prefixes }) {
  return prefixes.length > 0 && div('row small', span('muted', 'You have access to'),
    prefixes.map((one) => h('a', { class: 'key', href: prefixHref(one) }, shortened(one, 40))));
}

/** @param {Params} params */
export function useTree({ prefix = '', search, values, revision, from }) {
  const inValues = Boolean(search && values);
  return useScan([prefix, search, inValues, revision], {
    from,
    load: (from, signal) => (search
      ? call('search', { prefix, text: search, inValues, from }, signal)
      : call('list', { prefix, from, revision }, signal)),
    items: (response) => response.entries,
    wanted: search ? MATCHES_PER_PAGE : 1,
  });
}

/** @param {Entry} entry @param {Params} params */
function row(entry, { prefix = '', key }) {
  const path = prefix + entry.name;
  const name = span('key grow', shortened(entry.name || path));
  if ('keys' in entry) {
    return h('a', { href: prefixHref(path) },
      icon('prefix'), name, span('detail', counted(entry.keys, 'key')));
  }
  return h('a', { href: hrefWith({ key: path, view: '' }), 'aria-current': path === key },
    icon('value'), name, entry.kind && badge(entry.kind, 'info'), entry.lease && badge('Lease'),
    span('detail', size(entry.bytes)));
}

/** @param {ReturnType<typeof useTree>} scan @param {Params} params */
export function tree(scan, params) {
  const nothing = params.search
    ? empty('search', 'No matches', 'Try other text, or search from a shorter prefix.')
    : empty('prefix', 'No keys here', 'No key that you may read starts with this prefix.');
  return loaded(scan, ({ items, isDone }) => [
    scan.status,
    isDone && items.length === 0 && nothing,
    h('ul', { class: 'list', key: [params.prefix, params.from].join() },
      items.map((entry) => h('li', null, row(entry, params)))),
    pager(params.from, scan.next),
  ]);
}
