# shellcheck shell=bash
# How scripts/test runs the suites, several at once, and adds up their results. A suite writes to .work/log/NAME and to
# .work/results/NAME.

# So many suites run at once. Most of them wait more than they compute.
AT_ONCE=${APELORA_TEST_SUITES:-2}
# Seconds between two lines that say how far they are.
TELL_EVERY=30

need_nextest() {
  cargo nextest --version >/dev/null 2>&1 && return
  say "installing cargo-nextest"
  # It waits for tests most of the time, so it need not be optimised for minutes.
  CARGO_PROFILE_RELEASE_OPT_LEVEL=1 CARGO_PROFILE_RELEASE_LTO=off cargo install --locked cargo-nextest@0.9.143
}

# defines SUITE run|ci|long|needs|run_files
defines() { grep -q "^$2()" "scripts/suites/$1"; }

begin() {
  mkdir -p "$WORK"
  exec {LOCK}>"$WORK/lock"
  flock -n "$LOCK" || die "another scripts/test runs in this checkout; wait until it has ended"
  rm -rf "$WORK/results" "$WORK/log" "$WORK/totals" "$WORK/skipped"
  mkdir -p "$WORK/results" "$WORK/log"
  DATABASES=$(mktemp -d /tmp/apelora-databases.XXXXXX)
  export DATABASES
  trap end_everything EXIT
  trap 'exit 130' INT TERM
}

