import { useEffect } from 'preact/hooks'
import type { ClusterLoad } from '../../cluster/load.ts'
import { getJson } from '../api.ts'
import { type Load, useLoad } from './requests.ts'
import { useStatus } from './status.ts'

/** Requests the load of the cluster every two seconds. */
export function useClusterLoad(): Load<ClusterLoad> {
  const load = useLoad((signal) => getJson<ClusterLoad>('/v1/load', { signal, timeoutMs: 10_000 }), [])
  const round = Math.floor((useStatus()?.atMs ?? 0) / 2000)
  useEffect(() => {
    if (!load.isLoading && !document.hidden) load.reload()
  }, [round])
  return load
}
