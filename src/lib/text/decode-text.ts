import { legacyHookDecode } from '@exodus/bytes/encoding-lite.js';

/** Decodes UTF-8, or UTF-16 with a byte order mark, and normalises line ends to `\n`. Invalid bytes become U+FFFD. */
export function decodeText(bytes: Uint8Array): string {
  return legacyHookDecode(bytes).replaceAll(/\r\n?/g, '\n');
}

/** The error for decoded text that had another encoding, if it did. What follows a `#` is a comment, and may be garbled. */
export function encodingProblem(text: string): string | undefined {
  return /^[^#\n]*[\0\ufffd]/m.test(text)
    ? 'expected text in UTF-8, or in UTF-16 with a byte order mark, got another encoding; save it as UTF-8'
    : undefined;
}
