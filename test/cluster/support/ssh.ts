import type { Node } from './node.ts';

export const SUDO_PASSWORD = "it's a $ecret";

/**
 * Starts sshd on the nodes, and lets a user with sudo log in from each. They differ as real hosts do: node2 needs no password for sudo, and
 * node3 has another user, which only the ssh alias `alias-of-node3` selects. No node can resolve the name of another.
 */
export async function enableSsh(nodes: readonly Node[]): Promise<void> {
  let sshDirectory: string | undefined;
  for (const node of nodes) {
    const user = node.name === 'node3' ? 'ops' : 'admin';
    const home = `/home/${user}`;
    await node.type(`useradd --create-home --shell /bin/bash --groups sudo ${user}; chpasswd`, {
      stdin: `${user}:${SUDO_PASSWORD}\n`,
    });
    if (node.name === 'node2')
      await node.writeFile('/etc/sudoers.d/admin', 'admin ALL=(ALL) NOPASSWD: ALL\n');
    sshDirectory ??= await makeSshDirectory(node, nodes);
    await node.type(`base64 -d | tar -xC ${home}; chown -R ${user}: ${home}`, { stdin: sshDirectory });
    await node.writeFile('/etc/ssh/sshd_config.d/keys-only.conf', 'PasswordAuthentication no\n');
    await node.type('systemctl start ssh');
  }
}

/** Resolves with a tar archive in base64. */
async function makeSshDirectory(node: Node, nodes: readonly Node[]): Promise<string> {
  const aliases = nodes.map(({ name, ip }) => `Host alias-of-${name}\nHostName ${ip}\nUser ops\n`);
  await node.writeFile('/root/user/.ssh/config', `StrictHostKeyChecking accept-new\n${aliases.join('')}`);
  await node.type(
    "cd user/.ssh; ssh-keygen -q -t ed25519 -N '' -f id_ed25519; cp id_ed25519.pub authorized_keys",
  );
  return node.type('tar -cC user .ssh | base64');
}

/** The line that runs a command as that user, on node1 or node2. */
export function asAdmin(command: string): string {
  return `cd /; exec setpriv --reuid admin --regid admin --init-groups --reset-env ${command}`;
}
