name: Bug report
description: Wardlock or one of its clients does not do what the manual says.
labels: [bug]
body:
  - type: markdown
    attributes:
      value: Do not report a vulnerability here. Use **Report a vulnerability** on this repository's Security tab.
  - type: textarea
    id: what
    attributes:
      label: What happened?
      description: Say what you did, what you expected, and what happened instead. Give the time in UTC, and the exact error.
    validations:
      required: true
  - type: input
    id: versions
    attributes:
      label: Versions
      description: The output of `wardlock --version`, how you installed it, and your client library with its version.
    validations:
      required: true
  - type: textarea
    id: bundle
    attributes:
      label: Support bundle
      description: >-
        Run `wardlock support-bundle` on each node that misbehaves, and attach the files. It works while the cluster is down.
        Read each file first: secrets and lock names are redacted, but host names and addresses are not.
        `deploy/SUPPORT.md` has the commands for Kubernetes.
