# What somebody should know of without looking. For Prometheus: `rule_files: [alerts.yaml]`, with the members as one job
# whose name has "cstore" in it; prometheus.yaml beside this file is an example. Tested by alerts_test.yaml.
#
# "critical" wakes somebody: applications notice, or will with the next fault. "warning" is for working hours.
groups:
  - name: cstore
    rules:
      - alert: CstoreNoLeader
        expr: count by (job) (up{job=~".*cstore.*"}) unless on (job) sum by (job) (cstore_is_primary) > 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }}: nobody leads, so nothing can be written"
          description: >-
            A majority of the members is needed. Start those that are down; `cstore status` and the members' logs say what
            they wait for.

      - alert: CstoreMemberDown
        expr: up{job=~".*cstore.*"} == 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: >-
            The others go on as long as they are a majority. Look at its log (journalctl -u cstore). If the machine is lost,
            start another on an empty directory and remove this one: `cstore member remove`.

      - alert: CstoreMemberRestarts
        expr: resets(cstore_uptime_seconds[30m]) > 2
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} started {{ $value }} times within half an hour"
          description: Its log says why it ended each time; a bad disk or too little memory are the usual causes.

      - alert: CstoreMembersCutOff
        expr: min by (job, instance) (cstore_peer_connected) == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has no connection to one of the other members"
          description: "`cstore status` names it and the reason: a machine that is down, a network, a certificate, a secret."

      - alert: CstoreLeaderChanges
        expr: sum by (job) (increase(cstore_elections_won_total[30m])) > 4
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} changed its leader {{ printf \"%.0f\" $value }} times within half an hour"
          description: >-
            Members lose sight of each other: busy processors, slow disks or the network between them. The log of each says
            why it stepped down or asked for votes.

      - alert: CstoreLag
        expr: >-
          max by (job) (cstore_commit_index) - on (job) group_right () max by (job, instance) (cstore_applied_index) > 50000
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is {{ $value }} entries behind"
          description: >-
            It could not take over at once. A member that was away catches up by itself; one that stays behind has a slower
            disk or processor than the others, or shares them.

      - alert: CstoreSlowWrites
        expr: >-
          histogram_quantile(0.99, sum by (job, instance, le) (rate(cstore_replication_seconds_bucket[5m]))) > 0.25
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }}: one write in a hundred takes more than {{ $value | humanizeDuration }} to be safe"
          description: >-
            A majority has to have it on disk. Look for a slow disk (the log can have one of its own), a slow network, or more
            writes than the members can take.

      - alert: CstoreOverload
        expr: >-
          cstore_memory_used_bytes{part!~"block_cache|entry_cache"} / cstore_memory_limit_bytes > 0.9
          or cstore_engine_level_0_runs > 20
          or rate(cstore_connections_refused_total[5m]) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has more work than it can take{{ with $labels.part }} ({{ . }}){{ end }}"
          description: >-
            Clients are slowed down or refused. Give it more memory (--memory), a faster disk or more connections
            (--connections-max), or find out who asks for so much: `db.currentOp()`, slow operations in its log.

      - alert: CstoreDiskFull
        expr: cstore_disk_full == 1
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }}: the disk is full"
          description: >-
            It takes no more writes; the others go on while they have space. Free some or grow the volume: it goes on by
            itself.

      - alert: CstoreDiskNearlyFull
        expr: >-
          cstore_disk_free_bytes / cstore_disk_bytes < 0.1
          or (cstore_disk_free_bytes / cstore_disk_bytes < 0.4 and predict_linear(cstore_disk_free_bytes[6h], 86400) < 0)
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }}: {{ $value | humanizePercentage }} of the disk are free, or less than a day is left"
          description: Grow the volume, or look at what takes the space with `cstore status`.

      - alert: CstoreLogDiskNearlyFull
        expr: cstore_log_disk_free_bytes < 2 * 1024 ^ 3
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }}: {{ $value | humanize1024 }}B are free where the log is written"
          description: The log of members that are away, and of an archive that fails, is kept up to 4 GiB.

      - alert: CstoreArchiveFailing
        expr: cstore_archive_failing == 1 or cstore_archive_gap == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} does not archive the log"
          description: >-
            A restore could not reach the present. `cstore status` says why. After a gap, take a new backup: `cstore backup`.

      - alert: CstoreDamage
        expr: cstore_damaged_bytes > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} met damaged files and put them aside"
          description: >-
            It repaired itself from the other members. Have a look at the disk, then delete damaged-* in its data directory.

      - alert: CstoreCertificateEnds
        expr: cstore_certificate_expires_seconds - time() < 14 * 86400
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }}: the certificate ends in {{ $value | humanizeDuration }}"
          description: Put a new one in its place; the member reads it by itself.
