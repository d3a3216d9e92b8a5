import { ADMIN_KUBECONFIGS } from '../../src/cli/commands/kubeconfig.ts';

/** Texts of the man pages and of docs/reference/cli.md that `--help` does not have. */

export type Prose = {
  readonly purpose: string;
  readonly description: readonly string[];
  readonly sections: readonly {
    readonly title: string;
    readonly entries: readonly (readonly [term: string, meaning: string])[];
  }[];
  readonly seeAlso: string;
};

const EXIT_STATUS = [
  ['0', 'Success.'],
  ['1', 'The command failed, or a check found an error.'],
  ['2', 'Usage error, such as an unknown command or option.'],
] as const;

export const PROSE: Readonly<Record<string, Prose>> = {
  lbd: {
    purpose: 'a load balancer for bare-metal Kubernetes',
    description: [
      'lbd gives each Kubernetes Service of type LoadBalancer a virtual IP (VIP) from the pools in /etc/lbd.toml. It announces layer 2 VIPs with ARP and NDP, and advertises routed VIPs over BGP.',
      'It runs on each host as lbd.service. Use "lbctl setup" to configure and start it, and "lbctl status" to inspect it.',
      'Each layer 2 VIP has a lifetime in the kernel, which lbd renews. If lbd exits and does not restart, the kernel removes the VIP when that lifetime expires.',
    ],
    sections: [
      {
        title: 'SIGNALS',
        entries: [
          [
            'SIGHUP',
            'Reload the configuration, as "lbctl reload" does. If it has an error, lbd keeps the previous one. With --foreground, lbd stops instead if its terminal has closed.',
          ],
          ['SIGTERM', 'Stop and keep the VIPs, because a restart may follow. "lbd cleanup" removes them.'],
          ['SIGINT', 'Stop and remove the VIPs.'],
        ],
      },
      {
        title: 'ENVIRONMENT',
        entries: [
          [
            'LBD_NATIVE_DIR',
            'A directory on a mount without noexec, where lbd writes its native addon in order to load it. Needed only if all default directories are mounted with noexec.',
          ],
          ['NOTIFY_SOCKET, WATCHDOG_USEC', 'Set by systemd, see sd_notify(3).'],
          ['SERVICE_RESULT', 'Set by systemd for ExecStopPost=; read by "lbd cleanup --unless-restarting".'],
        ],
      },
      {
        title: 'FILES',
        entries: [
          ['/etc/lbd.toml', 'The configuration, see lbd.toml(5).'],
          ['/etc/lbd/kubeconfig', "lbd's kubeconfig. Only root and the group lbd can read it."],
          [
            '/var/lib/lbd',
            'State, such as the last known Services and the original values of the ARP sysctls.',
          ],
          ['/run/lbd/lbd.sock', 'The control socket, for root and the group lbctl.'],
          ['/usr/share/lbd/lbd.toml', 'The default configuration of this version.'],
          ['/usr/share/lbd/lbd.schema.json', 'The JSON Schema of the configuration, for editors.'],
        ],
      },
      { title: 'EXIT STATUS', entries: [...EXIT_STATUS, ['70', 'The daemon crashed because of a bug.']] },
    ],
    seeAlso:
      'lbctl(1), lbd.toml(5), systemctl(1), systemd.service(5), ip-address(8), /usr/share/doc/lbd/README.md',
  },
  lbctl: {
    purpose: 'set up, inspect and maintain the lbd load balancer',
    description: [
      'lbctl talks to the lbd on this host through its control socket, which root and members of the group lbctl can use.',
      'As "kubectl lbd", or where lbd is not installed, it reads the status of the cluster with your kubeconfig.',
      'Run "lbctl setup" on the first host. To add a host, run "lbctl invite" on an existing one and "lbctl setup --join HOST" on the new one.',
      'As in kubectl, "-o json" selects JSON output and "-n NAMESPACE" selects a namespace. Without -n, lists cover all namespaces, and a Service name needs no namespace if it is unique. For the commands kubeconfig, keygen and support-bundle, -o names the output file.',
      'The commands explain, doctor, events and forget also accept an IP with a port, with a prefix length, or in a URL. They use only the IP.',
    ],
    sections: [
      {
        title: 'ENVIRONMENT',
        entries: [
          ['LBD_SOCKET', 'The control socket to use instead of the default. --socket overrides it.'],
          [
            'KUBECONFIG',
            `The admin kubeconfig for "lbctl setup" and "lbctl kubeconfig". Default: the first that exists of ~/.kube/config, ${ADMIN_KUBECONFIGS.join(', ')}.`,
          ],
          [
            'NO_COLOR',
            'If not empty, disables colours. They are also off when the output is not a terminal.',
          ],
        ],
      },
      { title: 'FILES', entries: [['/run/lbd/lbd.sock', 'The control socket.']] },
      { title: 'EXIT STATUS', entries: EXIT_STATUS },
    ],
    seeAlso: 'lbd(8), lbd.toml(5), /usr/share/doc/lbd/troubleshooting.md',
  },
  'lbd.toml': {
    purpose: 'the configuration of lbd',
    description: [
      'lbd reads the TOML file /etc/lbd.toml. "lbctl check" reports each problem with its line, and shows the effect of the configuration on this host. "lbctl reload" applies it.',
      'The first line of the file points to its JSON Schema, which editors use for completion and validation.',
    ],
    sections: [
      {
        title: 'FILES',
        entries: [
          [
            '/etc/lbd.toml',
            'The configuration. It is a copy of the example until you edit it or run "lbctl setup".',
          ],
          ['/usr/share/lbd/lbd.toml', 'The example, which lists every key with its default, commented out.'],
        ],
      },
    ],
    seeAlso: 'lbd(8), lbctl(1), /usr/share/doc/lbd/reference/configuration.md',
  },
};
