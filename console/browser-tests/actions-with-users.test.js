// Runs the tests of all actions again, with authentication. Only in the long tier.

import { IS_LONG } from './fixtures/cluster.js';
import { mode } from './fixtures/suite.js';

mode.hasUsers = true;
if (IS_LONG) await Promise.all([import('./writing.test.js'), import('./operations.test.js')]);
