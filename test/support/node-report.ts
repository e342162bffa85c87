import type { NodeReport } from '../../src/replication/repair/reports.ts'

/** Returns the report of a healthy node without work, with some fields replaced. */
export function reportWith(fields: Partial<NodeReport> = {}): NodeReport {
  const history = { samples: undefined, events: undefined }
  const facts = { version: '1.2.3', url: undefined, figures: {} }
  return { epoch: 1, redis: undefined, isStarting: false, findings: [], backlogs: [], ...facts, ...history, ...fields }
}
