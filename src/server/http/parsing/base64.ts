/**
 * Strict base64 (RFC 4648 section 4, padded) and base64url (section 5, without padding). Node's
 * decoder skips unknown characters, but keys and contexts must be exact. Text that is not the
 * canonical encoding of its bytes is therefore refused.
 */

/** Returns the bytes as a Buffer over the same memory. */
export function bufferOf(bytes: Uint8Array): Buffer {
  return Buffer.isBuffer(bytes) ? bytes : Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength)
}

/** Encodes bytes as base64url without padding. */
export function encodeBase64Url(bytes: Uint8Array): string {
  return bufferOf(bytes).toString('base64url')
}

/** Decodes canonical base64url without padding into new memory. Returns undefined for other text. */
export function decodeBase64Url(text: string): Buffer | undefined {
  const bytes = Buffer.from(text, 'base64url')
  return bytes.toString('base64url') === text ? bytes : undefined
}

/** Decodes canonical padded base64 into new memory. Returns undefined for other text. */
export function decodeBase64(text: string): Buffer | undefined {
  const bytes = Buffer.from(text, 'base64')
  return bytes.toString('base64') === text ? bytes : undefined
}
