// The navigation and the banner that surround every page.

import { logOut } from '../lib/api.js';
import { div, h, p, span } from '../lib/dom.js';
import { href } from '../lib/route.js';
import { button, writeDenial } from './controls.js';
import { badge, notice } from './display.js';
import { icon } from './icon.js';

/** @import { Session } from '../../api.js' */
/** @import { CallError } from '../lib/api.js' */

export const PAGES = /** @type {const} */ ([
  ['overview', 'Overview'],
  ['keys', 'Keys'],
  ['history', 'History'],
  ['live', 'Live'],
  ['leases', 'Leases'],
  ['clients', 'Clients'],
  ['operations', 'Operations'],
]);

export const brand = () => div('brand', icon('logo'), 'revd');

function switchTheme() {
  const { dataset } = document.documentElement;
  const system = matchMedia('(prefers-color-scheme: dark)').matches ? 'dark' : 'light';
  const theme = (dataset.theme || system) === 'dark' ? 'light' : 'dark';
  dataset.theme = theme === system ? '' : theme;
  localStorage.setItem('revd-theme', dataset.theme);
}

/** @param {Session} session @param {CallError} [error] */
function banner({ member, hasLeader }, error) {
  if (error) {
    const problem = error.kind === 'unreachable' ? ' is unreachable' : `: ${error.message}`;
    return notice('critical', h('strong', null, `Member ${member}${problem}. `),
      'The data below is stale. If the member does not return, use the console of another one.');
  }
  return !hasLeader && notice('critical', h('strong', null, `Member ${member} has no leader. `),
    'You can read its own data, which may be stale. Changes need a quorum.');
}

/**
 * @param {string} page
 * @param {Session} session
 * @param {CallError | undefined} error
 * @param {import('../lib/dom.js').Child[]} content
 */
export function shell(page, session, error, ...content) {
  const hasWrites = ['keys', 'history', 'leases', 'clients', 'operations'].includes(page);
  return div(error ? 'shell stale' : 'shell',
    h('header', { class: 'sidebar' },
      button('Skip to content', () => document.querySelector('main')?.focus(), { kind: 'skip' }),
      div('row', brand(), !session.allowsWrites && badge('Read-only')),
      h('nav', { 'aria-label': 'Pages' }, PAGES.map(([name, title]) =>
        h('a', { href: href(name), 'aria-current': name === page && 'page' }, icon(name), title))),
      div('account',
        div('identity',
          p('', span(`dot ${error || !session.hasLeader ? 'critical' : 'good'}`), session.member),
          p('muted small', session.user ?? `revd ${session.version}`)),
        button('Switch theme', switchTheme, { icon: 'theme', kind: 'bare' }),
        session.user !== null && button('Log out', logOut, { icon: 'exit', kind: 'bare' }))),
    h('main', { tabIndex: -1 }, div('banner', banner(session, error)),
      hasWrites && !session.allowsWrites && notice('info', writeDenial(session)), ...content));
}
