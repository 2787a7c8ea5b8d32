// The plan that returns a prefix to a revision.

import { button, keyLink, option, useDenials } from '../../components/controls.js';
import { confirm, target } from '../../components/dialog.js';
import { badge, card, empty, loaded, notice, prose } from '../../components/display.js';
import { call } from '../../lib/api.js';
import { div, h, p, span, useState } from '../../lib/dom.js';
import { counted, number } from '../../lib/format.js';
import { useCall } from '../../lib/requests.js';
import { href } from '../../lib/route.js';
import { useComparison } from './comparison.js';

/** @import { UndoAction, UndoPlan, UndoRequest } from '../../../api.js' */
/** @import { Tone } from '../../components/display.js' */

/** @type {Record<UndoAction, [label: string, tone: Tone | '', reason: string]>} */
const ACTIONS = {
  create: ['Create', 'good', 'deleted since then'],
  overwrite: ['Overwrite', 'info', 'changed since then'],
  replace: ['Replace', 'warning', 'reused by a newer Kubernetes object'],
  delete: ['Delete', 'critical', 'created since then'],
  conflict: ['Conflict', 'critical', 'changed again, and left unchanged'],
  'skip-created': ['Skip', '', 'created since then'],
  'skip-leased': ['Skip', '', 'with a lease'],
  'skip-expired': ['Skip', '', 'with an expired lease'],
  'skip-ephemeral': ['Skip', '', 'that Kubernetes maintains itself'],
  'skip-terminating': ['Skip', '', 'that Kubernetes was already deleting; go further back'],
};

/** @param {UndoPlan['actions'][0]} group */
function summary({ action, count }) {
  const [label, tone, reason] = ACTIONS[action];
  return div('row', badge(label, tone), span('', `${counted(count, 'key')} ${reason}`));
}

/** @param {UndoRequest} request @param {UndoPlan} plan */
function apply(request, { plannedAt, writes, actions }) {
  const title = request.isOneRevision ? `Take back revision ${BigInt(request.revision) + 1n}?`
    : `Return this ${request.isOneKey ? 'key' : 'prefix'} to revision ${request.revision}?`;
  confirm(title, () => ({
    content: [target(request.prefix, !request.isOneKey), actions.map(summary), p('muted',
      `The undo is not atomic. Keys that changed after revision ${plannedAt} stay as they are.`)],
    label: `Change ${counted(writes, 'key')}`,
    isDestructive: true,
    async action() {
      const { done, problem } = await call('undo', { ...request, plannedAt });
      if (!problem && done >= writes) return `Changed ${counted(done, 'key')}.`;
      throw new Error(`The undo changed ${number(done)} of ${counted(writes, 'key')}: `
        + `${problem ?? 'the others changed after the plan'}. Cancel to see a new plan.`);
    },
  }));
}

/** @param {{ name: string, revision: string }} props */
function PlannedChange({ name, revision }) {
  return useComparison(name, undefined, revision).content;
}

/** @param {{ name: import('../../../api.js').ShortKey, revision: string }} props */
function PlannedKey({ name, revision }) {
  const [isOpen, setOpen] = useState(false);
  return [
    div('planned', keyLink(name, href('history', { key: name.key })),
      !name.isCut && button(isOpen ? 'Hide change' : 'Show change', () => setOpen(!isOpen))),
    isOpen && h(PlannedChange, { name: name.key, revision }),
  ];
}

/** @param {import('../../lib/route.js').PageProps} props */
export function Undo({ session, params }) {
  const { prefix = '', revision = '', created, leased, only, exact } = params;
  const request = {
    prefix, revision, deletesCreated: !!created, includesLeased: !!leased, isOneRevision: !!only,
    isOneKey: !!exact,
  };
  const denial = useDenials(session, prefix).some;
  const state = useCall('undo-plan', request);
  const plan = state.data;
  return card('Undo plan',
    plan && plan.writes > 0 && button('Apply', () => apply(request, plan),
      { kind: 'primary', denial }),
    div('toolbar',
      option(`Only the changes of revision ${BigInt(revision) + 1n}`, 'only', only),
      exact && option('Only this key', 'exact', exact),
      option('Delete keys created since', 'created', created),
      option('Include keys with a lease', 'leased', leased)),
    loaded(state, ({ actions, warnings }) => [
      warnings.map((warning) => notice('warning', prose(warning))),
      actions.length === 0 && empty('good', 'Nothing to undo', 'The keys are as they were then.'),
      actions.map((group) => div('group', summary(group),
        group.keys.map((one) => h(PlannedKey, { key: one.key, name: one, revision })),
        group.count > group.keys.length
          && p('muted small', `and ${number(group.count - group.keys.length)} more`))),
    ]));
}
