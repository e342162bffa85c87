/**
 * Leaves a socket's input with the operating system. A socket that is merely paused reads up to 64
 * KiB more, which would double the memory of each connection that waits.
 */
import type { Socket } from 'node:net'

/** `reading` says whether Node wants input. While it is set, Node does not call `readStart` itself. */
type Handle = { readonly reading?: boolean; readStop(): void; readStart(): void }

const stopped = new WeakSet<Socket>()

/** Like `socket.pause`. Until `socket.resume`, not even a disconnect is noticed. */
export function stopReading(socket: Socket): void {
  socket.pause()
  const handle = (socket as Socket & { _handle?: Handle })._handle
  // TLS may hold further input of its own.
  if (handle?.reading !== true || 'encrypted' in socket || socket.readableLength > 0 || stopped.has(socket)) return
  const restart = (): void => {
    // The event comes late, so the socket may have been paused again.
    if (socket.isPaused() || socket.destroyed) return
    socket.off('resume', restart)
    stopped.delete(socket)
    handle.readStart()
  }
  handle.readStop()
  stopped.add(socket)
  socket.on('resume', restart)
}

/** Returns whether a socket may hold input that it has not delivered. */
export const mayHoldInput = (socket: Socket): boolean => socket.isPaused() && !stopped.has(socket)
