/** Preloaded into a server: sets the wall clock of all its threads three hours ahead. */
import { preloadInAllThreads } from '../support/all-threads.ts'

preloadInAllThreads(import.meta.url)
const now = Date.now
Date.now = () => now() + 3 * 3_600_000
