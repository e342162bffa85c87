/**
 * Defines the messages between a serving thread and the threads of its script pool. They are plain
 * data, so that they can be cloned between threads.
 */
import type { Args } from '../../../model/redis/command.ts'
import type { ErrorReply, Refusal, RespVersion } from '../../../model/redis/reply.ts'
import type { Content } from '../../../model/versions/mutation.ts'
import type { Script } from './script.ts'

export type ScriptCall = {
  readonly script: Script
  readonly keys: Args
  readonly args: Args
  /**
   * What the script may do. With `read` and `forbidden`, its write commands fail, and only the
   * error differs: `read` is for a script that is declared read-only, as by EVAL_RO, and
   * `forbidden` is for a user who lacks the role to write. `compile` checks the syntax and does not
   * run the script.
   */
  readonly access: 'write' | 'read' | 'forbidden' | 'compile'
  /**
   * Whether the user may not write to the whole store. Channels belong to no bucket, so such a user
   * may not publish.
   */
  readonly lacksChannels?: boolean
  /** The active cluster version, which limits the commands that the script may call. Default: 1. */
  readonly clusterVersion?: number
}

/**
 * One EVAL, or the scripts and data commands of one EXEC. If it is stopped, none of it applies. It
 * is stopped if it exceeds a limit on time, memory or work.
 */
export type Job = { readonly version: RespVersion; readonly calls: readonly (ScriptCall | Args)[] }

/** Jobs that run one after another on one copy of their keys. */
export type ScriptTask = {
  /**
   * Names the user and the bucket of the jobs. Tasks of different owners never share an engine (an
   * instance of Lua), because its memory may keep the data of earlier scripts.
   */
  readonly owner: string
  readonly jobs: readonly Job[]
  /** The keys that were read. Undefined: the key has no value. */
  readonly contents: ReadonlyMap<string, Content | undefined>
  /** The random seed. With the same seed, time and contents, the jobs produce the same results. */
  readonly seed: number
  /** Milliseconds since 1970, with a fraction. */
  readonly nowMs: number
  readonly valueBytesMax: number
  /** The default time to live of the bucket, if it has one. */
  readonly ttlMs?: number | undefined
  /** The replies to PUBLISH, by `channelKeyOf`. Any other is 0. */
  readonly subscribers?: ReadonlyMap<string, number> | undefined
}

/** Names the channel of a PUBLISH or an SPUBLISH. */
export const channelKeyOf = ([command, channel]: Args): string => `${command} ${channel}`

/** An error, or any other reply as binary text in RESP. Text is cheaper to clone than bytes. */
export type JobReply = string | ErrorReply

export type ScriptJobResult = {
  /** One reply for each call, or the error message of a job that was stopped. */
  readonly replies: readonly JobReply[] | string
  /** The PUBLISH commands to run after the commit. */
  readonly messages: readonly Args[]
  /** The commands of its scripts that were refused for a reason, even if a script has ignored the error. */
  readonly refused: readonly RefusedCommands[] | undefined
}

/** `name` comes from a table of commands, which limits the number of these in a job. */
export type RefusedCommands = Pick<Refusal, 'reason' | 'feature'> & { readonly name: string; count: number }

/**
 * The first job needs these keys too, and was aborted. No job of the task has had any effect. A
 * script may use keys that it has not declared. The caller then reads them, and runs the task
 * again.
 */
export type Missing = { readonly missing: readonly string[] }

export type TaskResult = {
  /**
   * The results of the jobs that ran, at least one. The task's remaining jobs were not run. A task
   * ends early if it has used much time or output, or if a later job needs a key that was not read.
   */
  readonly results: readonly ScriptJobResult[]
  /** The new value of each changed key. Undefined: it was deleted. */
  readonly changes: ReadonlyMap<string, Content | undefined>
}
