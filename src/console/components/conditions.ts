/** Makes the change of a bucket or a user depend on the state that its dialog shows. */
import { useState } from 'preact/hooks'
import { ApiError } from '../api.ts'
import { FieldError } from './form.tsx'

type Named = { readonly name: string; readonly etag: string }

/** Sends a change with these headers. */
export type Send<Result> = (condition: Readonly<Record<string, string>>) => Promise<Result>

/** How to read and describe the buckets, or the users. */
export type SubjectKind<State> = {
  readonly noun: string
  list(): Promise<readonly State[]>
  /** Returns the end of a sentence that begins with "It". */
  describe(state: State): string
}

const isRefused = (error: unknown): boolean => error instanceof ApiError && error.code === 'PRECONDITION_FAILED'

/**
 * Keeps the state that the user has seen, whatever the live list shows meanwhile. `ifSeen` sends a
 * change that applies only to that state. If it is gone, the new one is shown, with an error.
 */
export function useSeen<State extends Named>({ noun, list, describe }: SubjectKind<State>, first: State) {
  const [seen, see] = useState(first)
  async function ifSeen<Result>(send: Send<Result>): Promise<Result> {
    try {
      return await send({ 'If-Match': `"${seen.etag}"` })
    } catch (error) {
      if (!isRefused(error)) throw error
      const subject = `Nothing was done, because the ${noun} ${seen.name}`
      const present = (await list()).find(({ name }) => name === seen.name)
      if (present === undefined) throw new Error(`${subject} no longer exists`)
      see(present)
      throw new Error(
        `${subject} was changed or created again meanwhile. It ${describe(present)}. Check that, and try again`,
      )
    }
  }
  return { seen, see, ifSeen }
}

/** Sends a change that only creates. A name that is taken is an error of the field `Name`. */
export function ifNew<Result>(noun: string, send: Send<Result>): Promise<Result> {
  return send({ 'If-None-Match': '*' }).catch((error: unknown) => {
    throw isRefused(error) ? new FieldError('Name', `A ${noun} with this name exists already`) : error
  })
}
