# shellcheck shell=bash
# How scripts/test adds up the results and the times of the suites.

# One line for each suite that has ended.
TIMES=()

result_of() { printf '%s\t%s\t%s\n' "$2" "$3" "$4" >>"$WORK/results/$1"; }

# count STATE SUITE
count() { grep -c "^$1"$'\t' "$WORK/results/$2" || true; }

minutes() { printf '%d:%02d' "$(($1 / 60))" "$(($1 % 60))"; }

# report_suite SUITE BEGAN
report_suite() {
  local counts secs=$((SECONDS - $2))
  counts="$(count passed "$1") passed, $(count failed "$1") failed, $(count skipped "$1") skipped"
  say "suite $1: $counts in $secs s"
  TIMES+=("$(printf '%7s %7s  %-19s %s' "$(minutes "$2")" "$(minutes "$secs")" "$1" "$counts")")
}

# Run by hand with scripts/night, or to follow one case. They are named here, so that nothing else can hide behind
# #[ignore].
ON_DEMAND=(
  "apelora-leader exhaustive::long_form"
  "apelora-leader::simulation night::nights_of_a_lifetime"
  "apelora-leader::simulation night::one"
  "apelora-leader::simulation night::honest::nights_of_a_lifetime"
  "apelora-leader::simulation night::honest::one"
  "apelora-leader::simulation night::messages::nights_of_a_lifetime"
  "apelora-leader::simulation night::messages::one"
  "apelora-leader::simulation night::network_lease::random::honest_nights_of_a_lifetime"
  "apelora-leader::simulation night::network_lease::random::nights_of_a_lifetime_with_lies"
  "apelora-leader::simulation night::network_lease::random::one_honest"
  "apelora-leader::simulation night::network_lease::random::one_with_lies"
  "apelora-leader::simulation night::promises::one"
  "apelora-leader::simulation night::promises::one_with_the_network_lease"
  "apelora-leader::simulation night::promises::the_verdict_keeps_its_promises_for_long"
  "apelora-leader::simulation night::promises::the_verdict_keeps_its_promises_with_the_network_lease_for_long"
  "apelora-lease tests::exhaustive::long_form"
)

# A test that is marked #[ignore] is run by the suite that starts what it needs, or it is run by nobody.
every_ignored_test_ran() {
  local test list=$WORK/ignored options=(--locked --run-ignored only --message-format oneline)
  if ! {
    cargo nextest list "${options[@]}" --workspace && cargo nextest list "${options[@]}" "${SIMULATION[@]}" --lib --test simulation
  } >"$list" 2>"$WORK/list.log"; then
    result_of totals failed "list of the tests that are marked #[ignore]" "see $WORK/list.log"
  fi
  while read -r test; do
    [[ " ${ON_DEMAND[*]} " != *" $test "* ]] || continue
    grep -qhF $'\t'"$test"$'\t' "$WORK"/results/* || result_of totals failed "$test" "is marked #[ignore] and no suite runs it"
  done <"$list"
}

# may_skip REASON: whether a test may be skipped for this reason.
may_skip() {
  case $1 in
    "--quick given" | "real hardware not given" | *" needs micromamba and conda-forge" | *" are not in ../shared/contracts") return 0 ;;
    "needs root" | "no right to make network namespaces or loop devices") [[ $LEVEL != ci && ${CI:-} != true ]] ;;
    *) return 1 ;;
  esac
}

# fail_forbidden_skips SUITE: a test that was skipped for any other reason counts as failed.
fail_forbidden_skips() {
  local line lines reason
  [[ $(count skipped "$1") -gt 0 ]] || return 0
  mapfile -t lines <"$WORK/results/$1"
  for line in "${lines[@]}"; do
    if [[ $line = skipped$'\t'* ]] && reason=$(cut -f 3 <<<"$line") && ! may_skip "$reason"; then
      printf 'failed\t%s\tcould not run: %s\n' "$(cut -f 2 <<<"$line")" "$reason"
    else
      printf '%s\n' "$line"
    fi
  done >"$WORK/results/$1"
}

# For .ci/run, it also writes the numbers of passed and failed tests to .work/totals.
print_totals() {
  local passed failed skipped all=$WORK/results.tsv
  find "$WORK/results" -type f ! -name '*.*' -exec cat {} + >"$all"
  passed=$(grep -c $'^passed\t' "$all" || true)
  failed=$(grep -c $'^failed\t' "$all" || true)
  skipped=$(grep -c $'^skipped\t' "$all" || true)
  say "the time of each suite, in minutes"
  printf '%7s %7s  %s\n' began took suite
  printf '%s\n' "${TIMES[@]}"
  say "totals"
  awk -F '\t' '$1 == "skipped" { print "skipped: " $2 ": " $3 }' "$all"
  awk -F '\t' '$1 == "failed" { print "failed: " $2 ($3 ? ": " $3 : "") }' "$all"
  [[ ${#NOT_RUN[@]} = 0 ]] || echo "not run, because of the failure: ${NOT_RUN[*]}"
  close_record
  printf '%d tests run in %d min %d s\n' "$((passed + failed))" "$((SECONDS / 60))" "$((SECONDS % 60))"
  printf 'totals: %d passed, %d failed, %d skipped\n' "$passed" "$failed" "$skipped"
  echo "$passed $failed" >"$WORK/totals"
  [[ $failed = 0 && $passed -gt 0 ]]
}
