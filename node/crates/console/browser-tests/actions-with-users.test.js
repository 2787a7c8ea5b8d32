// Runs the tests of all actions again, with authentication.

import { mode } from './fixtures/suite.js';

mode.hasUsers = true;
await Promise.all([import('./writing.test.js'), import('./operations.test.js')]);
