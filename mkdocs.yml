# The site of the manual: `bin/docs`.
site_name: zkv
site_description: zkv is a sharded, replicated key-value store over ZeroMQ, with documents, tasks and a cache for Python applications.
site_dir: build/site
use_directory_urls: false

theme:
  name: material
  font: false # the browser needs no network
  features: [navigation.sections, navigation.footer, content.code.copy, search.highlight, toc.follow]
  palette:
    - { media: "(prefers-color-scheme: light)", scheme: default }
    - { media: "(prefers-color-scheme: dark)", scheme: slate }

extra_javascript: [assets/mermaid.min.js] # bin/docs fetches it

plugins:
  - meta # applies the .meta.yml of a folder to its pages
  - search:
      separator: '[\s\-,:!=\[\]()"`/.]+'

markdown_extensions:
  - pymdownx.highlight
  - pymdownx.superfences:
      custom_fences:
        - name: mermaid
          class: mermaid
          format: !!python/name:pymdownx.superfences.fence_code_format
  - toc: { permalink: true }

validation:
  omitted_files: warn
  unrecognized_links: warn
  anchors: warn

nav:
  - Home: README.md
  - Start:
      - start/getting-started.md
      - start/interfaces.md
      - start/non-goals.md
  - Build an app:
      - guides/app.md
      - guides/models.md
      - guides/transactions.md
      - guides/tasks.md
      - guides/workers.md
      - guides/caching.md
      - guides/testing-programs.md
      - guides/chaos.md
      - guides/shop.md
      - guides/tenants.md
      - guides/reports.md
      - guides/watching.md
      - guides/attachments.md
      - guides/erasing.md
      - guides/changing-an-app.md
      - guides/jobs.md
      - guides/documents.md
      - guides/document-queries.md
  - The layer below:
      - guides/python.md
      - guides/tables.md
      - guides/queues.md
      - guides/ttl-and-locks.md
      - guides/changefeeds.md
  - Other clients:
      - guides/redis.md
      - guides/redis-guarantees.md
      - guides/redis-features.md
      - guides/redis-scripts.md
      - guides/mongodb.md
      - guides/mongodb-reads.md
      - guides/change-streams.md
      - guides/http.md
  - Operate:
      - operate/deploy.md
      - operate/checklist.md
      - operate/processes.md
      - operate/networks.md
      - operate/kubernetes.md
      - operate/gateways.md
      - operate/cores.md
      - operate/security.md
      - operate/settings.md
      - operate/monitor.md
      - operate/load.md
      - operate/console.md
      - operate/cluster.md
      - operate/leaders.md
      - operate/tenants.md
      - operate/backup.md
      - operate/restore.md
      - operate/point-in-time.md
      - operate/standby.md
      - operate/import.md
      - operate/upgrade.md
      - operate/troubleshooting.md
      - operate/emergencies.md
      - operate/total-loss.md
      - operate/performance.md
      - operate/capacity.md
  - Course and tour:
      - start/course.md
      - start/course-questions.md
      - start/course-code.md
      - start/course.es.md
      - start/course-questions.es.md
      - start/course-code.es.md
      - start/tour.md
      - start/tour.es.md
  - Reference:
      - reference/python.md
      - reference/cli.md
      - reference/redis-commands.md
      - reference/mongodb-commands.md
      - reference/http-routes.md
      - reference/compatibility.md
      - reference/special-cases.md
      - reference/limits.md
      - reference/metrics.md
  - Internals:
      - internals/glossary.md
      - internals/architecture.md
      - internals/storage.md
      - internals/redis.md
      - internals/documents.md
      - internals/cold-reads.md
      - internals/rebalancing.md
      - internals/derived-data.md
      - internals/copies.md
      - internals/decisions.md
      - internals/invariants.md
      - Rules:
          - internals/rules/replication.md
          - internals/rules/requests.md
          - internals/rules/shards.md
          - internals/rules/transactions.md
          - internals/rules/tables.md
          - internals/rules/commit-times.md
          - internals/rules/election-times.md
          - internals/rules/recovery.md
          - internals/rules/caches-and-queues.md
          - internals/rules/tasks.md
          - internals/rules/gateways.md
          - internals/rules/documents.md
          - internals/rules/redis.md
          - internals/rules/backups.md
          - internals/rules/tenants.md
          - internals/rules/roles.md
          - internals/rules/reports.md
          - internals/rules/copies.md
      - internals/time-outs.md
      - internals/protocol.md
      - internals/testing.md
      - internals/simulator.md
