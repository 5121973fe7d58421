# Alert rules for Prometheus, over the figures of `apelora worker` (port 9642) and `apelora server` (/metrics).
#
# Scrape every worker and every server, at least every 30 s. The rules are for one deployment; with several behind one
# Prometheus, add the label that tells them apart to each `by (...)` and `on (...)`. What to do about each alert:
# docs/runbooks/night.md. Checked by `scripts/test alerts`. The advice in the descriptions is that of docs/status.md and
# docs/reasons.md, word for word.
groups:
  - name: apelora-fencing
    rules:
      # The verdict of `apelora status`. These two rules are enough to be told; the others name the cause.
      - alert: ApeloraPersonNeeded
        expr: max(apelora_cluster_verdict == 2 and apelora_cluster_needs_person == 1)
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Something is down, and Apelora needs a person"
          description: "`apelora status` says what is down and what to do."

      - alert: ApeloraAtRisk
        expr: max(apelora_cluster_verdict != 2 and apelora_cluster_needs_person == 1)
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "The cluster is not known to survive the loss of any one server"
          description: "`apelora status` names each cause, and the next command."

      - alert: ApeloraMemberFenced
        expr: sum by (kind) (increase(apelora_fence_proofs_total[10m])) > 0
        labels:
          severity: warning
        annotations:
          summary: "A member of the cluster was proven off ({{ $labels.kind }})"
          description: "Its movable instances may now start elsewhere. `apelora member list` shows which member it is, and `apelora audit list --newest-first --limit 20` shows why."

      - alert: ApeloraMayRunTwice
        expr: sum(increase(apelora_recovery_may_run_twice_total[15m])) > 0
        labels:
          severity: critical
        annotations:
          summary: "DANGER: an instance may run on two servers at once, which destroys its data"
          description: "The log of the worker that leads names the server and its instances (kind may_run_twice). A stop through the cluster would end the new copy, and leave the old one. Switch that server off now, or reboot it. If you are sure that no copy runs there: `apelora member dismiss MEMBER`."

      - alert: ApeloraAnotherFellSilent
        expr: sum(increase(apelora_fence_proofs_withdrawn_total{reason="another_fell_silent"}[15m])) > 0
        labels:
          severity: critical
        annotations:
          summary: "Another member fell silent when one was switched off: that BMC may have switched the wrong server"
          description: "Nothing more is restarted for it, and both BMCs are not trusted. `apelora member list` names them. Look at both servers. Correct the BMC map, then `apelora bmc trust MEMBER --reason TEXT` for both; if this one is off, confirm it by hand."

      # From the control plane, which asks the database: true whichever worker leads.
      - alert: ApeloraRestartsWait
        expr: max(apelora_cluster_members_restarts_wait) > 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "A member is proven off, and its instances do not restart until somebody does something"
          description: "`apelora member list` names the member, what its instances wait for, and what to do."

      - alert: ApeloraPowerOffFailed
        expr: sum(increase(apelora_bmc_power_offs_total{outcome="failed"}[15m])) > 0
        labels:
          severity: critical
        annotations:
          summary: "A member was, or may have been, switched off, and is not proven off"
          description: "Nothing starts elsewhere before it is proven off. `apelora member list` names it. See whether the member is off; confirm it by hand if so."

      # From the control plane, too.
      - alert: ApeloraMemberNotProvenOff
        expr: max(apelora_cluster_members_unproven - apelora_cluster_members_locked_offline) > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "A member has been Offline for over 5 minutes and is not proven off"
          description: "Its instances do not start elsewhere. `apelora member list` names it. `apelora fence explain MEMBER` says what stands in the way."

      # Why. Refusals are audited when they change and every ten minutes while they last.
      - alert: ApeloraFencingRefused
        expr: |
          sum by (reason) (increase(apelora_fence_refusals_total{reason!~"offline_too_short|another_in_progress|already_in_progress|already_fenced|person_confirmed"}[12m])) > 0
            and on () max(apelora_cluster_members_unproven - apelora_cluster_members_locked_offline) > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "Switching a member off has been refused for over 5 minutes: {{ $labels.reason }}"
          description: "docs/reasons.md says what {{ $labels.reason }} means and what to do."

      # A reboot under a lock is planned work. If instances wait longer, ApeloraPersonNeeded fires too.
      - alert: ApeloraLockedMemberOffline
        expr: max(apelora_cluster_members_locked_offline) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "A member is Offline, and a power lock keeps it from being switched off"
          description: "Its instances do not start elsewhere before it is proven off. `apelora member list` says who works on it. Ask who works there. If nobody does, and it is not booting: `apelora member work stop MEMBER --switch-off`. Another person's lock also needs `--note TEXT`."

      # At once: the member is switched off when its time has passed.
      - alert: ApeloraMemberStillRuns
        expr: max(apelora_cluster_members_still_running) > 0
        labels:
          severity: critical
        annotations:
          summary: "A member is Offline in the cluster, but its server still runs"
          description: "It is left on for a limited time. `apelora member list` names it and says for how long. Look at the cluster's daemon on the member. It may be switched off when the limit has passed; for longer work: `apelora member work start MEMBER --reason TEXT`."

      - alert: ApeloraInstancesWaitForBoot
        expr: max(apelora_cluster_members_boot_awaited) > 0
        labels:
          severity: critical
        annotations:
          summary: "Instances are down while their member may be booting"
          description: "`apelora member list` names the member and says how long Apelora waits. Wait until it is Online or its boot time has run out. If it hangs: `apelora member end-boot MEMBER --reason TEXT`."

      - alert: ApeloraPlannedWorkOverdue
        expr: max(apelora_cluster_members_work_overdue) > 0
        labels:
          severity: warning
        annotations:
          summary: "Planned work on a member should be over, and its power is still locked"
          description: "If it fails, it is not switched off. `apelora member list` says who works on it. Ask who works there. `apelora member work stop MEMBER` ends the lock, and `apelora member work start MEMBER --reason TEXT --until TIME` extends it, if its holder runs them. Others end it with `--note TEXT`."

      # Only the worker that leads reads BMCs; what another one remembers is old.
      - alert: ApeloraBmcCheckFailing
        expr: apelora_bmc_check_success == 0 and on (job, instance) apelora_supervisor_leader == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The BMC of {{ $labels.member }} could not be used to switch it off"
          description: "`apelora member show {{ $labels.member }}` says what is wrong; `apelora bmc check {{ $labels.member }}` on the worker's host tries it."

      - alert: ApeloraBmcNotChecked
        expr: |
          time() - apelora_bmc_last_check_timestamp_seconds > 3600
            and on (job, instance) apelora_supervisor_leader == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The BMC of {{ $labels.member }} has not been read for over an hour"
          description: "Each is read at least every 15 minutes in idle time. Look at the worker's log, and try the BMC on its host."

      - alert: ApeloraBmcCertificateEnds
        expr: |
          apelora_bmc_certificate_end_timestamp_seconds - time() < 30 * 86400
            and on (job, instance) apelora_supervisor_leader == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The certificate of the BMC of {{ $labels.member }} ends within 30 days"
          description: "The server cannot be switched off over Redfish after the end of that certificate. Renew it."

      - alert: ApeloraMemberDistrusted
        expr: max(apelora_cluster_members_distrusted) > 0
        labels:
          severity: critical
        annotations:
          summary: "A member's BMC is not trusted: its behaviour contradicts what the cluster reported"
          description: "It may be the BMC of another server. `apelora member list` names the member. Check cables, address and UUID, then `apelora bmc trust MEMBER --reason TEXT`."

      - alert: ApeloraOtherHardware
        expr: max(apelora_cluster_members_other_hardware) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "The BMC map names the hardware of another server for a member"
          description: "That member is not switched off if it fails. `apelora member list` names it. Correct this member's entry in the BMC map; `apelora bmc check` prints both UUIDs. Until then nothing is sent to that BMC and its readings are ignored."

      - alert: ApeloraBmcMapInvalid
        expr: min by (job, instance) (apelora_fence_mapping_valid) == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The BMC map of {{ $labels.instance }} is invalid as a whole: nothing is switched off"
          description: "`apelora settings show` names the entry. Correct the entry that the worker's log names; `apelora bmc check` shows it too."

      - alert: ApeloraNoLeader
        expr: (max(apelora_supervisor_leader) < 1 or absent(apelora_supervisor_leader)) unless max(apelora_cluster_exists) == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "No worker leads: no failed server is noticed"
          description: "The workers are stopped, or cannot renew the leader lease in the database. See `systemctl status apelora-worker`."

      - alert: ApeloraStatusStale
        expr: max(apelora_cluster_status_age_seconds) > 30
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The status that the control plane shows is {{ $value | humanizeDuration }} old"
          description: "No worker leads, or the one that leads makes no passes. `apelora member list` begins with who leads."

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

      - alert: ApeloraHoldsCleared
        expr: sum(increase(apelora_maintenance_flags_raised_total[15m])) > 20
        labels:
          severity: warning
        annotations:
          summary: "Something keeps clearing the maintenance of nodes that people hold"
          description: "Apelora sets the flags again each time. `apelora audit list --action maintenance.reconciled --newest-first --limit 20` names the nodes."

      - alert: ApeloraHoldOverdue
        expr: sum(max by (type) (apelora_maintenance_entries_overdue{scope="system"})) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} holds of operators are past their planned end"
          description: "`apelora node maintenance list --all-nodes --overdue` names them and their authors. Ask whether the work has ended."

      # A legal hold is meant to last.
      - alert: ApeloraHoldForgotten
        expr: max(apelora_maintenance_oldest_entry_age_seconds{type!="legal_hold"}) > 90 * 86400
        labels:
          severity: warning
        annotations:
          summary: "A node has been out of service for more than 90 days"
          description: "`apelora node maintenance list --all-nodes --older-than 90d` names the entries and their authors."
