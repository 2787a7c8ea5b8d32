// The operations on a member and on its alarms.

import { isVoter, memberName, memberRole } from '../../components/badges.js';
import { button } from '../../components/controls.js';
import { confirm } from '../../components/dialog.js';
import { badge, card, notice, table } from '../../components/display.js';
import { call } from '../../lib/api.js';
import { div, p } from '../../lib/dom.js';
import { counted } from '../../lib/format.js';

/** @import { Cluster, Member } from '../../../api.js' */

const ALARMS = {
  NOSPACE: 'Writes that add data are rejected. Free space first, or the alarm returns.',
  CORRUPT: 'The members disagree about the data. Replace the corrupt member first.',
};

/** @param {Member[]} voters */
function quorum(voters) {
  const needed = Math.floor(voters.length / 2) + 1;
  const up = voters.filter(({ state }) => state === 'up').length;
  return notice(up > needed ? 'info' : 'warning', 'The cluster will have '
    + `${counted(voters.length, 'voting member')}, with ${up} up. A quorum needs ${needed}.`);
}

/** @param {Member} member @param {Member[]} members @param {string} denial */
function actions(member, members, denial) {
  const name = member.name || member.id;
  const request = { member: member.id };
  const others = members.filter((other) => other !== member && isVoter(other));
  const transfer = () => confirm(`Make ${name} the leader?`, () => ({
    content: p('', 'Writes wait briefly while the leadership moves.'),
    label: 'Transfer leadership',
    action: () => call('transfer-leadership', request).then(() => `${name} is the leader.`),
  }));
  const isReadReplica = member.role === 'read replica';
  const promote = () => confirm(`Promote ${name} to a voting member?`, () => ({
    content: [
      isReadReplica && notice('warning', 'It is a read replica. As a voter it counts towards the '
        + 'quorum, so writes can wait for it. Only removing it undoes that.'),
      quorum([...others, member]),
    ],
    label: 'Promote',
    action: () => call('promote-member', { ...request, isReadReplica })
      .then(() => `Promoted ${name}.`),
  }));
  const remove = () => confirm(`Remove ${name} from the cluster?`, () => ({
    content: [
      p('', 'It stops, and can rejoin only as a new member with an empty data directory.'),
      quorum(others),
      member.isLocal && notice('warning', 'It serves this console, which stops with it.'),
    ],
    label: 'Remove member',
    isDestructive: true,
    action: () => call('remove-member', request).then(() => `Removed ${name}.`),
  }));
  const ifUp = { denial: denial || (member.state === 'up' ? '' : 'The member is not up.') };
  return div('actions',
    member.role === 'follower' && button('Make leader', transfer, ifUp),
    !isVoter(member) && button('Promote', promote, ifUp),
    button('Remove', remove, { denial: denial || (others.length ? '' : 'It is the only voter.') }));
}

/** @param {Cluster} cluster @param {string} denial */
export function memberCard({ members }, denial) {
  const columns = { Member: '', Role: '', 'Peer URLs': 'optional', Actions: 'number' };
  return card('Members', null, table(columns, members.map((member) => [
    member.id,
    memberName(member),
    memberRole(member),
    member.peerUrls.map((url) => p('key muted', url)),
    actions(member, members, denial),
  ])));
}

/** @param {Cluster} cluster @param {string} denial */
export function alarmCard({ alarms, members }, denial) {
  if (alarms.length === 0) {
    return card('Alarms', badge('None', 'good'),
      p('padded muted', 'A member raises an alarm when it runs out of space or finds corruption.'));
  }
  return card('Alarms', null, alarms.map(({ member, alarm }) => {
    const name = members.find(({ id }) => id === member)?.name || member;
    const disarm = () => confirm(`Disarm ${alarm} on ${name}?`, () => ({
      content: p('', ALARMS[alarm]),
      label: 'Disarm',
      action: () => call('disarm-alarm', { member, alarm }).then(() => `Disarmed ${alarm}.`),
    }));
    return div('group',
      div('row', badge(alarm, 'critical'), p('grow', name), button('Disarm', disarm, { denial })),
      p('muted', ALARMS[alarm]));
  }));
}
