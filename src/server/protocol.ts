/** The interface between a listener and the protocol that its clients speak. */
import type { Socket } from 'node:net'
import type { Permit } from './admission.ts'

/** A protocol's state of one connection. */
export type ProtocolConnection = {
  /** Called every `tickMs`, to enforce timeouts. */
  tick(nowMs: number): void
  /** Closes the connection once no request is in progress. Called repeatedly during a stop. */
  closeIfIdle(): void
}

/** Takes over an accepted socket. The socket stays writable when the client has half-closed it. */
export type Protocol = (socket: Socket, permit: Permit) => ProtocolConnection
