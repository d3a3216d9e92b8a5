name: Bug report
description: lbd does not work as the manual says
labels: [bug]
body:
  - type: markdown
    attributes:
      value: |
        Do not report a vulnerability here: `SECURITY.md` has the address.

        `lbctl doctor` finds many causes, and `lbctl explain` says why a Service's VIP does not answer.
  - type: textarea
    id: problem
    attributes:
      label: What happened
      description: What did you do, what did you expect, and what happened instead? Give the time, and the Service or VIP.
    validations:
      required: true
  - type: textarea
    id: bundle
    attributes:
      label: Support bundle
      description: >-
        Run `lbctl support-bundle` as root on the affected host and on a healthy one, and attach both archives.
        It also works when lbd is not running. Keys, tokens and passwords are redacted, but names and addresses remain,
        and everyone can download attachments: review the archives first. If you cannot share them, say so.
    validations:
      required: true
  - type: textarea
    id: version
    attributes:
      label: Version
      description: The output of `lbctl version`.
      render: text
    validations:
      required: true
  - type: textarea
    id: environment
    attributes:
      label: Environment
      value: |
        - Kubernetes distribution and version:
        - CNI, and kube-proxy's mode:
        - Linux distribution:
        - Installed with (apt, dnf, Helm, tarball, sysext):
        - Layer 2 or routed VIPs, and the router:
