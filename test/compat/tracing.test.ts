/** Runs the code of docs/recipes/tracing.md with OpenTelemetry's SDK. */
import assert from 'node:assert/strict'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { connect } from '../../src/client/connect.ts'
import { open } from '../../src/index.ts'
import { compatSkip, linkCompatPackages } from '../support/sources.ts'
import { temporaryDirectory } from '../support/temporary-directory.ts'

test('The tracing recipe makes database spans below the span of each caller (slow)', {
  skip: compatSkip,
}, async (t) => {
  const { SpanKind, SpanStatusCode, trace } = await import('@opentelemetry/api')
  const { InMemorySpanExporter, NodeTracerProvider, SimpleSpanProcessor } = await import(
    '@opentelemetry/sdk-trace-node'
  )
  const exporter = new InMemorySpanExporter()
  const provider = new NodeTracerProvider({ spanProcessors: [new SimpleSpanProcessor(exporter)] })
  provider.register()
  const directory = temporaryDirectory(t)
  linkCompatPackages(directory)
  const page = readFileSync(new URL('../../docs/recipes/tracing.md', import.meta.url), 'utf8')
  writeFileSync(join(directory, 'recipe.mts'), /```ts\n(.*?)```/s.exec(page)![1]!)
  await import(join(directory, 'recipe.mts'))

  await using store = await open({ temporary: true, http: '127.0.0.1:0' })
  // On a busy machine, the client would send slow requests again, which changes the counts.
  await using client = connect(store.url!, { timeoutMs: 120_000, attemptsMax: 1 })
  const childrenOf = (run: () => unknown) =>
    trace.getTracer('test').startActiveSpan('request', async (parent) => {
      await run()
      return exporter
        .getFinishedSpans()
        .filter((span) => span.parentSpanContext?.spanId === parent.spanContext().spanId)
    })

  // More than the window of writes, so that some wait in the queue.
  const puts = Array.from({ length: 300 }, (_, index) => childrenOf(() => client.put(`k${index}`, 'v')))
  for (const spans of await Promise.all(puts))
    assert.deepEqual(
      spans.map(({ name }) => name),
      ['put default'],
    )
  const updates = [1, 2, 3].map(() => childrenOf(() => client.bucket('strong').update('k', () => store.getSync('k0'))))
  for (const spans of await Promise.all(updates))
    assert.deepEqual(
      spans.map(({ name }) => name),
      ['getSync default', 'update strong'],
    )

  const [failed] = await childrenOf(() => assert.rejects(client.bucket('absent').getMany(['a', 'b'])))
  assert.deepEqual([failed!.kind, failed!.status], [SpanKind.CLIENT, { code: SpanStatusCode.ERROR }])
  assert.deepEqual(failed!.attributes, {
    'db.system.name': 'sunwise',
    'db.operation.name': 'getMany',
    'db.collection.name': 'absent',
    'db.operation.batch.size': 2,
    'db.response.status_code': 'BUCKET_NOT_FOUND',
    'error.type': 'BUCKET_NOT_FOUND',
    'server.address': '127.0.0.1',
    'server.port': Number(new URL(store.url!).port),
    'sunwise.node': store.url,
    'sunwise.attempts': 1,
    'sunwise.outcome': 'none',
  })
  const [opened] = exporter.getFinishedSpans()
  assert.deepEqual(
    [opened!.name, opened!.status.code, opened!.attributes['sunwise.node']],
    ['open', SpanStatusCode.UNSET, store.nodeId],
  )
})
