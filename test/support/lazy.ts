/**
 * Returns a function that creates a fixture at its first call, and then returns the same one. Every
 * tier loads every test file, so work at the top of a file or in a `before` hook would slow all
 * tiers down.
 */
export function lazy<Fixture>(create: () => Promise<Fixture>): () => Promise<Fixture> {
  let fixture: Promise<Fixture> | undefined
  return () => (fixture ??= create())
}
