/** Creates the settings and the shared memory of the threads that listen for clients. */
import type { Config } from '../config.ts'
import { initCommandIn } from '../member/lifecycle/bootstrap-messages.ts'
import { createLoginMemory } from '../server/auth/verified-passwords.ts'
import { serverLimitsOf } from '../server/services.ts'
import type { ServingInit } from '../threads/messages.ts'

export type Serving = Omit<ServingInit, 'nodeId' | 'warnings' | 'bucketSizes' | 'storeId'>

/** Without `settings`, the node has no address, and only commands reach it, in its data directory. */
export function servingOf(config: Config, settings: Partial<Serving> = {}): Serving {
  return {
    listeners: [],
    initCommand: initCommandIn(config.directory),
    limits: serverLimitsOf(config),
    allowedHosts: [],
    allowsOpenStore: true,
    loginMemory: createLoginMemory(),
    warmUpMs: 0,
    hasDevLink: false,
    ...settings,
  }
}
