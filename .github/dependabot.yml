# The etcd and Redis libraries in .ci/tests are left out: the manual names the versions that they test.
version: 2
updates:
  - package-ecosystem: cargo
    directory: /
    schedule: { interval: weekly }
    groups:
      # These crates compile only with each other's exact version.
      openraft: { patterns: ["openraft*"] }
      minor: { update-types: [minor, patch] }
  - package-ecosystem: github-actions
    directories: [/, /.github/actions/setup]
    schedule: { interval: monthly }
    groups:
      actions: { patterns: ["*"] }
  - package-ecosystem: gomod
    directories: [/router/clients/go, /router/clients/go/kubelock]
    schedule: { interval: monthly }
    groups:
      minor: { update-types: [minor, patch] }
  - package-ecosystem: maven
    directory: /router/clients/java
    schedule: { interval: monthly }
    groups:
      minor: { update-types: [minor, patch] }
  - package-ecosystem: npm
    directories: [/router/clients/typescript, /router/tests/console]
    schedule: { interval: monthly }
    versioning-strategy: increase-if-necessary
    groups:
      minor: { update-types: [minor, patch] }
  - package-ecosystem: pip
    directories: [/router/clients/python, /deploy/release, /.ci/lint]
    schedule: { interval: monthly }
    versioning-strategy: increase-if-necessary
    groups:
      minor: { update-types: [minor, patch] }
