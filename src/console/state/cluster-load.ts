import type { ClusterLoad } from '../../cluster/load.ts'
import { getJson } from '../api.ts'
import { type Load, useLoad } from './requests.ts'

export function useClusterLoad(): Load<ClusterLoad> {
  return useLoad((signal) => getJson<ClusterLoad>('/v1/load', { signal, timeoutMs: 10_000 }), [], { isLive: true })
}
