import type { ProblemKinds } from './problem-kind.ts';

export const CONFIGURATION_PROBLEMS = {
  'reload-refused': {
    severity: 'error',
    text: 'the new configuration is invalid, so the last reload was refused: {reason}',
    remedy: 'lbctl check',
    meaning:
      'The configuration on disk is invalid. lbd keeps running with the previous configuration, but after a restart it would fail to start, or report `config-misread`.',
    action: 'Fix the error, run `lbctl check`, and then `lbctl reload`.',
  },
  'config-misread': {
    severity: 'error',
    text: {
      setting: '{reason}',
      suspends: '{reason}. Until this is fixed, new Services get no VIP and no route from {pools}',
    },
    remedy: 'lbctl check',
    meaning:
      'A setting cannot mean what lbd would do with it, or lbd skips a file with settings. lbd has started anyway, and Services keep their VIPs. Pools that the setting may have been meant to restrict are suspended.',
    action:
      'Fix the file or ConfigMap named in the message. After you have fixed a file, run `lbctl reload`.',
  },
  'config-warning': {
    severity: 'warning',
    text: {
      setting: '{reason}',
      'no-host': 'no host serves {addresses}: {reason}',
      'one-host': 'only one host serves {addresses}: {reason}',
      'only-owner': 'the owner of {addresses} serves all connections: {reason}',
      proxy: '{hosts} cannot serve VIPs active-active: {reason}',
    },
    remedy: 'lbctl check',
    meaning: 'The configuration is valid, but a setting has no effect or may not do what you expect.',
    action: 'Review the setting named in the message.',
  },
  'config-map-refused': {
    severity: 'error',
    text: 'the ConfigMap was refused, so lbd continues with {source}: {reason}',
    remedy: 'kubectl --namespace {namespace} edit configmap {name}',
    subjects: ['namespace', 'name'],
    meaning:
      "The ConfigMap is invalid or conflicts with this host's configuration files. lbd keeps running with the previous configuration.",
    action:
      'Fix the ConfigMap, or the file and line named in the message. With Helm, fix the values or run `helm rollback`. Validate changes before you apply them with `lbctl config check -f FILE`.',
  },
  'config-map-rolled-back': {
    severity: 'error',
    text: "revision {revision} of the ConfigMap was rolled back, and lbd uses {source}: it changed {address}, the VIP in this host's kubeconfig, and the API server was then unreachable for {time}. To retire {address}, first point the kubeconfig of every host elsewhere",
    remedy: 'kubectl --namespace {namespace} edit configmap {name}',
    subjects: ['namespace', 'name'],
    meaning:
      'lbd reads the ConfigMap through this VIP, so it would not have been able to read a fix. It skips the whole revision, even after a restart.',
    action:
      'Fix the `[[address]]` or the NIC settings in the ConfigMap. If the outage had another cause, make any edit, such as adding a comment, and lbd tries again. lbd also applies the revision once its kubeconfig points to a different server.',
  },
  'config-map-unconfirmed': {
    severity: 'warning',
    text: {
      removes:
        "revision {revision} of the ConfigMap removes {address}, the VIP in this host's kubeconfig: lbd rolls it back if the API server is unreachable for {time}. To retire {address}, first point the kubeconfig of every host elsewhere",
      changes:
        "revision {revision} of the ConfigMap changes {address}, the VIP in this host's kubeconfig, and is not confirmed to work: lbd rolls it back if the API server is unreachable for {time}",
    },
    remedy: 'kubectl --namespace {namespace} edit configmap {name}',
    subjects: ['namespace', 'name'],
    meaning:
      'The revision is applied, but the control plane VIP may be lost at the next failover. Either the revision removes the VIP, its health check fails on every host, a host on the previous revision can still serve it, or a change to `[virtual]` is waiting for a restart.',
    action:
      "Run `lbctl explain ADDRESS` to see where the health check fails, and `lbctl members` to see each host's revision. Then fix the ConfigMap.",
  },
  'config-map-missing': {
    severity: 'warning',
    text: 'ConfigMap {namespace}/{name} does not exist: lbd continues with {source}',
    remedy: 'kubectl --namespace {namespace} get configmaps',
    subjects: ['namespace'],
    meaning:
      'The ConfigMap named by `config_map` was never created or has been deleted. lbd keeps its current configuration, even after a restart.',
    action:
      'Create the ConfigMap, or remove `config_map` from the configuration on every host and restart lbd.',
  },
  'config-map-unread': {
    severity: 'warning',
    text: 'cannot read ConfigMap {namespace}/{name}, so lbd continues with {source}: {reason}',
    remedy:
      'kubectl --namespace {namespace} create role lbd-config --verb=get,list,watch --resource=configmaps --resource-name={name} && kubectl --namespace {namespace} create rolebinding lbd-config --role=lbd-config --user={user}',
    subjects: ['namespace', 'name', 'user'],
    logsAfterS: 3,
    meaning:
      'lbd does not have permission to read the ConfigMap named by `config_map`. Its roles allow only the ConfigMap that `lbctl kubeconfig` was given with `--config-map`, by default `kube-system/lbd`.',
    action: 'Grant read access to this ConfigMap. lbd retries within 30 s.',
  },
  'restart-needed': {
    severity: 'warning',
    text: {
      files: '[{table}] changed on disk: it takes effect when lbd is restarted',
      'config-map': '[{table}] changed in the ConfigMap: it takes effect when lbd is restarted',
    },
    remedy: 'systemctl restart lbd',
    meaning: 'Changes to this table cannot be applied by a reload.',
    action: 'Restart lbd when convenient. VIPs stay on the host during the restart.',
  },
  'config-differs': {
    severity: 'warning',
    text: '{host} has a different configuration: {difference}',
    remedy: 'ssh {host} cat /etc/lbd.toml | diff /etc/lbd.toml -',
    subjects: ['host'],
    scope: 'member',
    logsAfterS: 10,
    meaning:
      "Pools or other cluster-wide settings differ between hosts. Until they match, the allocator is a host that has the majority's configuration.",
    action:
      "Compare both hosts' files with the command below, and also those in `/etc/lbd.d`. Copy the correct files to every host and reload lbd.",
  },
  'spread-differs': {
    severity: 'warning',
    text: {
      differs:
        '{host} prevents active-active for {addresses}: it has different settings for spread or excluded Nodes',
      unknown:
        '{host} prevents active-active for {addresses}: it has not read their Services, or differs in a setting such as allow_spread_annotation',
    },
    remedy: 'ssh {host} cat /etc/lbd.toml | diff /etc/lbd.toml -',
    subjects: ['host'],
    logsAfterS: 10,
    meaning:
      "Active-active mode requires matching settings on every host in the subnet. Until then, each VIP's owner serves all connections. This includes `spread` in a `[[pool]]`. For an `[[address]]`, only its own `spread` matters.",
    action:
      "During a rolling upgrade or configuration change, wait for it to finish. Otherwise, compare both hosts' files. If they are the same, run `lbctl status` on that host.",
  },
  'keys-refused': {
    severity: 'error',
    text: 'the last reload kept the old gossip keys: {reason}',
    remedy: 'lbctl keys list',
    meaning:
      'The gossip key file on disk is not usable. lbd keeps the previous keys, but would fail to start after a restart.',
    action: 'Check that the file is owned by `root:lbd`, has mode 0640, and contains at least one key.',
  },
  // After an API server error, `lbctl doctor` hides most warnings. It still shows those of this topic.
  'port-filter-stale': {
    severity: 'warning',
    text: {
      ports:
        'the service_ports_only filter is stale: it drops ports that were added since lbd last read the Services',
      networks:
        'the port filter of VIP networks is stale: it drops ports that were added since lbd last read the Services',
    },
    remedy: 'lbctl check',
    meaning:
      "This host cannot read Services from the API server, so it filters by their last known ports. A port that was added since is dropped here, even if kube-proxy serves it. The host's own ports and NodePorts stay closed. The [firewall reference](../firewall.md#without-the-api-server) has the limits.",
    action:
      "Restore lbd's access to the API server. If a new port is needed sooner, run `lbctl drain` to move the VIPs to other hosts, or set `service_ports_only = false` on this host.",
  },
} as const satisfies ProblemKinds;
