import type { LoadCause } from '../../cluster/load.ts'
import { Notice } from './notice.tsx'

/** Shows why the cluster is slow. `href` leads to the figures. */
export function CauseList({ causes, href }: { causes: readonly LoadCause[]; href?: string }) {
  if (causes.length === 0) return null
  return (
    <section class="causes" aria-label="Causes">
      {causes.map(({ message, advice }, index) => (
        <Notice key={index} tone="warning" title={message.replaceAll(' %', '\u00a0%')}>
          {advice} {href && <a href={href}>See the load</a>}
        </Notice>
      ))}
    </section>
  )
}
