# Alert rules for Prometheus, over the figures of `apelora worker` (port 9642) and `apelora server` (/metrics).
#
# Scrape every worker and every server, at least every 30 s. The rules are for one deployment; with several behind one
# Prometheus, add the label that tells them apart to each `by (...)` and `on (...)`. Checked by
# `scripts/test alerts`. The advice in the descriptions is that of docs/status.md and docs/reasons.md, word for word.
#
# Each `runbook_url` begins with the external label `apelora_url`. Set that in prometheus.yml to the address at which
# operators reach Apelora, without a final slash, or replace it here.
groups:
  - name: apelora-fencing
    rules:
      # The result of `apelora status`. These two rules are enough to be notified; the others name the cause.
      - alert: ApeloraPersonNeeded
        expr: max(apelora_cluster_verdict == 2 and apelora_cluster_needs_person == 1)
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Something is down, and action is required"
          description: "`apelora status` says what is down and what to do."
          runbook_url: "{{ $externalLabels.apelora_url }}/ui/docs/runbooks/night#first-look"

      - alert: ApeloraAtRisk
        expr: max(apelora_cluster_verdict != 2 and apelora_cluster_needs_person == 1)
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "The cluster is not known to survive the loss of any one server"
          description: "`apelora status` names each cause, and the next command."
          runbook_url: "{{ $externalLabels.apelora_url }}/ui/docs/runbooks/night#a-running-server-is-not-protected"

      - alert: ApeloraMemberFenced
        expr: sum by (kind) (increase(apelora_fence_proofs_total[10m])) > 0
        labels:
          severity: warning
        annotations:
          summary: "A member of the cluster was fenced ({{ $labels.kind }})"
          description: "Its movable instances may now start on other servers. `apelora member list` shows which member it is, and `apelora audit list --newest-first --limit 20` shows why."
          runbook_url: "{{ $externalLabels.apelora_url }}/ui/docs/runbooks/night#bring-a-failed-server-back"

      - alert: ApeloraMayRunTwice
        expr: sum(increase(apelora_recovery_may_run_twice_total[15m])) > 0
        labels:
          severity: critical
        annotations:
          summary: "DANGER: an instance may run on two servers at once, which destroys its data"
          description: "The log of the worker that leads names the server and its instances (kind may_run_twice). A stop through the cluster would end the new copy, and leave the old one. Power off that server now, or reboot it. If you are sure that no copy runs there: `apelora member dismiss MEMBER`."
          runbook_url: "{{ $externalLabels.apelora_url }}/ui/docs/runbooks/night#danger-an-instance-may-run-twice"

      - alert: ApeloraAnotherFellSilent
        expr: sum(increase(apelora_fence_proofs_withdrawn_total{reason="another_fell_silent"}[15m])) > 0
        labels:
          severity: critical
        annotations:
          summary: "Another member became unreachable when one was powered off: that BMC may have powered off the wrong server"
          description: "Nothing more is restarted for it, and both BMCs are not trusted. `apelora member list` names them. Check both servers. Correct the BMC map, then `apelora bmc trust MEMBER --reason TEXT` for both; if this one is off, confirm it manually."
          runbook_url: "{{ $externalLabels.apelora_url }}/ui/docs/runbooks/night#the-wrong-server-was-switched-off"

      # From the control plane, which asks the database: true whichever worker leads.
      - alert: ApeloraRestartsWait
        expr: max(apelora_cluster_members_restarts_wait) > 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "A member is fenced, and its instances do not restart until an operator acts"
          description: "`apelora member list` names the member, what its instances wait for, and what to do."
          runbook_url: "{{ $externalLabels.apelora_url }}/ui/docs/runbooks/night#first-look"

      - alert: ApeloraPowerOffFailed
        expr: sum(increase(apelora_bmc_power_offs_total{outcome="failed"}[15m])) > 0
        labels:
          severity: critical
        annotations:
          summary: "A member was, or may have been, powered off, and is not fenced"
          description: "Nothing starts on other servers before it is fenced. `apelora member list` names it. See whether the member is off; confirm it manually if so."
          runbook_url: "{{ $externalLabels.apelora_url }}/ui/docs/runbooks/night#a-member-is-silent-and-not-proven-off"

      # From the control plane, too.
      - alert: ApeloraMemberNotProvenOff
        expr: max(apelora_cluster_members_unproven - apelora_cluster_members_locked_offline) > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "A member has been Offline for over 5 minutes and is not fenced"
          description: "Its instances do not start on other servers. `apelora member list` names it. `apelora fence explain MEMBER` shows what blocks fencing."
          runbook_url: "{{ $externalLabels.apelora_url }}/ui/docs/runbooks/night#a-member-is-silent-and-not-proven-off"

      # Why. Refusals are audited when they change and every ten minutes while they last.
      - alert: ApeloraFencingRefused
        expr: |
          sum by (reason) (increase(apelora_fence_refusals_total{reason!~"offline_too_short|another_in_progress|already_in_progress|already_fenced|person_confirmed"}[12m])) > 0
            and on () max(apelora_cluster_members_unproven - apelora_cluster_members_locked_offline) > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "Fencing a member has been refused for over 5 minutes: {{ $labels.reason }}"
          description: "docs/reasons.md says what {{ $labels.reason }} means and what to do."
          runbook_url: "{{ $externalLabels.apelora_url }}/ui/docs/runbooks/night#a-member-is-silent-and-not-proven-off"

      # A reboot under a lock is planned work. If instances wait longer, ApeloraPersonNeeded fires too.
      - alert: ApeloraLockedMemberOffline
        expr: max(apelora_cluster_members_locked_offline) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "A member is Offline, and a power lock keeps it from being powered off"
          description: "Its instances do not start on other servers before it is fenced. `apelora member list` says who works on it. If nobody works there, and it is not booting: `apelora member work stop MEMBER --switch-off`. Another user's lock also needs `--note TEXT`."
          runbook_url: "{{ $externalLabels.apelora_url }}/ui/docs/runbooks/planned-work#somebody-elses-lock"

      # At once: the member is switched off when its time has passed.
      - alert: ApeloraMemberStillRuns
        expr: max(apelora_cluster_members_still_running) > 0
        labels:
          severity: critical
        annotations:
          summary: "A member is Offline in the cluster, but its server still runs"
          description: "It is left powered on for a limited time. `apelora member list` names it and says for how long. Check the cluster's daemon on the member. It may be powered off when the limit has passed; for longer work: `apelora member work start MEMBER --reason TEXT`."
          runbook_url: "{{ $externalLabels.apelora_url }}/ui/docs/runbooks/night#a-member-is-offline-but-still-runs"

      - alert: ApeloraInstancesWaitForBoot
        expr: max(apelora_cluster_members_boot_awaited) > 0
        labels:
          severity: critical
        annotations:
          summary: "Instances are down while their member may be booting"
          description: "`apelora member list` names the member and says how long Apelora waits. Wait until it is Online or its boot time has run out. If it hangs: `apelora member end-boot MEMBER --reason TEXT`."
          runbook_url: "{{ $externalLabels.apelora_url }}/ui/docs/runbooks/night#what-each-alert-means"

      - alert: ApeloraPlannedWorkOverdue
        expr: max(apelora_cluster_members_work_overdue) > 0
        labels:
          severity: warning
        annotations:
          summary: "Planned maintenance on a member should be over, and its power is still locked"
          description: "If it fails, it is not powered off. `apelora member list` says who works on it. `apelora member work stop MEMBER` ends the lock, and `apelora member work start MEMBER --reason TEXT --until TIME` extends it, if its holder runs them. Others end it with `--note TEXT`."
          runbook_url: "{{ $externalLabels.apelora_url }}/ui/docs/runbooks/planned-work#somebody-elses-lock"

      # Only the worker that leads reads BMCs; what another one remembers is old.
      - alert: ApeloraBmcCheckFailing
        expr: apelora_bmc_check_success == 0 and on (job, instance) apelora_supervisor_leader == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The BMC of {{ $labels.member }} could not be used to power it off"
          description: "`apelora member show {{ $labels.member }}` says what is wrong; `apelora bmc check {{ $labels.member }}` on the worker's host tries it."
          runbook_url: "{{ $externalLabels.apelora_url }}/ui/docs/bmcs#check-the-bmcs"

      - alert: ApeloraBmcNotChecked
        expr: |
          time() - apelora_bmc_last_check_timestamp_seconds > 3600
            and on (job, instance) apelora_supervisor_leader == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The BMC of {{ $labels.member }} has not been read for over an hour"
          description: "Each is read at least every 15 minutes in idle time. Check the worker's log, and try the BMC on its host."
          runbook_url: "{{ $externalLabels.apelora_url }}/ui/docs/bmcs#check-the-bmcs"

      - alert: ApeloraBmcCertificateEnds
        expr: |
          apelora_bmc_certificate_end_timestamp_seconds - time() < 30 * 86400
            and on (job, instance) apelora_supervisor_leader == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The certificate of the BMC of {{ $labels.member }} ends within 30 days"
          description: "The server cannot be powered off over Redfish after the end of that certificate. Renew it."
          runbook_url: "{{ $externalLabels.apelora_url }}/ui/docs/security#what-expires"

      - alert: ApeloraMemberDistrusted
        expr: max(apelora_cluster_members_distrusted) > 0
        labels:
          severity: critical
        annotations:
          summary: "A member's BMC is not trusted: its behaviour contradicts what the cluster reported"
          description: "It may be the BMC of another server. `apelora member list` names the member. Check cables, address and UUID, then `apelora bmc trust MEMBER --reason TEXT`."
          runbook_url: "{{ $externalLabels.apelora_url }}/ui/docs/runbooks/night#a-bmc-belongs-to-another-server"

      - alert: ApeloraOtherHardware
        expr: max(apelora_cluster_members_other_hardware) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "The BMC map names the hardware of another server for a member"
          description: "That member is not powered off if it fails. `apelora member list` names it. Correct this member's entry in the BMC map; `apelora bmc check` prints both UUIDs. Until then nothing is sent to that BMC and its readings are ignored."
          runbook_url: "{{ $externalLabels.apelora_url }}/ui/docs/runbooks/night#a-bmc-belongs-to-another-server"

      - alert: ApeloraBmcMapInvalid
        expr: min by (job, instance) (apelora_fence_mapping_valid) == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The BMC map of {{ $labels.instance }} is invalid as a whole: nothing is powered off"
          description: "`apelora settings show` names the entry. Correct the entry that the worker's log names; `apelora bmc check` shows it too."
          runbook_url: "{{ $externalLabels.apelora_url }}/ui/docs/runbooks/night#what-each-alert-means"

      - alert: ApeloraNoLeader
        expr: (max(apelora_supervisor_leader) < 1 or absent(apelora_supervisor_leader)) unless max(apelora_cluster_exists) == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "No worker leads: no failed server is noticed"
          description: "The workers are stopped, or cannot renew the leader lease in the database. See `systemctl status apelora-worker`."
          runbook_url: "{{ $externalLabels.apelora_url }}/ui/docs/runbooks/night#no-worker-leads"

      - alert: ApeloraStatusStale
        expr: max(apelora_cluster_status_age_seconds) > 30
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The status that the control plane shows is {{ $value | humanizeDuration }} old"
          description: "No worker leads, or the one that leads makes no passes. `apelora member list` begins with who leads."
          runbook_url: "{{ $externalLabels.apelora_url }}/ui/docs/runbooks/night#no-worker-leads"

  - name: apelora-maintenance
    rules:
      # Servers read this from the database, so the alert also works if none of them repairs nodes.
      - alert: ApeloraHoldOutOfForce
        expr: max(apelora_maintenance_holds_without_flag) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value }} nodes are in service although somebody holds them"
          description: "Another service cleared their maintenance flags, and no Apelora server sets them again. `apelora db status` names the nodes, and the command that repairs them."
          runbook_url: "{{ $externalLabels.apelora_url }}/ui/docs/runbooks/night#what-each-alert-means"

      - alert: ApeloraHoldsCleared
        expr: sum(increase(apelora_maintenance_flags_raised_total[15m])) > 20
        labels:
          severity: warning
        annotations:
          summary: "Something keeps clearing the maintenance of nodes that people hold"
          description: "Apelora sets the flags again each time. `apelora audit list --action maintenance.reconciled --newest-first --limit 20` names the nodes."
          runbook_url: "{{ $externalLabels.apelora_url }}/ui/docs/beside-ironic#programs-that-end-maintenance"

      - alert: ApeloraHoldOverdue
        expr: sum(max by (type) (apelora_maintenance_entries_overdue{scope="system"})) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} holds of operators are past their planned end"
          description: "`apelora node maintenance list --all-nodes --overdue` names them and their authors. Ask whether the work has ended."
          runbook_url: "{{ $externalLabels.apelora_url }}/ui/docs/holds#find-forgotten-holds"

      # A legal hold is meant to last.
      - alert: ApeloraHoldForgotten
        expr: max(apelora_maintenance_oldest_entry_age_seconds{type!="legal_hold"}) > 90 * 86400
        labels:
          severity: warning
        annotations:
          summary: "A node has been out of service for more than 90 days"
          description: "`apelora node maintenance list --all-nodes --older-than 90d` names the entries and their authors."
          runbook_url: "{{ $externalLabels.apelora_url }}/ui/docs/holds#find-forgotten-holds"
