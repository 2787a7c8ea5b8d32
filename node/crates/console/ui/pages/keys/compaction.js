import { field } from '../../components/controls.js';
import { confirm } from '../../components/dialog.js';
import { notice } from '../../components/display.js';
import { call } from '../../lib/api.js';
import { h, p } from '../../lib/dom.js';
import { counted } from '../../lib/format.js';

export function compact() {
  confirm('Compact the history?', async () => {
    const { first, last } = await call('revisions', {});
    const revisions = Number(BigInt(last) - BigInt(first));
    return {
      content: [
        p('', 'This discards the older versions and the deleted keys of ',
          h('strong', null, 'all prefixes'), `, from ${counted(revisions, 'revision')}. `
          + 'Current values stay.'),
        notice('warning', 'Those changes can no longer be undone from here, and a client that '
          + 'watches from an earlier revision must list its keys again.'),
        field(`Type the revision, ${last}, to confirm`, 'revision', '',
          { required: true, autofocus: true, pattern: last }),
      ],
      label: 'Compact',
      isDestructive: true,
      denial: revisions ? '' : 'There is no history.',
      async action() {
        await call('compact', { revision: last });
        return `Compacted at revision ${last}. The members free the space in the background.`;
      },
    };
  });
}