end_everything() {
  local pid name
  [[ ${#RUNNING[@]} = 0 ]] || say "ending ${RUNNING[*]}"
  for pid in "${!RUNNING[@]}"; do kill -TERM -- "-$pid" 2>/dev/null || true; done
  for pid in "${!RUNNING[@]}"; do wait "$pid" 2>/dev/null || true; done
  for name in postgres mariadb; do
    [[ ! -d $DATABASES/$name ]] || tests/labs/$name.sh stop "$DATABASES/$name" || true
  done
  rm -rf "$DATABASES"
}

# What runs ----------------------------------------------------------------------------------------------------------

# Every suite, in the order in which they start.
all_suites() {
  { sed -n 's/^\([a-z][a-z-]*\).*/\1/p' scripts/lib/suites.txt && ls scripts/suites; } | awk '!seen[$0]++' |
    while read -r name; do [[ ! -f scripts/suites/$name ]] || echo "$name"; done
}

# The suites that run, and the function that each of them runs: run, ci or long.
CHOSEN=()
declare -A FORMS=()

# choose_forms WHOLE NAME...: fills CHOSEN and FORMS for LEVEL. WHOLE is "no" if the caller named the suites.
choose_forms() {
  local whole=$1 name form candidates left_out=()
  shift
  for name in "$@"; do
    case $LEVEL in
      full) candidates=(long ci run) ;;
      ci) candidates=(ci run) ;;
      *) if [[ $whole = no ]] || grep -qx "$name basic" scripts/lib/suites.txt; then candidates=(run); else candidates=(); fi ;;
    esac
    # A named suite runs at every level.
    [[ $whole = yes ]] || candidates+=(long ci)
    for form in "${candidates[@]}"; do
      if defines "$name" "$form"; then
        CHOSEN+=("$name")
        FORMS[$name]=$form
        continue 2
      fi
    done
    left_out+=("$name")
  done
  [[ ${#left_out[@]} = 0 ]] || say "suites of higher levels, which do not run: ${left_out[*]}"
}

# Running suites -----------------------------------------------------------------------------------------------------

# The process of each suite that runs, with its name; and when each began.
declare -A RUNNING=() BEGAN=()
DONE=0

# run_suites NAME...: starts them in this order.
run_suites() {
  local name told=$SECONDS
  for name in "$@"; do
    if grep -qxE "$name( ${FORMS[$name]})? alone" scripts/lib/suites.txt; then
      wait_until_fewer_than 1
      start_suite "$name"
      wait_until_fewer_than 1
    else
      wait_until_fewer_than "$AT_ONCE"
      start_suite "$name"
    fi
  done
  wait_until_fewer_than 1
}

wait_until_fewer_than() {
  local pid
  while [[ ${#RUNNING[@]} -ge $1 ]]; do
    sleep 1
    for pid in "${!RUNNING[@]}"; do
      kill -0 "$pid" 2>/dev/null || end_suite "$pid"
    done
    [[ $((SECONDS - told)) -lt $TELL_EVERY || -n $FOLLOWER ]] || { tell_progress && told=$SECONDS; }
  done
}

# In a process group of its own, so that it can be ended with all that it runs.
start_suite() {
  local name=$1 files
  mapfile -t files < <(printf '%s' "${FILES[$name]:-}")
  [[ $LEVEL != quick ]] || ! defines "$name" needs || { result_of "$name" skipped "suite $name" "--quick given" && return; }
  ! is_too_late_for "$name" || { result_of "$name" skipped "suite $name" "$NO_TIME" && return; }
  # Both are read before the suite has written anything.
  : >"$WORK/results/$name"
  : >"$WORK/log/$name"
  set -m
  bash scripts/lib/run-suite "$name" "${FORMS[$name]}" "${files[@]}" >"$WORK/log/$name" 2>&1 </dev/null &
  set +m
  RUNNING[$!]=$name BEGAN[$name]=$SECONDS
  if [[ ${#CHOSEN[@]} = 1 ]]; then
    tail -n +1 -f --pid="$!" "$WORK/log/$name" &
    FOLLOWER=$!
  fi
}
# Shows what a suite prints while it runs, if it is the only one.
FOLLOWER=''

NO_TIME="too little time was left; run it with scripts/test SUITE"

# .ci/run sets APELORA_TEST_LATEST_START, in seconds since 1970.
is_too_late_for() {
  [[ $EPOCHSECONDS -gt ${APELORA_TEST_LATEST_START:-$EPOCHSECONDS} ]] && grep -qx "$1 if time" scripts/lib/suites.txt
}

result_of() { printf '%s\t%s\t%s\t\n' "$2" "$3" "$4" >>"$WORK/results/$1"; }

end_suite() {
  local name=${RUNNING[$1]} status=0 secs
  wait "$1" || status=$?
  unset "RUNNING[$1]"
  [[ -z $FOLLOWER ]] || wait "$FOLLOWER"
  DONE=$((DONE + 1)) secs=$((SECONDS - BEGAN[$name]))
  [[ $status = 0 || $(count failed "$name") -gt 0 ]] || result_of "$name" failed "suite $name" "ended with exit code $status"
  [[ -s $WORK/results/$name ]] || result_of "$name" failed "suite $name" "reported no test"
  say "suite $name: $(count passed "$name") passed, $(count failed "$name") failed, $(count skipped "$name") skipped in $secs s, $(processor_time "$name") of processor time"
  # Without the lines of tests that passed: what they printed stays.
  [[ -n $FOLLOWER ]] || grep -vE '^ +PASS \[|^ +SLOW \[>|^ok [0-9]+ - |^# [0-9.]+ s$|^1\.\.[0-9]+$|^ *$' "$WORK/log/$name" || true
}

# processor_time SUITE: of all that it ran and waited for, which leaves out the servers that it started.
processor_time() {
  sed -n '2s/[ms]/ /gp' "$WORK/results/$1.times" 2>/dev/null | awk '{ printf "%d s", 60 * ($1 + $3) + $2 + $4 }'
}

# count STATE SUITE
count() { grep -c "^$1"$'\t' "$WORK/results/$2" || true; }

tell_progress() {
  local pid name line=""
  for pid in "${!RUNNING[@]}"; do
    name=${RUNNING[$pid]}
    line+="; $name $(grep -cE '^ +(PASS|FAIL|TIMEOUT) \[|^(not )?ok [0-9]+ - |^(passed|FAILED) ' "$WORK/log/$name" || true) tests"
  done
  printf '%4d s: %d suites done%s\n' "$SECONDS" "$DONE" "$line"
}

# Totals -------------------------------------------------------------------------------------------------------------

# Run by hand with scripts/night, or to follow one case. They are named here, so that nothing else can hide behind
# #[ignore].
ON_DEMAND=(
  "apelora-fencing exhaustive::long_form"
  "apelora-fencing::it night::nights_of_a_lifetime"
  "apelora-fencing::it night::one"
  "apelora-fencing::it night::honest::nights_of_a_lifetime"
  "apelora-fencing::it night::honest::one"
  "apelora-fencing::it night::messages::nights_of_a_lifetime"
  "apelora-fencing::it night::messages::one"
  "apelora-fencing::it night::network_lease::random::honest_nights_of_a_lifetime"
  "apelora-fencing::it night::network_lease::random::nights_of_a_lifetime_with_lies"
  "apelora-fencing::it night::network_lease::random::one_honest"
  "apelora-fencing::it night::network_lease::random::one_with_lies"
  "apelora-fencing::it night::promises::one"
  "apelora-fencing::it night::promises::one_with_the_network_lease"
  "apelora-fencing::it night::promises::the_verdict_keeps_its_promises_for_long"
  "apelora-fencing::it night::promises::the_verdict_keeps_its_promises_with_the_network_lease_for_long"
  "apelora-lease tests::exhaustive::long_form"
)

# A test that is marked #[ignore] is run by the suite that starts what it needs, or it is run by nobody.
every_ignored_test_ran() {
  local test list=$WORK/ignored
  if ! cargo nextest list --workspace --locked --run-ignored only --message-format oneline >"$list" 2>"$WORK/list.log"; then
    result_of totals failed "list of the tests that are marked #[ignore]" "see $WORK/list.log"
  fi
  while read -r test; do
    [[ " ${ON_DEMAND[*]} " != *" $test "* ]] || continue
    grep -qhF $'\t'"$test"$'\t' "$WORK"/results/* || result_of totals failed "$test" "is marked #[ignore] and no suite runs it"
  done <"$list"
}

# may_skip REASON: whether a test may be skipped for this reason. Any other skipped test counts as failed.
may_skip() {
  case $1 in
    "--quick given" | "real hardware not given" | "$NO_PUBLISHED_ANSWERS" | "$NO_NTFY" | "$NO_MYSQL" | "$NO_TIME") return 0 ;;
    "no right to make network namespaces or loop devices") [[ $LEVEL != ci ]] ;;
    *) return 1 ;;
  esac
}

# For .ci/run, it also writes the numbers of passed, failed and skipped tests to .work/totals, and the reason of each
# allowed skip to .work/skipped.
print_totals() {
  local passed failed skipped=0 name reason all=$WORK/results.tsv
  find "$WORK/results" -type f ! -name '*.*' -exec cat {} + >"$all"
  passed=$(grep -c $'^passed\t' "$all" || true)
  failed=$(grep -c $'^failed\t' "$all" || true)
  say "the ten slowest tests"
  # Reads to the end: `head` would end `sort` with a signal, and with it this script.
  sort -t $'\t' -k 4,4nr "$all" | awk -F '\t' 'NR <= 10 && $4 { printf "%7.1f s  %s\n", $4, $2 }'
  say "totals"
  while IFS=$'\t' read -r _ name reason; do
    if may_skip "$reason"; then
      skipped=$((skipped + 1))
      printf 'skipped: %s: %s\n' "$name" "$reason"
      echo "$reason" >>"$WORK/skipped"
    else
      failed=$((failed + 1))
      printf 'failed: %s: could not run: %s\n' "$name" "$reason"
    fi
  done < <(grep $'^skipped\t' "$all" | cut -f 1-3)
  while IFS=$'\t' read -r _ name reason; do
    printf 'failed: %s%s\n' "$name" "${reason:+: $reason}"
  done < <(grep $'^failed\t' "$all" | cut -f 1-3)
  printf '%d tests run in %d min %d s\n' "$((passed + failed))" "$((SECONDS / 60))" "$((SECONDS % 60))"
  printf 'totals: %d passed, %d failed, %d skipped\n' "$passed" "$failed" "$skipped"
  echo "$passed $failed $skipped" >"$WORK/totals"
  [[ $failed = 0 && $passed -gt 0 ]]
}
