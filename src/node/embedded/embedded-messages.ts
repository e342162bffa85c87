/** Messages between an application's thread and the node thread of its embedded store. */
import type { Config } from '../../config.ts'
import type { MemberSettings } from '../../member/lifecycle/lifecycle-options.ts'
import type { PinnedDirectory } from '../../os/disk/pinned-directory.ts'
import type { AdminHandlers, ErrorMessage, ThreadInit, ToThread } from '../../threads/messages.ts'
import type { TcpPeersOptions } from '../member/tcp-peers.ts'
import type { LoggedEvent } from '../monitoring/event-log.ts'
import type { ServerOptions } from '../server.ts'

/** How the store takes part in a cluster. */
export type EmbeddedMember = MemberSettings & { readonly peers: TcpPeersOptions }

/** How the store serves HTTP. */
export type EmbeddedHttp = Pick<
  ServerOptions,
  'http' | 'tls' | 'behindTlsProxy' | 'adminFile' | 'allowedHosts' | 'insecure'
>

/** `cluster` is undefined if the store runs alone. */
export type EmbeddedData = {
  readonly config: Config
  readonly cluster: EmbeddedMember | undefined
  readonly http: EmbeddedHttp | undefined
  readonly joinTimeoutMs: number
  /**
   * Whether the directory is from node/data-directory/temporary-directory.ts. The store then skips
   * syncs, and removes its directory when it closes.
   */
  readonly isTemporary: boolean
}

/** Initial data for the application's thread. */
export type Started = {
  readonly init: ThreadInit
  readonly directory: PinnedDirectory
  readonly nodeId: string
  readonly recoveredRecords: number
  /** Undefined unless the store is a cluster member. */
  readonly peerAddress: string | undefined
  /** Undefined unless the store serves HTTP. */
  readonly url: string | undefined
}

export type FromNode =
  | ({ readonly type: 'started' } & Started)
  | { readonly type: 'startFailed'; readonly error: ErrorMessage }
  | { readonly type: 'fatal'; readonly error: ErrorMessage }
  | { readonly type: 'logged'; readonly event: LoggedEvent }
  /** Says what a start waits for. The log has the same line. */
  | { readonly type: 'waiting'; readonly line: string }
  | ToThread

/** What the application's thread can call in the node thread. */
export type EmbeddedHandlers = AdminHandlers & {
  /** Closes the node, or aborts a start in progress. */
  readonly stop: () => Promise<void>
}
