/** Returns the sum of some numbers, or 0 if there are none. */
export function sumOf(numbers: readonly number[]): number {
  return numbers.reduce((sum, each) => sum + each, 0)
}
