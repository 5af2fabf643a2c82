import { readFileSync } from "node:fs";

/**
 * Reads a file whose content is ASCII, such as a token or a certificate. Drops the byte-order mark and the NULs that it has if it was
 * saved by Notepad or PowerShell.
 */
export function readAscii(file: string): string {
  return readFileSync(file, "latin1")
    .replace(/^(\xef\xbb\xbf|\xff\xfe|\xfe\xff)/, "")
    .replaceAll("\0", "");
}
