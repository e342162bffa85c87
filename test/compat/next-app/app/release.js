'use client'

/** Gives each release a script of its own. */
export function Release() {
  return <i>release {process.env.NEXT_PUBLIC_RELEASE}</i>
}
