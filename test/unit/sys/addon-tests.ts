/** The files with tests of the addon, which also run on its other builds: sanitized, and for arm64. */
export const ADDON_TESTS = [
  'test/unit/sys/sockets/socket-errors.test.ts',
  'test/system/sys/sockets/socket-receive.test.ts',
  'test/unit/sys/sockets/socket-send.test.ts',
  'test/unit/sys/sockets/socket-lifetime.test.ts',
  'test/system/sys/sockets/socket-packet.test.ts',
  'test/unit/sys/sockets/pulse.test.ts',
  'test/unit/sys/sockets/bfd-thread.test.ts',
  'test/unit/sys/native-arguments.test.ts',
] as const;
