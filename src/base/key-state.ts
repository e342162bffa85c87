/** Returns a text that differs for any two states of a key. The ETag is not enough: a sibling expires without a new one. */
export function keyStateOf(etag: string | undefined, siblings: number): string {
  return siblings === 0 ? 'deleted' : `${etag}/${siblings}`
}
