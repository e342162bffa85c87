/** A load of conditional writes. Each names the version that the key's previous write returned. */
import type { Dataset } from './dataset.ts'
import type { RequestSource, ResponseData } from './socket-load.ts'

export type SwapProtocol<Version> = {
  /** Returns a write that requires `version`. Without one, the key must not exist. */
  request(data: Dataset, index: number, version: Version | undefined): Uint8Array
  /** Returns the key's new version, or undefined if the write did not apply. */
  versionOf(response: ResponseData): Version | undefined
}

/**
 * Each slot cycles through its own keys, so every write must apply. The first cycle creates them.
 * Record 0 is left out, because the servers are checked with it when they start.
 */
export function compareAndSwap<Version>(data: Dataset, slots: number, protocol: SwapProtocol<Version>): RequestSource {
  const versions = new Map<number, Version>()
  const indexes = Array.from({ length: slots }, (_, slot) => slot + 1)
  return {
    request: (slot) => protocol.request(data, indexes[slot]!, versions.get(indexes[slot]!)),
    onResponse(slot, response) {
      const index = indexes[slot]!
      const version = protocol.versionOf(response)
      if (version === undefined) {
        const text = typeof response === 'string' ? response : response.toString('hex')
        throw new Error(`A compare-and-swap of record ${index} failed: ${text}`)
      }
      versions.set(index, version)
      indexes[slot] = index + slots < data.count ? index + slots : slot + 1
    },
  }
}
