/**
 * Returns a text that differs for any two states of a key. The ETag is not enough: a sibling
 * expires without a new one.
 */
export function keyStateOf(etag: string | undefined, siblings: number): string {
  return siblings === 0 ? 'deleted' : `${etag}/${siblings}`
}

/** Returns when the last of a key's values expires, or undefined if one never does. */
export function lastExpiryOf(values: readonly { readonly expiresAtMs?: number | undefined }[]): number | undefined {
  const atMs = Math.max(...values.map(({ expiresAtMs }) => expiresAtMs ?? Number.POSITIVE_INFINITY))
  return Number.isFinite(atMs) ? atMs : undefined
}
