// This build of Mermaid is one finished script, so it adds no packages and no time to the site's build.
import scriptUrl from '@mermaid-js/tiny/dist/mermaid.tiny.js?url'
import { useData } from 'vitepress'
import { defineComponent, h, onMounted, ref, watch } from 'vue'

declare const mermaid: {
  initialize(options: object): void
  render(id: string, source: string): Promise<{ svg: string }>
}

let loaded: Promise<unknown> | undefined
let drawings = 0

async function draw(source: string, isDark: boolean): Promise<string> {
  loaded ??= new Promise((onload, onerror) => {
    document.head.append(Object.assign(document.createElement('script'), { src: scriptUrl, onload, onerror }))
  })
  await loaded
  mermaid.initialize({
    startOnLoad: false,
    suppressErrorRendering: true,
    theme: isDark ? 'dark' : 'neutral',
    look: 'classic',
    fontFamily: 'Inter, sans-serif',
    flowchart: { nodeSpacing: 30, rankSpacing: 30, padding: 8, minNodeWidth: 0, wrappingWidth: 160 },
    sequence: { mirrorActors: false, width: 110, height: 40, actorMargin: 30, diagramMarginX: 10 },
  })
  return (await mermaid.render(`diagram-${drawings++}`, source)).svg
}

/** Shows the source of a diagram until it is drawn, and draws it again when the colour scheme changes. */
export const MermaidDiagram = defineComponent({
  props: { source: { type: String, required: true } },
  setup(props) {
    const { isDark } = useData()
    const svg = ref<string>()
    const redraw = async (): Promise<void> => {
      svg.value = await draw(props.source, isDark.value)
    }
    onMounted(redraw)
    watch(isDark, redraw)
    return () => {
      if (svg.value === undefined) return h('pre', { class: 'diagram' }, props.source)
      const width = /viewBox="\S+ \S+ (\S+)/.exec(svg.value)![1]
      return h('div', { class: 'diagram', style: `--natural-width: ${width}px`, tabindex: 0, innerHTML: svg.value })
    }
  },
})
