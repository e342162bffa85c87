import type { BucketJson } from '../../../cluster/metadata-documents.ts'
import { Limits } from '../../../config.ts'
import { Icon } from '../../components/icon.tsx'
import { useStatus } from '../../state/status.ts'
import { guaranteesOf } from './guarantees.ts'

/** Lists the guarantees of a bucket. With `before`, also shows the guarantees that a change ends. */
export function GuaranteeList({ bucket, before }: { bucket: BucketJson; before?: BucketJson | undefined }) {
  const status = useStatus()
  const replicationFactor = status?.replicationFactor ?? Limits.replicationFactorDefault
  const ownSite = status?.nodes.find(({ name }) => name === status.node)?.site
  const holders = status?.nodes.filter(
    ({ site, state }) => site === ownSite && (state === 'standalone' || state === 'normal'),
  )
  const nodes = holders?.length || replicationFactor
  const sites = status?.sites.length || 1
  const earlier = guaranteesOf(before ?? bucket, nodes, replicationFactor, sites)
  return (
    <dl class="guarantees">
      {guaranteesOf(bucket, nodes, replicationFactor, sites).map(({ topic, text, isRisk }, at) => (
        <div key={topic} class={isRisk ? 'warning' : 'ok'}>
          <dt>
            <Icon name={isRisk ? 'warning' : 'check'} />
            {topic}
            {isRisk && <span class="visually-hidden">, a risk</span>}
          </dt>
          <dd>
            {earlier[at]!.text !== text && <del>{earlier[at]!.text}</del>}
            {text}
          </dd>
        </div>
      ))}
    </dl>
  )
}
