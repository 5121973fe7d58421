# shellcheck shell=bash
# How scripts/test runs the chosen suites, several at once. A suite writes to .work/log/NAME and to .work/results/NAME.

# So many suites run at once, and one more in the background. Most of them wait more than they compute.
AT_ONCE=${APELORA_TEST_SUITES:-2}
# Seconds between two lines that say how far they are.
TELL_EVERY=30

# leave_the_network ARGUMENT...: starts scripts/test anew in a network namespace that has only a loopback device. The labs'
# own namespaces end in that one. What installs packages returns to the machine's network through tests/labs/online.
leave_the_network() {
  local machine
  if [[ -n ${APELORA_TEST_NETWORK:-} ]]; then
    PATH=$PATH:/usr/sbin:/sbin ip link set lo up
  elif [[ $(id -u) = 0 ]] && unshare --net true 2>/dev/null && { [[ $MODE != quick ]] || is_there ip; }; then
    need_program ip iproute2
    # rustup may have to fetch the toolchain.
    cargo --version >/dev/null
    exec {machine}</proc/self/ns/net
    local script=$PWD/scripts/test
    cd "$CALLED_FROM" && APELORA_TEST_NETWORK=/proc/$$/fd/$machine exec unshare --net "$script" "$@"
  else
    say "the tests run in this machine's network: a namespace of their own needs root and iproute2"
  fi
}

need_nextest() {
  cargo nextest --version >/dev/null 2>&1 && return
  say "installing cargo-nextest"
  # It waits for tests most of the time, so it need not be optimised for minutes.
  CARGO_PROFILE_RELEASE_OPT_LEVEL=1 CARGO_PROFILE_RELEASE_LTO=off online cargo install --locked cargo-nextest@0.9.143
}

begin() {
  mkdir -p "$WORK"
  [[ -w $WORK ]] || die "$WORK belongs to another user; run the tests as that user, or remove the folder"
  exec {LOCK}>"$WORK/lock"
  flock -n "$LOCK" || die "another scripts/test runs in this checkout; wait until it has ended"
  rm -rf "$WORK/results" "$WORK/log" "$WORK/totals"
  mkdir -p "$WORK/results" "$WORK/log"
  SHARED=$(mktemp -d /tmp/apelora-shared.XXXXXX)
  export SHARED
  trap end_everything EXIT
  trap 'exit 130' INT TERM
  need_nextest
  cargo fetch --locked --offline >/dev/null 2>&1 || online cargo fetch --locked --quiet ||
    die "cargo cannot fetch the crates of Cargo.lock; see above"
}

end_everything() {
  local name
  end_running_suites
  for name in postgres mariadb; do
    [[ ! -d $SHARED/$name ]] || tests/labs/$name.sh stop "$SHARED/$name" || true
  done
  rm -rf "$SHARED"
}

