// Loads two versions of a key, and shows their difference.

import { button } from '../../components/controls.js';
import { Diff } from '../../components/diff.js';
import { empty, loaded, notice } from '../../components/display.js';
import { CallError, call } from '../../lib/api.js';
import { div, h, useState } from '../../lib/dom.js';
import { useLoad } from '../../lib/requests.js';
import { fromBase64 } from '../../lib/values.js';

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

/** @param {string} key @param {string | undefined} from The default is now. @param {string} to */
export function useComparison(key, from, to) {
  const [isWhole, setWhole] = useState(false);
  const sides = useLoad([key, from, to, isWhole], async (signal) => ({
    after: await read({ key, revision: to, isWhole }, signal),
    before: await read({ key, revision: from, isWhole }, signal),
  }));
  const content = loaded(sides, ({ before, after }) => {
    if (after.state === 'compacted') return empty('history', 'This revision is compacted');
    if (before.state === 'cut' || after.state === 'cut') {
      return empty('value', 'A large value', button('Load and compare', () => setWhole(true)));
    }
    return div('stack padded',
      before.state === 'compacted'
        && notice('info', 'The previous revision is compacted, so this is the whole value.'),
      h(Diff, { name: key, before: before.bytes, after: after.bytes }));
  });
  return { sides: sides.data, content };
}
