#!/usr/bin/env bash
# The alert rules of docs/alerts.yml, checked by Prometheus' own tool: `check.sh FUNCTION` runs one check.
# tests/e2e/monitoring/test_alerts.py runs them all.
#
# Each test of alerts.test.yml is a night: which alerts it must raise, and which not. A rule without a night fails.
set -uo pipefail
cd "$(dirname "$0")" || exit

rules_can_be_loaded() { promtool check rules ../../docs/alerts.yml; }

every_night_raises_its_alerts_and_no_others() { promtool test rules alerts.test.yml; }

every_rule_has_a_night() {
  local alert missing=0
  while read -r alert; do
    grep -A4 "alertname: $alert\$" alerts.test.yml | grep -q 'exp_labels' || { echo "$alert is never raised"; missing=1; }
  done < <(sed -n 's/^ *- alert: //p' ../../docs/alerts.yml)
  return "$missing"
}

every_rule_is_in_the_runbook() {
  local alert missing=0
  while read -r alert; do
    grep -q "\`$alert\`" ../../docs/runbooks/night.md || { echo "$alert is not in docs/runbooks/night.md"; missing=1; }
  done < <(sed -n 's/^ *- alert: //p' ../../docs/alerts.yml)
  return "$missing"
}

# By the names under which worker and server register their figures, without prefix, unit and the suffix of counters.
every_figure_is_there() {
  local figure name missing=0
  while read -r figure; do
    name=${figure#apelora_} name=${name%_total} name=${name%_seconds}
    grep -qE "\"$name(_seconds)?\"" ../../crates/apelora-worker/src/metrics.rs ../../crates/apelora-server/src/cluster/metrics.rs \
      ../../crates/apelora-server/src/metrics.rs ../../crates/apelora-server/src/entry_gauges.rs ||
      { echo "nobody exports $figure"; missing=1; }
  done < <(sed -n '/expr:/,/labels:/p' ../../docs/alerts.yml | grep -oE 'apelora_[a-z_]+' | sort -u)
  return "$missing"
}

"$1"
