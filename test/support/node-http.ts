/** `import … from 'node:http'` evaluates all its exports, and so loads the WebSocket client. That doubles the start time of a process. */
export const { createServer, request } = process.getBuiltinModule('node:http');
