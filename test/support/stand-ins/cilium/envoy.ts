import type { LabHost } from '../../lab/lab-host.ts';

/** The mark that Cilium gives a packet for Envoy before netfilter. It contains the proxy's port. */
export const ENVOY_MARK = '0x983a0200';

/** A web server on transparent sockets, which Node.js cannot open. */
const PROXY = `
import socket, socketserver, threading
class Handler(socketserver.BaseRequestHandler):
    def handle(self):
        self.request.recv(4096)
        self.request.sendall(b'HTTP/1.0 200 OK\\r\\n\\r\\nproxy')
for family, ip in (socket.AF_INET, '127.0.0.1'), (socket.AF_INET6, '::1'):
    socketserver.ThreadingTCPServer.address_family = family
    server = socketserver.ThreadingTCPServer((ip, 15000), Handler)
    server.socket.setsockopt(socket.SOL_IP, socket.IP_TRANSPARENT, 1)
    threading.Thread(target=server.serve_forever).start()
print('listening', flush=True)
threading.Event().wait()`;

/** As with Cilium, packets for the proxy are not tracked. */
const REDIRECT = `table inet proxy {
  chain untrack {
    type filter hook prerouting priority raw
    meta mark & 0xf00 == 0x200 notrack
  }
  chain divert {
    type filter hook prerouting priority mangle
    socket transparent 1 meta mark set 0x200
    meta l4proto tcp meta mark ${ENVOY_MARK} tproxy ip to 127.0.0.1:15000 meta mark set 0x200
    meta l4proto tcp meta mark ${ENVOY_MARK} tproxy ip6 to [::1]:15000 meta mark set 0x200
  }
}`;

/** Starts a transparent proxy that answers "proxy", with Cilium's netfilter and routing rules for it. */
export async function startEnvoy(host: LabHost): Promise<void> {
  await (await host.spawn(['python3', '-c', PROXY])).waitForLine(/listening/);
  await host.run(['nft', '-f', '-'], { stdin: REDIRECT });
  for (const ip of ['ip -4', 'ip -6'])
    await host.run([
      'sh',
      '-c',
      `${ip} rule add pref 9 fwmark 0x200/0xf00 lookup 2004 && ${ip} route add local default dev lo table 2004`,
    ]);
}
