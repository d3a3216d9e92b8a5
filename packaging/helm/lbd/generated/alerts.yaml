# Generated from the source by "make docs". Do not edit.
groups:
  - name: lbd
    rules:
      # With gossip, each host counts for the whole cluster. An isolated host cannot see the owners, so its count is used only
      # if all hosts are isolated. Without gossip, a host knows only itself, and `unserved` is normal while it is drained.
      - alert: LbdAddressUnserved
        expr: |
          (
            max without (instance, host, hostname, node) (lbd_homeless_addresses unless ignoring (segment) lbd_segment_isolated == 1)
            or
            max without (instance, host, hostname, node) (lbd_homeless_addresses)
          ) > 0
          or
          max without (instance, host, hostname, node, state) (
            lbd_addresses{state="failed"}
            or
            lbd_addresses{state="unserved"} unless on (job, instance) (lbd_homeless_addresses or lbd_drained == 1)
          ) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: 'VIPs that no host serves, or that a host cannot add: {{ $value }}.'
          description: A VIP has no eligible host, or the kernel on a host refuses to add it.
          command: lbctl status
          help: /usr/share/doc/lbd/reference/problems.md#address-unowned

      # The second part is for hosts without gossip: all VIPs, minus those that some host serves. A host whose BGP sessions are
      # all down serves no routed VIP. The last line leaves out what the rule above already reports, so that rule must come first.
      - alert: LbdVipNotAnswering
        expr: |
          (
            max without (instance, host, hostname, node) (lbd_silent_addresses) > 0
            or
            max without (instance, host, hostname, node) (
              sum without (state) (lbd_addresses{state=~"held|unserved"}) unless lbd_homeless_addresses
            )
            -
            sum without (instance, host, hostname, node, ip) (
              lbd_addresses_unlisted
              or
              max without (instance, host, hostname, node, kind, interface) (
                lbd_address_info{kind="local"}
                or
                lbd_address_info unless ignoring (ip, kind, interface)
                max without (peer) (lbd_bgp_session_wait_seconds + 1 or lbd_bgp_session_up) == 0
              )
            ) > 0
          )
          unless ignoring (alertname, alertstate, severity) ALERTS{alertname="LbdAddressUnserved"}
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: 'VIPs that do not answer: {{ $value }}.'
          description: >-
            The owner of a layer 2 VIP does not answer ARP or NDP probes, or no host of a routed VIP has a BGP session. It does not
            fire together with LbdAddressUnserved.
          command: lbctl status
          help: /usr/share/doc/lbd/reference/problems.md#address-silent

      # An address that moves between the scrapes of two hosts is on both for up to a scrape interval. So each host must have had
      # it two minutes ago, too.
      - alert: LbdAddressOnTwoHosts
        expr: |
          count without (ip, kind) (
            count without (instance, host, hostname, node, interface) (
              lbd_address_info{kind="local"} and lbd_address_info{kind="local"} offset 2m
            ) > 1
          )
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: 'Layer 2 VIPs with duplicate owners: {{ $value }}.'
          description: A layer 2 VIP has been on two hosts for more than two minutes. Only the first 1,000 VIPs of each host are checked.
          addresses: >-
            {{ $of := "" }}{{ range $name, $value := $labels }}{{ $of = printf "%s%s=%q," $of $name $value }}{{ end -}}
            {{ range $index, $address := query (printf "topk(5, count by (ip) (lbd_address_info{kind=\"local\",%[1]s} and lbd_address_info{%[1]s} offset 2m) > 1)" $of) | sortByLabel "ip" -}}
            {{ if $index }}, {{ end }}{{ $address.Labels.ip }}{{ end }}
          command: lbctl explain ADDRESS
          help: /usr/share/doc/lbd/reference/problems.md#address-disputed

      - alert: LbdForeignAnswer
        expr: max without (instance, host, hostname, node, state) (lbd_addresses{state="conflict"}) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: 'IP conflict: another machine is using a VIP.'
          description: A machine outside the cluster answers ARP or NDP for a VIP.
          hosts: >-
            {{ $of := "" }}{{ range $name, $value := $labels }}{{ $of = printf "%s%s=%q," $of $name $value }}{{ end -}}
            {{ range $index, $host := query (printf "lbd_addresses{state=\"conflict\",%s} > 0" $of) | sortByLabel "instance" -}}
            {{ if $index }}, {{ end }}{{ $host.Labels.instance }}{{ end }}
          command: lbctl status
          help: /usr/share/doc/lbd/reference/problems.md#address-conflict

      # One alert per host, named by the label `member`. The two parts:
      #   1. Gossip names it. A host that sees fewer live members than another one is ignored: it may be the isolated one.
      #   2. Its target is down, unless the other hosts have removed it from their members, as after `lbctl forget`.
      - alert: LbdHostDead
        expr: |
          (
            max without (instance, host, hostname, node) (
              lbd_member_dead == 1
              unless on (job, instance) (
                lbd_members{state="alive"} < ignoring (instance, host, hostname, node) group_left
                max without (instance, host, hostname, node) (lbd_members{state="alive"})
              )
            )
            or
            max without (instance, host, hostname, node) (present_over_time(lbd_host_info[1d]) and on (job, instance) up == 0)
            unless
            min without (instance, host, hostname, node) (last_over_time(lbd_member_removed[1d])) == 1
          )
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'Host {{ $labels.member }} is down or not running lbd.'
          description: Gossip has declared a host dead, or Prometheus cannot scrape lbd on it. Each host has its own alert.
          hosts: '{{ $labels.member }}'
          command: lbctl members
          help: /usr/share/doc/lbd/reference/problems.md#member-dead

      - alert: LbdHostIsolated
        expr: max without (instance, host, hostname, node, segment) (lbd_segment_isolated) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: 'A host is isolated on one of its subnets.'
          description: A host cannot reach any other host or a gateway on a subnet.
          hosts: >-
            {{ $of := "" }}{{ range $name, $value := $labels }}{{ $of = printf "%s%s=%q," $of $name $value }}{{ end -}}
            {{ range $index, $host := query (printf "count by (instance) (lbd_segment_isolated{%s} > 0)" $of) | sortByLabel "instance" -}}
            {{ if $index }}, {{ end }}{{ $host.Labels.instance }}{{ end }}
          command: lbctl status
          help: /usr/share/doc/lbd/reference/problems.md#isolated

      - alert: LbdHostNotForwarding
        expr: max without (instance, host, hostname, node, family) (lbd_forwarding_failing) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: 'A host cannot forward traffic to pods.'
          description: >-
            A host has lost its routes to the pods or its Service proxy, or its conntrack table is full. Connections fail to
            the VIPs that stay there.
          hosts: >-
            {{ $of := "" }}{{ range $name, $value := $labels }}{{ $of = printf "%s%s=%q," $of $name $value }}{{ end -}}
            {{ range $index, $host := query (printf "max by (instance) (lbd_forwarding_failing{%s}) > 0" $of) | sortByLabel "instance" -}}
            {{ if $index }}, {{ end }}{{ $host.Labels.instance }}{{ end }}
          command: lbctl status
          help: /usr/share/doc/lbd/reference/problems.md#host-not-forwarding

      # All hosts report the same failures. lbd has already waited 10 s for each.
      - alert: LbdServiceProbeFailed
        expr: max without (instance, host, hostname, node) (lbd_service_probe_failures) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: 'VIPs of Services that do not answer through {{ $labels.owner }}: {{ $value }}.'
          description: >-
            Probes get no answer through this host, but do through another. The VIPs leave it if they can. Check its firewall,
            its CNI and its kube-proxy.
          hosts: '{{ $labels.owner }}'
          command: lbctl doctor
          help: /usr/share/doc/lbd/reference/problems.md#probe-failed

      # One alert per Service, which all hosts report. lbd has already waited 10 s.
      - alert: LbdServiceUnanswered
        expr: max without (instance, host, hostname, node) (lbd_service_unanswered) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: 'Clients of {{ $labels.name }} get no answer through any host.'
          description: >-
            The Service has ready pods, and has answered before. Check its pods and NetworkPolicies. If several Services fail, check the
            CNI and the firewalls of the nodes.
          command: lbctl doctor SERVICE
          help: /usr/share/doc/lbd/reference/problems.md#service-unanswered

      # One alert per peer. The offset requires the same session to be down, so a rolling restart does not fire it.
      # During a migration, the old load balancer may have the session for an hour.
      - alert: LbdBgpSessionDown
        expr: |
          count without (instance, host, hostname, node) (
            lbd_bgp_session_up == 0 and lbd_bgp_session_up offset 1m == 0
            unless lbd_bgp_session_wait_seconds < 3600
            unless ignoring (peer) lbd_drained == 1
          )
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: 'BGP sessions with peer "{{ $labels.peer }}" that are down: {{ $value }}.'
          description: A BGP session has been down for two minutes on a host that is not drained.
          hosts: >-
            {{ $of := "" }}{{ range $name, $value := $labels }}{{ $of = printf "%s%s=%q," $of $name $value }}{{ end -}}
            {{ range $index, $host := query (printf "lbd_bgp_session_up{%[1]s} == 0 and lbd_bgp_session_up{%[1]s} offset 1m == 0 unless lbd_bgp_session_wait_seconds < 3600 unless ignoring (peer) lbd_drained == 1" $of) | sortByLabel "instance" -}}
            {{ if $index }}, {{ end }}{{ $host.Labels.instance }}{{ end }}
          command: lbctl bgp
          help: /usr/share/doc/lbd/reference/problems.md#bgp-session

      # Every host counts all Services, so this needs no allocator. A host without the API server has an outdated count.
      - alert: LbdServicePending
        expr: |
          max without (instance, host, hostname, node) (
            lbd_pending_services
            unless lbd_kubernetes_reachable == 0
          ) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'Services that are still pending: {{ $value }}.'
          description: A Service that lbd manages has no VIP, for example because no pool matches, the pool is full, or there is no allocator.
          command: lbctl status
          help: /usr/share/doc/lbd/reference/problems.md#service-refused

      # While no host reaches the API server, LbdApiServerAway says so.
      - alert: LbdNoAllocator
        expr: |
          sum without (instance, host, hostname, node) (lbd_allocator) == 0
          and
          max without (instance, host, hostname, node) (lbd_kubernetes_reachable) == 1
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: 'No host is the allocator: new Services stay pending.'
          description: No host holds the allocator Lease, although the API server is reachable.
          command: lbctl status
          help: /usr/share/doc/lbd/reference/problems.md#allocator-missing

      - alert: LbdTwoAllocators
        expr: sum without (instance, host, hostname, node) (lbd_allocator) > 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ $value }} hosts are acting as the allocator.'
          description: More than one host is allocating VIPs.
          hosts: >-
            {{ $of := "" }}{{ range $name, $value := $labels }}{{ $of = printf "%s%s=%q," $of $name $value }}{{ end -}}
            {{ range $index, $host := query (printf "lbd_allocator{%s} > 0" $of) | sortByLabel "instance" -}}
            {{ if $index }}, {{ end }}{{ $host.Labels.instance }}{{ end }}
          command: lbctl members
          help: /usr/share/doc/lbd/reference/problems.md#allocator-unknown

      - alert: LbdApiServerAway
        expr: min without (instance, host, hostname, node) (lbd_kubernetes_reachable) == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'lbd cannot reach the API server.'
          description: A host cannot reach the API server. Existing VIPs stay up, but new Services may stay pending.
          hosts: >-
            {{ $of := "" }}{{ range $name, $value := $labels }}{{ $of = printf "%s%s=%q," $of $name $value }}{{ end -}}
            {{ range $index, $host := query (printf "lbd_kubernetes_reachable{%s} == 0" $of) | sortByLabel "instance" -}}
            {{ if $index }}, {{ end }}{{ $host.Labels.instance }}{{ end }}
          command: lbctl status
          help: /usr/share/doc/lbd/reference/problems.md#api-unreachable

      # lbd renews the token when half of its life is over.
      - alert: LbdTokenExpiring
        expr: |
          min without (instance, host, hostname, node) (
            lbd_kubernetes_token_expiry_seconds / lbd_kubernetes_token_lifetime_seconds
          ) < 0.2
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'lbd cannot renew its ServiceAccount token, which has {{ $value | humanizePercentage }} of its lifetime left.'
          description: Token renewal is failing, and less than 20% of the lifetime is left.
          hosts: >-
            {{ $of := "" }}{{ range $name, $value := $labels }}{{ $of = printf "%s%s=%q," $of $name $value }}{{ end -}}
            {{ range $index, $host := query (printf "lbd_kubernetes_token_expiry_seconds{%[1]s} / lbd_kubernetes_token_lifetime_seconds{%[1]s} < 0.2" $of) | sortByLabel "instance" -}}
            {{ if $index }}, {{ end }}{{ $host.Labels.instance }}{{ end }}
          command: lbctl status
          help: /usr/share/doc/lbd/reference/problems.md#token-expiring

      # A pool of one address is meant to be full.
      - alert: LbdPoolFull
        expr: |
          min without (instance, host, hostname, node, state) (
            lbd_pool_family_addresses{state="free"}
            / ignoring (state) (sum without (state) (lbd_pool_family_addresses) > 1)
          ) <= 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'Pool "{{ $labels.pool }}" has {{ $value | humanizePercentage }} of its {{ $labels.family }} addresses free.'
          description: At most 10% of the IPv4 or IPv6 addresses in a pool are free. Pools with a single address are ignored.
          command: lbctl pools
          help: /usr/share/doc/lbd/reference/problems.md#pool-full

      - alert: LbdConfigurationsDiffer
        expr: max without (instance, host, hostname, node) (lbd_members_drifting) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: 'Hosts have different configurations.'
          description: Pools or other cluster-wide settings differ between hosts. The alert names those that differ from the most others.
          hosts: >-
            {{ $of := "" }}{{ range $name, $value := $labels }}{{ $of = printf "%s%s=%q," $of $name $value }}{{ end -}}
            {{ range $index, $host := query (printf "lbd_members_drifting{%[1]s} == scalar(max(lbd_members_drifting{%[1]s}))" $of) | sortByLabel "instance" -}}
            {{ if $index }}, {{ end }}{{ $host.Labels.instance }}{{ end }}
          command: lbctl members
          help: /usr/share/doc/lbd/reference/problems.md#config-differs

      - alert: LbdReloadRefused
        expr: min without (instance, host, hostname, node) (lbd_config_last_reload_successful) == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'A reload failed: the configuration or the gossip keys are invalid.'
          description: lbd is running with its previous configuration or keys, and may fail to start after a restart.
          hosts: >-
            {{ $of := "" }}{{ range $name, $value := $labels }}{{ $of = printf "%s%s=%q," $of $name $value }}{{ end -}}
            {{ range $index, $host := query (printf "lbd_config_last_reload_successful{%s} == 0" $of) | sortByLabel "instance" -}}
            {{ if $index }}, {{ end }}{{ $host.Labels.instance }}{{ end }}
          command: lbctl status
          help: /usr/share/doc/lbd/reference/problems.md#reload-refused

      - alert: LbdUdpBlocked
        expr: max without (instance, host, hostname, node) (lbd_members_udp_lost) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'Gossip over UDP is blocked between hosts.'
          description: A firewall allows gossip over TCP but drops UDP, which slows down failover.
          hosts: >-
            {{ $of := "" }}{{ range $name, $value := $labels }}{{ $of = printf "%s%s=%q," $of $name $value }}{{ end -}}
            {{ range $index, $host := query (printf "lbd_members_udp_lost{%s} > 0" $of) | sortByLabel "instance" -}}
            {{ if $index }}, {{ end }}{{ $host.Labels.instance }}{{ end }}
          command: lbctl members
          help: /usr/share/doc/lbd/reference/problems.md#udp-blocked

      # One repair of many addresses is over at once, as after a restart of a network manager.
      - alert: LbdSettingsUndone
        expr: max without (instance, host, hostname, node, of) (increase(lbd_repairs_total[5m])) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: 'Another program keeps reverting network settings that lbd manages.'
          description: lbd repeatedly has to restore VIPs, routes or sysctls.
          hosts: >-
            {{ $of := "" }}{{ range $name, $value := $labels }}{{ $of = printf "%s%s=%q," $of $name $value }}{{ end -}}
            {{ range $index, $host := query (printf "count by (instance) (increase(lbd_repairs_total{%s}[5m]) > 0)" $of) | sortByLabel "instance" -}}
            {{ if $index }}, {{ end }}{{ $host.Labels.instance }}{{ end }}
          command: lbctl status
          help: /usr/share/doc/lbd/reference/problems.md#settings-undone

      - alert: LbdHostPauses
        expr: max without (instance, host, hostname, node) (increase(lbd_pauses_total[1h])) > 2
        labels: { severity: warning }
        annotations:
          summary: 'A host was paused {{ $value | printf "%.0f" }} times in the last hour.'
          description: A host was paused at least three times in an hour, for example on an overcommitted hypervisor. Each pause can cause a failover.
          hosts: >-
            {{ $of := "" }}{{ range $name, $value := $labels }}{{ $of = printf "%s%s=%q," $of $name $value }}{{ end -}}
            {{ range $index, $host := query (printf "increase(lbd_pauses_total{%s}[1h]) > 2" $of) | sortByLabel "instance" -}}
            {{ if $index }}, {{ end }}{{ $host.Labels.instance }}{{ end }}
          command: lbctl status
          help: /usr/share/doc/lbd/reference/problems.md#host-paused

      # One alert per code. The codes in the list have an alert above.
      - alert: LbdError
        expr: |
          max without (instance, host, hostname, node, severity) (
            lbd_problems_by_code{severity="error", code!~"address-conflict|address-failed|address-not-forwarded|address-silent|address-unowned|api-unreachable|bgp-session|config-map-refused|config-map-rolled-back|conntrack-full|host-not-forwarding|isolated|keys-refused|reload-refused|service-unanswered|token-expired|token-expiring"}
          ) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'lbd reports the error {{ $labels.code }}.'
          description: A host has had an error for five minutes that no other alert covers. Each code has its own alert.
          hosts: >-
            {{ $of := "" }}{{ range $name, $value := $labels }}{{ $of = printf "%s%s=%q," $of $name $value }}{{ end -}}
            {{ range $index, $host := query (printf "lbd_problems_by_code{%s}" $of) | sortByLabel "instance" -}}
            {{ if $index }}, {{ end }}{{ $host.Labels.instance }}{{ end }}
          command: lbctl status
          help: '/usr/share/doc/lbd/reference/problems.md#{{ $labels.code }}'

      # The same host all day, not one after the other.
      - alert: LbdHostDrained
        expr: |
          max without (instance, host, hostname, node) (
            min_over_time(lbd_drained[1d]) and lbd_drained offset 1d
          ) > 0
        labels: { severity: warning }
        annotations:
          summary: 'A host has been drained for a day.'
          description: The same host has been drained for 24 hours.
          hosts: >-
            {{ $of := "" }}{{ range $name, $value := $labels }}{{ $of = printf "%s%s=%q," $of $name $value }}{{ end -}}
            {{ range $index, $host := query (printf "min_over_time(lbd_drained{%[1]s}[1d]) > 0 and lbd_drained{%[1]s} offset 1d" $of) | sortByLabel "instance" -}}
            {{ if $index }}, {{ end }}{{ $host.Labels.instance }}{{ end }}
          command: lbctl undrain
          help: /usr/share/doc/lbd/reference/problems.md#drained
