/**
 * Runs all browser tests in one process, so that they share a cluster. Each imported file also runs
 * alone: `node --test test/browser/FILE`.
 */
import './login.ts'
import './pages.ts'
import './hostile-values.ts'
import './foreign-pages.ts'
import './keys.ts'
import './key-edits.ts'
import './administration.ts'
import './shared-rules.ts'
import './kept-drafts.ts'
import './stale-dialogs.ts'
import './polling.ts'
import './dev-link.ts'
import './member-dialogs.ts'
// Last, because it adds a node.
import './node-changes.ts'
