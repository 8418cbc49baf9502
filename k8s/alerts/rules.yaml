# After a change run `python -m k8s.alerts`, which writes prometheusrule.yaml.
# Severity: `page` wakes somebody, `ticket` can wait until morning.
# increase() extrapolates to the ends of its range, so a count of N comes out between N and N + 1/2. Limits are therefore N - 1/2.
# It also misses what a new dispatcher has counted before its first scrape. So while a dispatcher is younger than the range,
# its counters are taken as they are.
groups:
- name: aiprod
  rules:
  - alert: AiprodMetricsAbsent
    expr: absent(aiprod_dispatchers)
    for: 3m
    labels:
      severity: page
    annotations:
      summary: 'Prometheus reads no metrics: the API or its database is down, or the key is invalid.'
      runbook: docs/runbook.md#aiprodmetricsabsent
  - alert: AiprodApplicationNotRunning
    expr: min by (application) (aiprod_application_running) == 0
    for: 5m
    labels:
      severity: page
    annotations:
      summary: Application {{ $labels.application }} is not running; its jobs wait.
      runbook: docs/runbook.md#aiprodapplicationnotrunning
  - alert: AiprodNoDispatcher
    expr: max(aiprod_dispatchers) == 0
    for: 2m
    labels:
      severity: page
    annotations:
      summary: No dispatcher answers; jobs are accepted, but nobody works on them.
      runbook: docs/runbook.md#aiprodnodispatcher
  - alert: AiprodHeadIsLost
    expr: min(aiprod_head_silent_seconds) > 30
    for: 1m
    labels:
      severity: page
    annotations:
      summary: Ray's head does not answer; nothing scales or is replaced, and workers end after ten minutes without it.
      runbook: docs/runbook.md#aiprodheadislost
  - alert: AiprodQueueIsOld
    expr: max by (family) (aiprod_queue_oldest_wait_seconds) > 600
    for: 5m
    labels:
      severity: ticket
    annotations:
      summary: A job of {{ $labels.family }} has waited for {{ $value | humanizeDuration }}.
      runbook: docs/runbook.md#aiprodqueueisold
  - alert: AiprodQueueNearlyFull
    expr: sum(max by (family) (aiprod_queue_jobs{status="queued"})) > 0.8 * max(aiprod_queue_limit_jobs)
    for: 2m
    labels:
      severity: page
    annotations:
      summary: '{{ $value }} jobs are queued; at the limit new ones are refused with 429.'
      runbook: docs/runbook.md#aiprodqueuenearlyfull
  - alert: AiprodJobsFail
    expr: |-
      sum by (family) (
        (aiprod_jobs_ended_total{status="failed",reason!~"invalid_.*|not_finite|moderation_blocked"}
          and on (dispatcher) aiprod_dispatcher_uptime_seconds < 900)
        or increase(aiprod_jobs_ended_total{status="failed",reason!~"invalid_.*|not_finite|moderation_blocked"}[15m])
      ) > 0.05 * sum by (family) (
        (aiprod_jobs_ended_total{status!="cancelled"}
          and on (dispatcher) aiprod_dispatcher_uptime_seconds < 900)
        or increase(aiprod_jobs_ended_total{status!="cancelled"}[15m])
      )
    for: 5m
    labels:
      severity: page
    annotations:
      summary: More than one in twenty jobs of {{ $labels.family }} fail, not because of their requests.
      runbook: docs/runbook.md#aiprodjobsfail
  - alert: AiprodAttemptsAreLost
    expr: |-
      sum (
        (aiprod_lease_losses_total{reason="expired"}
          and on (dispatcher) aiprod_dispatcher_uptime_seconds < 900)
        or increase(aiprod_lease_losses_total{reason="expired"}[15m])
      ) > 2.5
    for: 0m
    labels:
      severity: ticket
    annotations:
      summary: '{{ $value | humanize }} leases expired within 15 minutes: dispatchers die or hang.'
      runbook: docs/runbook.md#aiprodattemptsarelost
  - alert: AiprodJobsArePutBack
    expr: |-
      sum by (family) (
        (aiprod_attempts_total{outcome="put_back"}
          and on (dispatcher) aiprod_dispatcher_uptime_seconds < 900)
        or increase(aiprod_attempts_total{outcome="put_back"}[15m])
      ) > 10.5
    for: 5m
    labels:
      severity: ticket
    annotations:
      summary: 'Jobs of {{ $labels.family }} are requeued again and again: a stage, its weights or the artifact store is missing.'
      runbook: docs/runbook.md#aiprodjobsareputback
  - alert: AiprodStageHasNoReplica
    expr: max by (family, stage) (aiprod_stage_replicas) == 0 and on (family, stage) max by (family, stage) (aiprod_stage_jobs{state="queued"})
      > 0
    for: 5m
    labels:
      severity: page
    annotations:
      summary: Jobs wait for {{ $labels.family }}'s {{ $labels.stage }}, which has no replica.
      runbook: docs/runbook.md#aiprodstagehasnoreplica
  - alert: AiprodStageIsTheBottleneck
    expr: histogram_quantile(0.9, sum by (family, stage, le) (rate(aiprod_stage_queued_seconds_bucket[10m]))) > 60
    for: 10m
    labels:
      severity: ticket
    annotations:
      summary: One step in ten waits at least {{ $value | humanizeDuration }} for {{ $labels.family }}'s {{ $labels.stage }}.
      runbook: docs/runbook.md#aiprodstageisthebottleneck
  - alert: AiprodWebhooksGivenUp
    expr: |-
      sum (
        (aiprod_webhook_deliveries_total{result="given_up"}
          and on (dispatcher) aiprod_dispatcher_uptime_seconds < 3600)
        or increase(aiprod_webhook_deliveries_total{result="given_up"}[1h])
      ) > 0
    for: 0m
    labels:
      severity: ticket
    annotations:
      summary: '{{ $value | humanize }} webhook events were given up.'
      runbook: docs/runbook.md#aiprodwebhooksgivenup
  - alert: AiprodWebhooksPileUp
    expr: max(aiprod_webhooks{state="waiting"}) > 100
    for: 15m
    labels:
      severity: ticket
    annotations:
      summary: '{{ $value }} webhook events are waiting for delivery.'
      runbook: docs/runbook.md#aiprodwebhookspileup
  - alert: AiprodKeptStepsOverflow
    expr: max(aiprod_kept_bytes) > 1.5 * max(aiprod_kept_limit_bytes) + 1e9
    for: 30m
    labels:
      severity: ticket
    annotations:
      summary: 'The result cache takes {{ $value | humanize1024 }}B, far above its limit: old steps are not deleted.'
      runbook: docs/runbook.md#aiprodkeptstepsoverflow
  - alert: AiprodJobIsOld
    expr: max by (family) (aiprod_oldest_claimed_job_seconds) > 7200
    for: 5m
    labels:
      severity: ticket
    annotations:
      summary: A job of {{ $labels.family }} was claimed {{ $value | humanizeDuration }} ago, and has not ended.
      runbook: docs/runbook.md#aiprodjobisold
  - alert: AiprodDiskFillsUp
    expr: min by (store) (aiprod_disk_free_bytes < aiprod_disk_reserve_bytes + 0.1 * aiprod_disk_size_bytes
      or (aiprod_disk_free_bytes < 0.4 * aiprod_disk_size_bytes and predict_linear(aiprod_disk_free_bytes[6h], 86400) < aiprod_disk_reserve_bytes))
    for: 15m
    labels:
      severity: ticket
    annotations:
      summary: The disk of the {{ $labels.store }} has {{ $value | humanize }}B free, and nears its reserve.
      runbook: docs/runbook.md#aiproddiskfillsup
  - alert: AiprodDiskIsFull
    expr: min by (store) (aiprod_disk_free_bytes <= aiprod_disk_reserve_bytes)
    for: 1m
    labels:
      severity: page
    annotations:
      summary: The disk of the {{ $labels.store }} has {{ $value | humanize }}B free; new work is refused.
      runbook: docs/runbook.md#aiproddiskisfull
  - alert: AiprodApiIsSlow
    expr: histogram_quantile(0.5, sum by (le) (rate(aiprod_api_seconds_bucket{operation=~"create_video|get_video|list_videos"}[5m]))) > 1
      and sum(rate(aiprod_api_seconds_count{operation=~"create_video|get_video|list_videos"}[5m])) > 1
    for: 5m
    labels:
      severity: page
    annotations:
      summary: Half of the requests that create or poll videos take over {{ $value | humanizeDuration }}.
      runbook: docs/runbook.md#aiprodapiisslow
  - alert: AiprodRequestsAreRefused
    expr: sum by (reason) (rate(aiprod_api_refusals_total[5m])) > 1
    for: 15m
    labels:
      severity: ticket
    annotations:
      summary: '{{ $value | humanize }} requests a second are refused as {{ $labels.reason }}.'
      runbook: docs/runbook.md#aiprodrequestsarerefused
