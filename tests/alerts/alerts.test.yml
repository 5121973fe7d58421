# Run by `promtool test rules`; each group of series is a night of its own.
rule_files:
  - ../../docs/alerts.yml
evaluation_interval: 30s

tests:
  - name: a quiet night
    interval: 30s
    external_labels: {apelora_url: "https://apelora.example.org"}
    input_series:
      - {series: 'apelora_supervisor_leader{job="worker", instance="w1"}', values: '1x120'}
      - {series: 'apelora_supervisor_leader{job="worker", instance="w2"}', values: '0x120'}
      - {series: 'apelora_cluster_status_age_seconds{job="server", instance="c1"}', values: '3x120'}
      - {series: 'apelora_cluster_members_unproven{job="server", instance="c1"}', values: '0x120'}
      - {series: 'apelora_cluster_members_distrusted{job="server", instance="c1"}', values: '0x120'}
      - {series: 'apelora_cluster_members_locked_offline{job="server", instance="c1"}', values: '0x120'}
      - {series: 'apelora_cluster_members_work_overdue{job="server", instance="c1"}', values: '0x120'}
      - {series: 'apelora_cluster_members_other_hardware{job="server", instance="c1"}', values: '0x120'}
      - {series: 'apelora_cluster_members_restarts_wait{job="server", instance="c1"}', values: '0x120'}
      - {series: 'apelora_maintenance_holds_without_flag{job="server", instance="c1"}', values: '0x120'}
      # Somebody ends the maintenance of a held node now and then.
      - {series: 'apelora_maintenance_flags_raised_total{job="server", instance="c1"}', values: '0x40 1x40 3x40'}
      - {series: 'apelora_recovery_may_run_twice_total{job="worker", instance="w1"}', values: '0x120'}
      - {series: 'apelora_fence_proofs_withdrawn_total{job="worker", instance="w1", reason="another_fell_silent"}', values: '0x120'}
      - {series: 'apelora_fence_proofs_total{job="worker", instance="w1", kind="power-off"}', values: '0x120'}
      - {series: 'apelora_bmc_power_offs_total{job="worker", instance="w1", outcome="failed"}', values: '0x120'}
      - {series: 'apelora_fence_refusals_total{job="worker", instance="w1", reason="not_mapped"}', values: '0x120'}
      - {series: 'apelora_fence_mapping_valid{job="worker", instance="w1"}', values: '1x120'}
      - {series: 'apelora_bmc_check_success{job="worker", instance="w1", member="s1"}', values: '1x120'}
      - {series: 'apelora_bmc_check_success{job="worker", instance="w2", member="s1"}', values: '0x120'}
      - {series: 'apelora_bmc_last_check_timestamp_seconds{job="worker", instance="w1", member="s1"}', values: '0+30x120'}
      - {series: 'apelora_bmc_last_check_timestamp_seconds{job="worker", instance="w2", member="s1"}', values: '0x120'}
    alert_rule_test:
      - {alertname: ApeloraMemberFenced, eval_time: 55m, exp_alerts: []}
      - {alertname: ApeloraMayRunTwice, eval_time: 55m, exp_alerts: []}
      - {alertname: ApeloraAnotherFellSilent, eval_time: 55m, exp_alerts: []}
      - {alertname: ApeloraRestartsWait, eval_time: 55m, exp_alerts: []}
      - {alertname: ApeloraOtherHardware, eval_time: 55m, exp_alerts: []}
      - {alertname: ApeloraPowerOffFailed, eval_time: 55m, exp_alerts: []}
      - {alertname: ApeloraMemberNotProvenOff, eval_time: 55m, exp_alerts: []}
      - {alertname: ApeloraFencingRefused, eval_time: 55m, exp_alerts: []}
      # What the worker that does not lead remembers is no alert.
      - {alertname: ApeloraBmcCheckFailing, eval_time: 55m, exp_alerts: []}
      - {alertname: ApeloraBmcNotChecked, eval_time: 55m, exp_alerts: []}
      - {alertname: ApeloraMemberDistrusted, eval_time: 55m, exp_alerts: []}
      - {alertname: ApeloraBmcMapInvalid, eval_time: 55m, exp_alerts: []}
      - {alertname: ApeloraLockedMemberOffline, eval_time: 55m, exp_alerts: []}
      - {alertname: ApeloraPlannedWorkOverdue, eval_time: 55m, exp_alerts: []}
      - {alertname: ApeloraNoLeader, eval_time: 55m, exp_alerts: []}
      - {alertname: ApeloraStatusStale, eval_time: 55m, exp_alerts: []}
      - {alertname: ApeloraHoldOutOfForce, eval_time: 55m, exp_alerts: []}
      - {alertname: ApeloraHoldsCleared, eval_time: 55m, exp_alerts: []}

  - name: a failure that Apelora handles, one that needs a person, planned maintenance, and a server that the map lacks
    interval: 1m
    external_labels: {apelora_url: "https://apelora.example.org"}
    input_series:
      - {series: 'apelora_cluster_verdict{job="server", instance="c1"}', values: '2x4 2x4 1x19 1x19'}
      - {series: 'apelora_cluster_needs_person{job="server", instance="c1"}', values: '0x4 1x4 0x19 1x19'}
    alert_rule_test:
      - {alertname: ApeloraPersonNeeded, eval_time: 4m, exp_alerts: []}
      - alertname: ApeloraPersonNeeded
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: "Something is down, and action is required"
              description: "`apelora status` says what is down and what to do."
              runbook_url: "https://apelora.example.org/ui/docs/runbooks/night#first-look"
      - {alertname: ApeloraAtRisk, eval_time: 29m, exp_alerts: []}
      - {alertname: ApeloraPersonNeeded, eval_time: 47m, exp_alerts: []}
      - alertname: ApeloraAtRisk
        eval_time: 47m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: "The cluster is not known to survive the loss of any one server"
              description: "`apelora status` names each cause, and the next command."
              runbook_url: "https://apelora.example.org/ui/docs/runbooks/night#a-running-server-is-not-protected"

  - name: a member is powered off and fenced
    interval: 30s
    external_labels: {apelora_url: "https://apelora.example.org"}
    input_series:
      - {series: 'apelora_fence_proofs_total{job="worker", instance="w1", kind="power-off"}', values: '0x20 1x40'}
      - {series: 'apelora_fence_proofs_total{job="worker", instance="w1", kind="person"}', values: '0x60'}
      - {series: 'apelora_bmc_power_offs_total{job="worker", instance="w1", outcome="success"}', values: '0x20 1x40'}
      # Offline for two minutes until it was proven off.
      - {series: 'apelora_cluster_members_unproven{job="server", instance="c1"}', values: '0x16 1x4 0x40'}
      - {series: 'apelora_cluster_members_locked_offline{job="server", instance="c1"}', values: '0x62'}
    alert_rule_test:
      - {alertname: ApeloraMemberFenced, eval_time: 10m, exp_alerts: []}
      - alertname: ApeloraMemberFenced
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: warning, kind: power-off}
            exp_annotations:
              summary: "A member of the cluster was fenced (power-off)"
              description: "Its movable instances may now start on other servers. `apelora member list` shows which member it is, and `apelora audit list --newest-first --limit 20` shows why."
              runbook_url: "https://apelora.example.org/ui/docs/runbooks/night#bring-a-failed-server-back"
      - {alertname: ApeloraMemberFenced, eval_time: 25m, exp_alerts: []}
      - {alertname: ApeloraPowerOffFailed, eval_time: 12m, exp_alerts: []}
      - {alertname: ApeloraMemberNotProvenOff, eval_time: 10m, exp_alerts: []}

  - name: refused for over five minutes
    interval: 30s
    external_labels: {apelora_url: "https://apelora.example.org"}
    input_series:
      # The grace is refused at first, in every failure; then the map does not name the member.
      - {series: 'apelora_fence_refusals_total{job="worker", instance="w1", reason="offline_too_short"}', values: '0x10 1x60'}
      - {series: 'apelora_fence_refusals_total{job="worker", instance="w1", reason="not_mapped"}', values: '0x11 1x20 2x40'}
      - {series: 'apelora_cluster_members_unproven{job="server", instance="c1"}', values: '0x10 1x50 0x10'}
      - {series: 'apelora_cluster_members_locked_offline{job="server", instance="c1"}', values: '0x72'}
    alert_rule_test:
      - {alertname: ApeloraFencingRefused, eval_time: 9m, exp_alerts: []}
      - {alertname: ApeloraMemberNotProvenOff, eval_time: 9m, exp_alerts: []}
      - alertname: ApeloraFencingRefused
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: critical, reason: not_mapped}
            exp_annotations:
              summary: "Fencing a member has been refused for over 5 minutes: not_mapped"
              description: "docs/reasons.md says what not_mapped means and what to do."
              runbook_url: "https://apelora.example.org/ui/docs/runbooks/night#a-member-is-silent-and-not-proven-off"
      - alertname: ApeloraMemberNotProvenOff
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: "A member has been Offline for over 5 minutes and is not fenced"
              description: "Its instances do not start on other servers. `apelora member list` names it. `apelora fence explain MEMBER` shows what blocks fencing."
              runbook_url: "https://apelora.example.org/ui/docs/runbooks/night#a-member-is-silent-and-not-proven-off"
      # It came back, or somebody confirmed it.
      - {alertname: ApeloraFencingRefused, eval_time: 32m, exp_alerts: []}
      - {alertname: ApeloraMemberNotProvenOff, eval_time: 32m, exp_alerts: []}

  - name: the daemon of one member hangs while it stops, and another member boots
    interval: 30s
    external_labels: {apelora_url: "https://apelora.example.org"}
    input_series:
      - {series: 'apelora_cluster_members_still_running{job="server", instance="c1"}', values: '0x3 1x5 0x5'}
      - {series: 'apelora_cluster_members_boot_awaited{job="server", instance="c1"}', values: '0x3 1x5 0x5'}
    alert_rule_test:
      - {alertname: ApeloraMemberStillRuns, eval_time: 1m, exp_alerts: []}
      - alertname: ApeloraMemberStillRuns
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: "A member is Offline in the cluster, but its server still runs"
              description: "It is left powered on for a limited time. `apelora member list` names it and says for how long. Check the cluster's daemon on the member. It may be powered off when the limit has passed; for longer work: `apelora member work start MEMBER --reason TEXT`."
              runbook_url: "https://apelora.example.org/ui/docs/runbooks/night#a-member-is-offline-but-still-runs"
      - {alertname: ApeloraMemberStillRuns, eval_time: 6m, exp_alerts: []}
      - {alertname: ApeloraInstancesWaitForBoot, eval_time: 1m, exp_alerts: []}
      - alertname: ApeloraInstancesWaitForBoot
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: "Instances are down while their member may be booting"
              description: "`apelora member list` names the member and says how long Apelora waits. Wait until it is Online or its boot time has run out. If it hangs: `apelora member end-boot MEMBER --reason TEXT`."
              runbook_url: "https://apelora.example.org/ui/docs/runbooks/night#what-each-alert-means"
      - {alertname: ApeloraInstancesWaitForBoot, eval_time: 6m, exp_alerts: []}

  - name: a member is silent while somebody works on it, and the work takes longer
    interval: 30s
    external_labels: {apelora_url: "https://apelora.example.org"}
    input_series:
      - {series: 'apelora_cluster_members_locked_offline{job="server", instance="c1"}', values: '0x4 1x26 0x20'}
      - {series: 'apelora_cluster_members_unproven{job="server", instance="c1"}', values: '0x4 1x26 0x20'}
      - {series: 'apelora_cluster_members_work_overdue{job="server", instance="c1"}', values: '0x20 1x14'}
    alert_rule_test:
      - {alertname: ApeloraLockedMemberOffline, eval_time: 11m, exp_alerts: []}
      - {alertname: ApeloraMemberNotProvenOff, eval_time: 11m, exp_alerts: []}
      - alertname: ApeloraLockedMemberOffline
        eval_time: 13m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: "A member is Offline, and a power lock keeps it from being powered off"
              description: "Its instances do not start on other servers before it is fenced. `apelora member list` says who works on it. If nobody works there, and it is not booting: `apelora member work stop MEMBER --switch-off`. Another user's lock also needs `--note TEXT`."
              runbook_url: "https://apelora.example.org/ui/docs/runbooks/planned-work#somebody-elses-lock"
      - {alertname: ApeloraLockedMemberOffline, eval_time: 17m, exp_alerts: []}
      - {alertname: ApeloraPlannedWorkOverdue, eval_time: 9m, exp_alerts: []}
      - alertname: ApeloraPlannedWorkOverdue
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: "Planned maintenance on a member should be over, and its power is still locked"
              description: "If it fails, it is not powered off. `apelora member list` says who works on it. `apelora member work stop MEMBER` ends the lock, and `apelora member work start MEMBER --reason TEXT --until TIME` extends it, if its holder runs them. Others end it with `--note TEXT`."
              runbook_url: "https://apelora.example.org/ui/docs/runbooks/planned-work#somebody-elses-lock"
  - name: the wrong server went off, and an instance may run twice
    interval: 30s
    external_labels: {apelora_url: "https://apelora.example.org"}
    input_series:
      - {series: 'apelora_fence_proofs_withdrawn_total{job="worker", instance="w1", reason="another_fell_silent"}', values: '0x20 1x40'}
      # Somebody switched a server on again: that is another story.
      - {series: 'apelora_fence_proofs_withdrawn_total{job="worker", instance="w1", reason="came_back_on"}', values: '0x10 3x50'}
      - {series: 'apelora_recovery_may_run_twice_total{job="worker", instance="w1"}', values: '0x20 2x40'}
    alert_rule_test:
      - {alertname: ApeloraAnotherFellSilent, eval_time: 10m, exp_alerts: []}
      - {alertname: ApeloraMayRunTwice, eval_time: 10m, exp_alerts: []}
      - alertname: ApeloraAnotherFellSilent
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: "Another member became unreachable when one was powered off: that BMC may have powered off the wrong server"
              description: "Nothing more is restarted for it, and both BMCs are not trusted. `apelora member list` names them. Check both servers. Correct the BMC map, then `apelora bmc trust MEMBER --reason TEXT` for both; if this one is off, confirm it manually."
              runbook_url: "https://apelora.example.org/ui/docs/runbooks/night#the-wrong-server-was-switched-off"
      - alertname: ApeloraMayRunTwice
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: "DANGER: an instance may run on two servers at once, which destroys its data"
              description: "The log of the worker that leads names the server and its instances (kind may_run_twice). A stop through the cluster would end the new copy, and leave the old one. Power off that server now, or reboot it. If you are sure that no copy runs there: `apelora member dismiss MEMBER`."
              runbook_url: "https://apelora.example.org/ui/docs/runbooks/night#danger-an-instance-may-run-twice"

  - name: restarts wait for a person, and the BMC map names another server
    interval: 30s
    external_labels: {apelora_url: "https://apelora.example.org"}
    input_series:
      # For one minute they waited for something that came by itself.
      - {series: 'apelora_cluster_members_restarts_wait{job="server", instance="c1"}', values: '0x4 1x2 0x14 1x20'}
      - {series: 'apelora_cluster_members_other_hardware{job="server", instance="c1"}', values: '0x4 2x40'}
    alert_rule_test:
      - {alertname: ApeloraRestartsWait, eval_time: 5m, exp_alerts: []}
      - alertname: ApeloraRestartsWait
        eval_time: 14m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: "A member is fenced, and its instances do not restart until an operator acts"
              description: "`apelora member list` names the member, what its instances wait for, and what to do."
              runbook_url: "https://apelora.example.org/ui/docs/runbooks/night#first-look"
      - alertname: ApeloraOtherHardware
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: "The BMC map names the hardware of another server for a member"
              description: "That member is not powered off if it fails. `apelora member list` names it. Correct this member's entry in the BMC map; `apelora bmc check` prints both UUIDs. Until then nothing is sent to that BMC and its readings are ignored."
              runbook_url: "https://apelora.example.org/ui/docs/runbooks/night#a-bmc-belongs-to-another-server"

  - name: a power-off failed
    interval: 30s
    external_labels: {apelora_url: "https://apelora.example.org"}
    input_series:
      - {series: 'apelora_bmc_power_offs_total{job="worker", instance="w1", outcome="failed"}', values: '0x20 1x80'}
    alert_rule_test:
      - {alertname: ApeloraPowerOffFailed, eval_time: 9m, exp_alerts: []}
      - alertname: ApeloraPowerOffFailed
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: "A member was, or may have been, powered off, and is not fenced"
              description: "Nothing starts on other servers before it is fenced. `apelora member list` names it. See whether the member is off; confirm it manually if so."
              runbook_url: "https://apelora.example.org/ui/docs/runbooks/night#a-member-is-silent-and-not-proven-off"
      - {alertname: ApeloraPowerOffFailed, eval_time: 30m, exp_alerts: []}

  - name: a BMC cannot be used, and another is not read any more
    interval: 30s
    external_labels: {apelora_url: "https://apelora.example.org"}
    input_series:
      - {series: 'apelora_supervisor_leader{job="worker", instance="w1"}', values: '1x200'}
      - {series: 'apelora_bmc_check_success{job="worker", instance="w1", member="s1"}', values: '1x4 0x200'}
      - {series: 'apelora_bmc_last_check_timestamp_seconds{job="worker", instance="w1", member="s2"}', values: '0x200'}
    alert_rule_test:
      - {alertname: ApeloraBmcCheckFailing, eval_time: 6m, exp_alerts: []}
      - alertname: ApeloraBmcCheckFailing
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: worker, instance: w1, member: s1}
            exp_annotations:
              summary: "The BMC of s1 could not be used to power it off"
              description: "`apelora member show s1` says what is wrong; `apelora bmc check s1` on the worker's host tries it."
              runbook_url: "https://apelora.example.org/ui/docs/bmcs#check-the-bmcs"
      - {alertname: ApeloraBmcNotChecked, eval_time: 60m, exp_alerts: []}
      - alertname: ApeloraBmcNotChecked
        eval_time: 70m
        exp_alerts:
          - exp_labels: {severity: warning, job: worker, instance: w1, member: s2}
            exp_annotations:
              summary: "The BMC of s2 has not been read for over an hour"
              description: "Each is read at least every 15 minutes in idle time. Check the worker's log, and try the BMC on its host."
              runbook_url: "https://apelora.example.org/ui/docs/bmcs#check-the-bmcs"

  - name: the certificate of a BMC ends soon
    interval: 30s
    external_labels: {apelora_url: "https://apelora.example.org"}
    input_series:
      - {series: 'apelora_supervisor_leader{job="worker", instance="w1"}', values: '1x200'}
      # 30 days and 10 minutes after the start.
      - {series: 'apelora_bmc_certificate_end_timestamp_seconds{job="worker", instance="w1", member="s1"}', values: '2592600x200'}
    alert_rule_test:
      - {alertname: ApeloraBmcCertificateEnds, eval_time: 10m, exp_alerts: []}
      - alertname: ApeloraBmcCertificateEnds
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: worker, instance: w1, member: s1}
            exp_annotations:
              summary: "The certificate of the BMC of s1 ends within 30 days"
              description: "The server cannot be powered off over Redfish after the end of that certificate. Renew it."
              runbook_url: "https://apelora.example.org/ui/docs/security#what-expires"

  - name: a member is distrusted, and one worker has an invalid map
    interval: 30s
    external_labels: {apelora_url: "https://apelora.example.org"}
    input_series:
      - {series: 'apelora_cluster_members_distrusted{job="server", instance="c1"}', values: '0x4 1x20'}
      - {series: 'apelora_fence_mapping_valid{job="worker", instance="w1"}', values: '1x24'}
      - {series: 'apelora_fence_mapping_valid{job="worker", instance="w2"}', values: '1x4 0x20'}
    alert_rule_test:
      - {alertname: ApeloraMemberDistrusted, eval_time: 2m, exp_alerts: []}
      - alertname: ApeloraMemberDistrusted
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: "A member's BMC is not trusted: its behaviour contradicts what the cluster reported"
              description: "It may be the BMC of another server. `apelora member list` names the member. Check cables, address and UUID, then `apelora bmc trust MEMBER --reason TEXT`."
              runbook_url: "https://apelora.example.org/ui/docs/runbooks/night#a-bmc-belongs-to-another-server"
      - alertname: ApeloraBmcMapInvalid
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: critical, job: worker, instance: w2}
            exp_annotations:
              summary: "The BMC map of w2 is invalid as a whole: nothing is powered off"
              description: "`apelora settings show` names the entry. Correct the entry that the worker's log names; `apelora bmc check` shows it too."
              runbook_url: "https://apelora.example.org/ui/docs/runbooks/night#what-each-alert-means"

  - name: nobody leads, and what is shown grows old
    interval: 30s
    external_labels: {apelora_url: "https://apelora.example.org"}
    input_series:
      - {series: 'apelora_supervisor_leader{job="worker", instance="w1"}', values: '1x4 0x20'}
      - {series: 'apelora_supervisor_leader{job="worker", instance="w2"}', values: '0x24'}
      - {series: 'apelora_cluster_status_age_seconds{job="server", instance="c1"}', values: '2x4 30+30x20'}
    alert_rule_test:
      - {alertname: ApeloraNoLeader, eval_time: 2m, exp_alerts: []}
      - {alertname: ApeloraStatusStale, eval_time: 3m, exp_alerts: []}
      - alertname: ApeloraNoLeader
        eval_time: 4m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: "No worker leads: no failed server is noticed"
              description: "The workers are stopped, or cannot renew the leader lease in the database. See `systemctl status apelora-worker`."
              runbook_url: "https://apelora.example.org/ui/docs/runbooks/night#no-worker-leads"
      - alertname: ApeloraStatusStale
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: "The status that the control plane shows is 4m 0s old"
              description: "No worker leads, or the one that leads makes no passes. `apelora member list` begins with who leads."
              runbook_url: "https://apelora.example.org/ui/docs/runbooks/night#no-worker-leads"

  - name: no worker is scraped at all
    interval: 30s
    external_labels: {apelora_url: "https://apelora.example.org"}
    input_series:
      - {series: 'up{job="server", instance="c1"}', values: '1x20'}
    alert_rule_test:
      - alertname: ApeloraNoLeader
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: "No worker leads: no failed server is noticed"
              description: "The workers are stopped, or cannot renew the leader lease in the database. See `systemctl status apelora-worker`."
              runbook_url: "https://apelora.example.org/ui/docs/runbooks/night#no-worker-leads"

  - name: a site without a cluster has no worker to miss
    interval: 1m
    external_labels: {apelora_url: "https://apelora.example.org"}
    input_series:
      - {series: 'apelora_cluster_exists{job="server", instance="c1"}', values: '0x9 1x9'}
    alert_rule_test:
      - {alertname: ApeloraNoLeader, eval_time: 9m, exp_alerts: []}
      - alertname: ApeloraNoLeader
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: "No worker leads: no failed server is noticed"
              description: "The workers are stopped, or cannot renew the leader lease in the database. See `systemctl status apelora-worker`."
              runbook_url: "https://apelora.example.org/ui/docs/runbooks/night#no-worker-leads"

  - name: nobody repairs the nodes whose flags another service cleared
    interval: 30s
    external_labels: {apelora_url: "https://apelora.example.org"}
    input_series:
      # A hold that is out of force for a moment is no alert.
      - {series: 'apelora_maintenance_holds_without_flag{job="server", instance="c1"}', values: '0x4 1 0x9 3x20'}
    alert_rule_test:
      - {alertname: ApeloraHoldOutOfForce, eval_time: 3m, exp_alerts: []}
      - alertname: ApeloraHoldOutOfForce
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: "3 nodes are in service although somebody holds them"
              description: "Another service cleared their maintenance flags, and no Apelora server sets them again. `apelora db status` names the nodes, and the command that repairs them."
              runbook_url: "https://apelora.example.org/ui/docs/runbooks/night#what-each-alert-means"

  - name: a program clears the maintenance of a held node each second
    interval: 30s
    external_labels: {apelora_url: "https://apelora.example.org"}
    input_series:
      - {series: 'apelora_maintenance_flags_raised_total{job="server", instance="c1"}', values: '0x10 0+30x20'}
      - {series: 'apelora_maintenance_flags_raised_total{job="server", instance="c2"}', values: '0x30'}
    alert_rule_test:
      - {alertname: ApeloraHoldsCleared, eval_time: 4m, exp_alerts: []}
      - alertname: ApeloraHoldsCleared
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: "Something keeps clearing the maintenance of nodes that people hold"
              description: "Apelora sets the flags again each time. `apelora audit list --action maintenance.reconciled --newest-first --limit 20` names the nodes."
              runbook_url: "https://apelora.example.org/ui/docs/beside-ironic#programs-that-end-maintenance"

  - name: holds that are overdue or forgotten, seen by two servers
    interval: 1m
    external_labels: {apelora_url: "https://apelora.example.org"}
    input_series:
      - {series: 'apelora_maintenance_entries_overdue{instance="c1", type="power_lock", scope="system"}', values: '0x4 2x30'}
      - {series: 'apelora_maintenance_entries_overdue{instance="c2", type="power_lock", scope="system"}', values: '0x4 2x30'}
      - {series: 'apelora_maintenance_oldest_entry_age_seconds{instance="c1", type="legal_hold", scope="system"}', values: '9000000x35'}
      - {series: 'apelora_maintenance_oldest_entry_age_seconds{instance="c1", type="legacy", scope="system"}', values: '7775000+60x35'}
    alert_rule_test:
      - {alertname: ApeloraHoldOverdue, eval_time: 10m, exp_alerts: []}
      - {alertname: ApeloraHoldForgotten, eval_time: 10m, exp_alerts: []}
      - alertname: ApeloraHoldOverdue
        eval_time: 25m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: "2 holds of operators are past their planned end"
              description: "`apelora node maintenance list --all-nodes --overdue` names them and their authors. Ask whether the work has ended."
              runbook_url: "https://apelora.example.org/ui/docs/holds#find-forgotten-holds"
      - alertname: ApeloraHoldForgotten
        eval_time: 25m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: "A node has been out of service for more than 90 days"
              description: "`apelora node maintenance list --all-nodes --older-than 90d` names the entries and their authors."
              runbook_url: "https://apelora.example.org/ui/docs/holds#find-forgotten-holds"