end_running_suites() {
  local pid
  [[ ${#RUNNING[@]} = 0 ]] || say "ending ${RUNNING[*]}"
  for pid in "${!RUNNING[@]}"; do kill -TERM -- "-$pid" 2>/dev/null || true; done
  for pid in "${!RUNNING[@]}"; do wait "$pid" 2>/dev/null || true; done
  RUNNING=()
}

# The order ----------------------------------------------------------------------------------------------------------

# The suites that have not started, and those that a failure has kept from running.
WAITING=() NOT_RUN=()
# The process of each suite that runs, with its name; and when each began.
declare -A RUNNING=() BEGAN=()
HAS_FAILED=no

run_chosen() {
  local name
  WAITING=("${CHOSEN[@]}")
  # These build only what they need, and find most faults.
  for name in rust simulation; do
    if [[ $MODE = changed && -n ${FORMS[$name]:-} ]] && ! must_stop; then run_in_view "$name"; fi
  done
  build_for_waiting_suites
  if [[ ${#WAITING[@]} = 1 ]] && ! must_stop; then run_in_view "${WAITING[0]}"; fi
  until must_stop || [[ $((${#WAITING[@]} + ${#RUNNING[@]})) = 0 ]]; do
    while name=$(next_suite); do start_suite "$name"; done
    wait_for_a_suite
  done
  # shellcheck disable=SC2034 # for the totals
  NOT_RUN=("${RUNNING[@]}" "${WAITING[@]}")
  end_running_suites
}

# Nothing can run after a failed build.
must_stop() {
  [[ $HAS_FAILED = yes ]] || return 1
  [[ $MODE = changed ]] || grep -qs '^failed' "$WORK"/results/{programs,test-programs}
}

# A run of a whole level builds the Rust tests in advance. Otherwise each suite builds those that it runs.
build_for_waiting_suites() {
  local name needs_programs=no has_idle_time=no
  ! must_stop || return 0
  for name in "${WAITING[@]}"; do
    is_marked "$name" standalone || needs_programs=yes
    ! is_marked "$name" alone || has_idle_time=yes
  done
  if [[ $IS_WHOLE_LEVEL = no ]]; then
    [[ $needs_programs = no ]] || run_in_view programs
  elif [[ $has_idle_time = no ]]; then
    run_in_view test-programs
  else
    run_in_view programs
    WAITING=(test-programs "${WAITING[@]}")
  fi
}

# Prints a suite that may start now. One suite runs in the background at a time. The others start in their order, except
# that one which waits for its turn lets the next one pass.
next_suite() {
  local name foreground=() background=''
  for name in "${RUNNING[@]}"; do
    if is_marked "$name" background; then background=$name; else foreground+=("$name"); fi
  done
  for name in "${WAITING[@]}"; do
    [[ -n $background ]] || ! is_marked "$name" background || { echo "$name" && return; }
  done
  [[ ${#foreground[@]} -lt $AT_ONCE ]] || return 1
  [[ ${#foreground[@]} = 0 ]] || ! is_marked "${foreground[0]}" alone || return 1
  for name in "${WAITING[@]}"; do
    ! is_marked "$name" background || continue
    if is_marked "$name" alone; then
      [[ ${#foreground[@]} = 0 ]] && echo "$name"
      return
    fi
    # At its low priority, the build would hold cargo's lock for long.
    [[ $background != test-programs ]] || return 1
    must_wait_for_turn "$name" "${foreground[@]}" || { echo "$name" && return; }
  done
  return 1
}

# must_wait_for_turn SUITE RUNNING-SUITE...
must_wait_for_turn() {
  local other thing
  for thing in keystone processor; do
    is_marked "$1" "$thing" || continue
    for other in "${@:2}"; do ! is_marked "$other" "$thing" || return 0; done
  done
  return 1
}

# One suite ----------------------------------------------------------------------------------------------------------

# Shows what a suite prints while it runs, if it is the only one.
FOLLOWER=''

run_in_view() {
  say "$1"
  start_suite "$1" in-view
  wait_for_a_suite
}

# start_suite NAME [in-view]: in a process group of its own, so that it can be ended with all that it runs.
start_suite() {
  local name=$1 arguments other others=() command
  for other in "${WAITING[@]}"; do [[ $other = "$name" ]] || others+=("$other"); done
  WAITING=("${others[@]}")
  [[ $LEVEL != quick ]] || ! defines "$name" needs || { result_of "$name" skipped "suite $name" "--quick given" && return; }
  mapfile -t arguments < <(printf '%s' "${ARGUMENTS[$name]:-}")
  : "${FORMS[$name]:=run}"
  command=(bash scripts/lib/run-suite "$name" "${FORMS[$name]}" "${arguments[@]}")
  ! is_marked "$name" online || command=("$ONLINE" "${command[@]}")
  # Both are read before the suite has written anything.
  : >"$WORK/results/$name"
  : >"$WORK/log/$name"
  if [[ $# = 1 ]] && is_marked "$name" background; then
    # Where Linux shares the processors among sessions first, a low priority counts only if the session has it too.
    setsid chrt --idle 0 sh -c 'echo 19 2>/dev/null >/proc/self/autogroup; exec "$@"' sh "${command[@]}" \
      >"$WORK/log/$name" 2>&1 </dev/null &
  else
    set -m
    "${command[@]}" >"$WORK/log/$name" 2>&1 </dev/null &
    set +m
  fi
  RUNNING[$!]=$name BEGAN[$name]=$SECONDS
  if [[ $# = 2 ]]; then
    tail -n +1 -f -s 0.2 --pid="$!" "$WORK/log/$name" &
    FOLLOWER=$!
  fi
}

# Returns when a suite has ended, or none runs.
wait_for_a_suite() {
  local pid told=$SECONDS
  while [[ ${#RUNNING[@]} -gt 0 ]]; do
    sleep 0.3
    for pid in "${!RUNNING[@]}"; do
      kill -0 "$pid" 2>/dev/null || { end_suite "$pid"; return; }
    done
    [[ $((SECONDS - told)) -lt $TELL_EVERY || -n $FOLLOWER ]] || { tell_progress && told=$SECONDS; }
  done
}

end_suite() {
  local name=${RUNNING[$1]} status=0
  wait "$1" || status=$?
  unset "RUNNING[$1]"
  [[ -z $FOLLOWER ]] || wait "$FOLLOWER"
  [[ $status = 0 || $(count failed "$name") -gt 0 ]] || result_of "$name" failed "suite $name" "ended with exit code $status"
  [[ -s $WORK/results/$name ]] || result_of "$name" failed "suite $name" "reported no test"
  fail_forbidden_skips "$name"
  report_suite "$name" "${BEGAN[$name]}"
  # Without the lines of tests that passed: what they printed stays.
  [[ -n $FOLLOWER ]] ||
    grep -vE '^ +(PASS \[|SLOW \[>|Compiling |Checking |Documenting |Executable )|::.* PASSED |\] PASSED |^ *$' "$WORK/log/$name" || true
  FOLLOWER=''
  if [[ $(count failed "$name") -gt 0 ]]; then
    remember_failure "$name"
    HAS_FAILED=yes
  fi
}

tell_progress() {
  local name line=""
  for name in "${RUNNING[@]}"; do
    line+="; $name $(grep -cE '^ +(PASS|FAIL|TIMEOUT) \[| (PASSED|FAILED) |^(passed|FAILED) ' "$WORK/log/$name" || true) tests"
  done
  printf '%4d s: %d suites wait%s\n' "$SECONDS" "${#WAITING[@]}" "$line"
}
