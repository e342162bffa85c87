/** Says how each kind of frame is treated. A new kind does not compile until it has a row here. */
import { FrameKind } from './frame.ts'

export const FrameTrait = {
  /** A request for one key. */
  forKey: 1 << 0,
  /** Reads one key, so any thread can serve it. */
  readsKey: 1 << 1,
  /** May change something, so its outcome is unknown without a response (`RequestFrame.mayWrite`). */
  writes: 1 << 2,
  /** Works on a client's key. It waits in a shard's backlog, whereas a list limits its own work. */
  takesTurns: 1 << 3,
  /** May store data in its partition. */
  stores: 1 << 4,
  /** A small one takes less time than reading the clock is worth. */
  quick: 1 << 5,
  /** Another node may send it. */
  fromPeer: 1 << 6,
  response: 1 << 7,
} as const

const { forKey, readsKey, writes, takesTurns, stores, quick, fromPeer, response } = FrameTrait
const keyRead = forKey | readsKey | takesTurns | quick | fromPeer
const keyWrite = forKey | writes | stores | takesTurns | quick | fromPeer

const traitsByName: Readonly<Record<keyof typeof FrameKind, number>> = {
  read: keyRead,
  prepare: keyRead,
  write: keyWrite,
  apply: keyWrite,
  replicate: keyWrite,
  takeOver: keyWrite,
  edit: keyWrite,
  step: forKey | writes | stores | takesTurns,
  keepHint: forKey | writes,
  dropHint: forKey | writes,
  list: fromPeer,
  load: writes | fromPeer,
  // These are no request frames. The sender of each says whether it writes.
  track: 0,
  compare: 0,
  drop: 0,
  subscribe: 0,
  request: 0,
  cancel: 0,
  broadcast: 0,
  response: response | quick | fromPeer,
  failure: response | fromPeer,
  notification: response,
}

const traits = new Uint8Array(256)
for (const [name, kind] of Object.entries(FrameKind)) traits[kind] = traitsByName[name as keyof typeof FrameKind]

/** `kind` is any byte. An unknown one has no traits. */
export const hasTrait = (kind: number, trait: number): boolean => (traits[kind]! & trait) !== 0
