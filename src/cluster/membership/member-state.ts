/** The states of a member. They are apart from messages.ts, so that metrics need no codec. */
export const memberStates = ['alive', 'suspect', 'dead', 'left'] as const
export type MemberState = (typeof memberStates)[number]

/** The part of a node that is slow. */
export const slowCauses = ['cpu', 'network', 'disk'] as const
export type SlowCause = (typeof slowCauses)[number]
