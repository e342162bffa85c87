/**
 * Reads the header of the first TLS record of a connection (RFC 8446, section 5.1). Big-endian:
 *
 *     0 u8 type   1 u16 version   3 u16 length   5 content
 */

const handshakeType = 0x16
const headerBytes = 5

export const startsWithHandshake = (bytes: Buffer): boolean => bytes[0] === handshakeType

export function hasWholeRecord(bytes: Buffer): boolean {
  return bytes.length >= headerBytes && bytes.length >= headerBytes + bytes.readUInt16BE(3)
}
