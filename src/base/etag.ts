/**
 * Returns an ETag as the store issued it: 16 or 32 hexadecimal digits. Removes the quotes, and the
 * affixes of a proxy that compressed the response: `W/"..."` (nginx, haproxy) or `"...-gzip"`
 * (Apache). An ETag names a version of the key, and compression does not change the version. Any
 * other text keeps its suffix.
 */
export function plainETag(text: string): string {
  if (/^([0-9a-f]{16}){1,2}$/.test(text)) return text
  const tag = text.replace(/^W\//, '').replace(/^"(.*)"$/, '$1')
  return /^((?:[0-9a-f]{16}){1,2})[-;:+]/.exec(tag)?.[1] ?? tag
}
