/** What the charts share. A chart paints its own background, so it is readable on any page. */

export const margin = 20

const style = `
  .background { fill: #ffffff } text { fill: #1f2328 }
  @media (prefers-color-scheme: dark) {
    .background { fill: #0d1117 } text { fill: #e6edf3 }
  }
`

export function svgDocument(width: number, height: number, title: string, elements: readonly string[]): string {
  return [
    `<svg xmlns="http://www.w3.org/2000/svg" width="${width}" height="${height}" viewBox="0 0 ${width} ${height}" font-family="sans-serif" font-size="13" role="img">`,
    `<title>${title}</title>`,
    `<style>${style}</style>`,
    `<rect class="background" width="${width}" height="${height}" rx="6"/>`,
    text(margin, 32, title, 'font-size="16"'),
    ...elements,
    '</svg>\n',
  ].join('\n')
}

export function text(x: number, y: number, content: string, attributes = ''): string {
  const escaped = content.replaceAll('&', '&amp;').replaceAll('<', '&lt;')
  return `<text x="${x}" y="${y}"${attributes && ` ${attributes}`}>${escaped}</text>`
}

export const rounded = (pixels: number): number => Math.round(10 * pixels) / 10

export const box = (x: number, y: number, width: number, height: number, attributes: string): string =>
  `<rect x="${rounded(x)}" y="${rounded(y)}" width="${rounded(width)}" height="${rounded(height)}" ${attributes}/>`
