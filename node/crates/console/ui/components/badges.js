// Labels that several pages give to members and changes.

import { div, h, p, span } from '../lib/dom.js';
import { capitalized } from '../lib/format.js';
import { badge } from './display.js';

/** @import { Member, Version } from '../../api.js' */

/** @param {Member} member */
export function memberName({ name, id, state, isLocal }) {
  const tone = { up: 'good', unreachable: 'critical', 'not-started': 'warning' }[state];
  return div('member', span(`dot ${tone}`), h('strong', null, name || 'Unnamed'),
    isLocal && span('muted small optional', ' this member'), p('key muted optional', id));
}

/** @param {Pick<Member, 'role'>} member */
export const isVoter = ({ role }) => role === 'leader' || role === 'follower';

/** @param {Member} member */
export function memberRole({ role, state }) {
  return div('row',
    // A voter that does not respond could have any role.
    (state === 'up' || !isVoter({ role }))
      && badge(capitalized(role), role === 'leader' ? 'info' : ''),
    state === 'unreachable' && badge('Unreachable', 'critical'),
    state === 'not-started' && badge('Not started', 'warning'));
}

/** @param {Version} change */
export function changeKind({ version }) {
  if (version === 0) return badge('Deleted', 'critical');
  return version === 1 ? badge('Created', 'good') : badge('Updated', 'info');
}
