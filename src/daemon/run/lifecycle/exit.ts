/** The time for the last log lines to be written, and for the process to exit by itself. */
const EXIT_GRACE_MS = 200;

/**
 * Exits soon even if requests to silent servers are still pending. Call it once the daemon has stopped cleanly: the next lbd process
 * cannot start before this one has exited, and meanwhile no BGP keepalive is sent and no VIP is renewed.
 */
export function exitDespitePendingRequests(): void {
  setTimeout(() => {
    if (!process.getActiveResourcesInfo().includes('GetAddrInfoReqWrap')) process.exit(0);
    // getaddrinfo() cannot be cancelled, and exit() waits for its thread. A signal does not, and systemd counts SIGTERM as a success.
    process.removeAllListeners('SIGTERM');
    process.kill(process.pid, 'SIGTERM');
  }, EXIT_GRACE_MS).unref();
}
