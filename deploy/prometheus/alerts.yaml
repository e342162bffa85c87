# Alert rules for Prometheus: list this file under `rule_files`. The rules take each `job` for one
# cluster. After a change, run: promtool test rules alerts.test.yaml
groups:
  - name: sunwise
    rules:
      - alert: SunwiseKeysUnavailable
        expr: sunwise_failing_keys_ratio > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Reads, writes or deletes fail for some keys
          description: >-
            {{ $labels.operation | title }}s through {{ $labels.instance }} fail for
            {{ $value | humanizePercentage }} of the keys in at least one bucket. Too many replicas are
            down, full, stalled or resyncing. "sunwise status" names the buckets, the cause and the cure.

      - alert: SunwiseRequestsDegraded
        expr: rate(sunwise_degraded_operations_total[2m]) > 0
        for: 3m
        labels:
          severity: warning
        annotations:
          summary: Reads or writes succeed without a majority of the replicas
          description: >-
            {{ $labels.operation | title }}s through {{ $labels.instance }} are degraded. Reads may be
            old, and a write may be on one disk only. "sunwise status" names the missing nodes. Start
            them.

      - alert: SunwiseDiskFull
        expr: sunwise_disk_full == 1 or max without (shard) (sunwise_shard_write_refusal == 2)
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: The disk of a node is full
          description: >-
            {{ $labels.instance }} refuses writes that add data. Free some space, or delete data.

      - alert: SunwiseDiskStalled
        expr: sunwise_disk_stalled == 1
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: The disk of a node hangs or is very slow
          description: >-
            Requests avoid {{ $labels.instance }} if other replicas can serve them. Check the device,
            and the limits of its volume.

      - alert: SunwiseMemoryFull
        expr: max without (shard) (sunwise_shard_write_refusal == 1)
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: The memory of a node is full
          description: >-
            {{ $labels.instance }} refuses writes that add data. Restart it with more --memory, or
            delete data.

      - alert: SunwiseRequestsFail
        expr: |
          (
            sum without (protocol, operation, result) (rate(sunwise_requests_total{operation!="other", result="server_error"}[5m]))
            + sum without (protocol, operation, result) (rate(sunwise_batch_operations_total{result="server_error"}[5m]))
          ) / (
            sum without (protocol, operation, result) (rate(sunwise_requests_total{operation!="other"}[5m]))
            + sum without (protocol, operation, result) (rate(sunwise_batch_operations_total[5m]))
          ) > 0.01
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: More than 1 % of the operations on a node fail
          description: >-
            {{ $value | humanizePercentage }} of the operations on {{ $labels.instance }} fail. Run
            "sunwise status", and see the error codes in sunwise_request_errors_total.

      # `up` has no label of Sunwise, so this rule finds its jobs by the metrics that they once had.
      - alert: SunwiseScrapeFails
        expr: up == 0 and on (job) last_over_time(sunwise_build_info[7d])
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Prometheus gets no metrics from a node
          description: >-
            No other alert can fire for {{ $labels.instance }}. Start the node, or check the token and
            the certificate authority of the scrape.

      - alert: SunwiseMemberDown
        expr: max by (job) (sum without (state) (sunwise_cluster_members{state!="alive"})) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A member is down, or cut off from another
          description: >-
            The cluster {{ $labels.job }} may not survive another failure. "sunwise status" names the
            member, and says when it will be evicted.

      # With "heal-after off", an operator has chosen to wait.
      - alert: SunwiseHealingWaits
        expr: max by (job) (sum without (reason) (sunwise_evictions_waiting{reason!="off"})) > 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: The cluster cannot heal by itself
          description: >-
            The cluster {{ $labels.job }} does not evict a member that is down, so partitions lack a
            copy until you act. "sunwise status" says why, and what would help. See "Let the cluster
            heal" in the documentation.

      - alert: SunwiseSiteLags
        expr: max by (job, site) (sunwise_site_lag_seconds) > 60
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A site is more than a minute behind the others
          description: >-
            The site {{ $labels.site }} lacks writes of the last {{ $value | humanizeDuration }}. They
            are lost if the site that has them is lost. Check the network, and run "sunwise status".
      - alert: SunwiseDiskFillsUp
        expr: predict_linear(sunwise_disk_free_bytes[6h], 24 * 3600) < 0
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: The disk of a node will be full within a day
          description: Enlarge the disk of {{ $labels.instance }}, add a node, or delete data.

      - alert: SunwiseTablesDamaged
        expr: sum without (shard) (sunwise_shard_tables_damaged) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: A node has damaged tables
          description: >-
            Check the disk of {{ $labels.instance }}, and follow "Repair damaged tables" in the
            documentation.

      - alert: SunwiseRequestsSlow
        expr: |
          histogram_quantile(0.99,
            sum without (protocol, operation) (rate(sunwise_request_duration_seconds_bucket{operation=~"get|put|delete"}[5m]))
          ) > 0.5
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The p99 of gets, puts and deletes on a node is above 500 ms
          description: >-
            The p99 on {{ $labels.instance }} is {{ $value | humanizeDuration }}. Check the processors,
            disks and network of all nodes.

      - alert: SunwiseCompactionBehind
        expr: max without (shard) (sunwise_shard_compaction_debt_ratio) > 0.5
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Compaction does not keep up with the writes
          description: >-
            Writes on {{ $labels.instance }} will slow down. Give it a faster disk, or add a node.

      - alert: SunwiseMovesStalled
        expr: max by (job) (sunwise_cluster_moves_left > 0 and changes(sunwise_cluster_moves_left[15m]) == 0)
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Data should move between nodes, but does not
          description: >-
            {{ $value }} partitions of the cluster {{ $labels.job }} wait. "sunwise status" says why.

      - alert: SunwiseClockOffset
        expr: abs(sunwise_clock_offset_seconds) > 0.2
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The clock of a node differs from the others by more than 200 ms
          description: >-
            Fix NTP on {{ $labels.instance }}. At 500 ms the node stops trusting its clock.

      - alert: SunwiseCertificateExpires
        expr: sunwise_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A certificate expires within 14 days
          description: >-
            Replace the files of the certificate for {{ $labels.use }} on {{ $labels.instance }}. The
            node reads them without a restart.
