/**
 * The switch for deliberate bugs that a test cannot inject from outside. They show that the tests
 * can fail (test/deliberate-bugs.test.ts).
 *
 * Each is one statement with the label `BUG`. Skip those when you read the code. The build drops
 * them and this file, so the package contains none of it.
 */

/** The name of the bug that is switched on in this thread. Always undefined outside tests. */
export let plantedBug: string | undefined

export function switchOnBug(name: string): void {
  plantedBug = name
}
