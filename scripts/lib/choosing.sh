# shellcheck shell=bash
# Which suites scripts/test runs. The choice depends on the arguments and the files, and never on the clock.

# The suites that run, in their order.
CHOSEN=()
# For each of them, the function that it runs, and that function's arguments, one a line.
declare -A FORMS=() ARGUMENTS=()
# What failed last: a line with the run's level and mode, then one line SUITE<tab>FORM<tab>ARGUMENT for each argument.
LAST_FAILURES=$WORK/failed
# The mode of the run that --failed repeats, and whether this run has written that file.
FAILED_MODE='' HAS_RECORDED=no

# defines SUITE FUNCTION
defines() { grep -q "^$2()" "scripts/suites/$1"; }

# is_marked SUITE MARK: scripts/lib/suites.txt explains the marks.
is_marked() { grep -qE "^$1( .*)? $2(:${FORMS[$1]:-})?( |\$)" scripts/lib/suites.txt; }

# Every suite, in the order in which they start.
all_suites() {
  { sed -n 's/^\([a-z][a-z0-9-]*\).*/\1/p' scripts/lib/suites.txt && ls scripts/suites; } | awk '!seen[$0]++' |
    while read -r name; do [[ ! -f scripts/suites/$name ]] || is_marked "$name" step || echo "$name"; done
}

# choose SUITE FORM [ARGUMENT]: a further call for the same suite adds its argument.
choose() {
  [[ -n ${FORMS[$1]:-} ]] || CHOSEN+=("$1")
  FORMS[$1]=$2
  [[ -z ${3:-} ]] || ARGUMENTS[$1]+=$3$'\n'
}

# first_form SUITE FORM...: prints the first of these that the suite has.
first_form() {
  local form
  for form in "${@:2}"; do
    ! defines "$1" "$form" || { echo "$form" && return; }
  done
  return 1
}

forms_of_level() {
  case $LEVEL in
    full) echo long ci run ;;
    ci) echo ci run ;;
    *) echo run ;;
  esac
}

belongs_to_level() {
  case $LEVEL in
    full) true ;;
    ci) ! is_marked "$1" full ;;
    *) is_marked "$1" basic ;;
  esac
}

choose_level() {
  local name form forms left_out=()
  read -ra forms < <(forms_of_level)
  for name in $(all_suites); do
    if belongs_to_level "$name" && form=$(first_form "$name" "${forms[@]}"); then
      choose "$name" "$form"
    else
      left_out+=("$name")
    fi
  done
  [[ ${#left_out[@]} = 0 ]] || say "suites of higher levels, which do not run: ${left_out[*]}"
}

# choose_named [SUITE [FILE-OR-FOLDER...]]...: a named suite runs at every level.
choose_named() {
  local word path name='' forms
  read -ra forms < <(forms_of_level)
  for word in "$@"; do
    if [[ -f scripts/suites/$word ]]; then
      name=$word
      [[ -n ${FORMS[$name]:-} ]] || choose "$name" "$(first_form "$name" "${forms[@]}" long ci)"
      continue
    fi
    path=$(cd "$CALLED_FROM" && realpath -e -- "$word" 2>/dev/null) ||
      die "no suite and no file $word. --quick $word would test a crate; suites are: $(all_suites | sort | xargs)"
    if [[ -z $name ]] || ! defines "$name" run_files; then
      die "name a suite before $word that plays files, as in: scripts/test nights $word. pytest runs the files of tests/e2e"
    fi
    choose "$name" run_files "$path"
  done
}

# names_suites WORD...: whether the words after --quick mean suites. Of a crate and a suite with one name, they mean the
# suite only if a file follows.
names_suites() {
  [[ -f scripts/suites/$1 ]] && ! defines "$1" needs || return 1
  [[ ! -d crates/apelora-$1 ]] || (cd "$CALLED_FROM" && [[ -e ${2:-} ]])
}

# choose_crate CRATE [FILTER]: the name may be short, or the crate's folder.
choose_crate() {
  local crate
  crate=$(basename -- "$1")
  [[ -f crates/$crate/Cargo.toml ]] || crate=apelora-$crate
  if [[ ! -f crates/$crate/Cargo.toml ]]; then
    [[ ! -f scripts/suites/$1 ]] || die "the suite $1 needs more than cargo; leave out --quick"
    die "no crate $1; crates are: $(cd crates && echo * | sed 's/apelora-//g')"
  fi
  [[ $# -le 2 ]] || die "--quick takes one crate and one filter, as in: scripts/test --quick fencing guards::"
  [[ ${2:-} =~ ^[A-Za-z0-9_:]*$ ]] || die "a filter is a part of the tests' names, such as guards::, and '$2' is none"
  if has_simulations "$crate" && [[ ${2:-} =~ (^|::)(night|exhaustive)(::|$) ]]; then
    choose simulation run_tests "$crate $2"
  else
    choose rust run_tests "$crate${2:+ $2}"
    ! has_simulations "$crate" ||
      say "left out: the simulations, which need an optimised build. A filter that begins with night:: or exhaustive:: runs them"
  fi
}

has_simulations() { grep -q '^simulation = ' "crates/$1/Cargo.toml"; }

# choose_changed [BASE]
choose_changed() {
  local plan name form argument
  [[ $# -le 1 ]] || die "--changed takes one commit, as in: scripts/test --changed HEAD~3"
  need_program python3 python3
  # It prints its reasons to the standard error.
  plan=$(python3 scripts/lib/changed.py "$@") || exit
  LEVEL=ci
  for name in $(all_suites); do
    while IFS=$'\t' read -r _ form argument; do
      choose "$name" "$form" "$argument"
    done < <(grep "^$name"$'\t' <<<"$plan")
  done
}

choose_failed() {
  local name form argument
  [[ $# = 0 ]] || die "--failed takes no names"
  [[ ! -s $LAST_FAILURES ]] || {
    read -r LEVEL FAILED_MODE
    while IFS=$'\t' read -r name form argument; do
      [[ ! -f scripts/suites/$name ]] || choose "$name" "$form" "$argument"
    done
  } <"$LAST_FAILURES"
  [[ ${#CHOSEN[@]} -gt 0 ]] || echo "No failure is on record in this checkout."
}

# remember_failure SUITE: for --failed. The first failure of a run replaces those of earlier runs.
remember_failure() {
  local name=$1 form=${FORMS[$1]} arguments=${ARGUMENTS[$1]:-} tests argument
  # A mistyped filter, or a test that was renamed since it failed.
  [[ $form != run_tests && $form != repeat ]] || ! grep -qF "$NO_SUCH_TEST" "$WORK/results/$name" || return 0
  [[ $HAS_RECORDED = yes ]] || echo "$LEVEL ${FAILED_MODE:-$MODE}" >"$LAST_FAILURES"
  HAS_RECORDED=yes
  tests=$(awk -F '\t' '$1 == "failed" { print $2 }' "$WORK/results/$name")
  # Files of the caller's choice are played again as they were named, and so is a suite that failed as a whole.
  if defines "$name" repeat && [[ $form != run_files ]] && ! grep -q '^suite ' <<<"$tests"; then
    form=repeat arguments=$tests
  fi
  while IFS= read -r argument; do
    printf '%s\t%s\t%s\n' "$name" "$form" "$argument"
  done <<<"${arguments%$'\n'}" >>"$LAST_FAILURES"
}

# Says what is left to do after the run.
close_record() {
  if [[ $HAS_RECORDED = yes ]]; then
    echo "scripts/test --failed repeats what failed"
  elif [[ $MODE = failed ]]; then
    rm -f "$LAST_FAILURES"
    [[ $FAILED_MODE != changed ]] || echo "--changed had stopped at this failure; run it again for the other suites"
  fi
}

print_choice() {
  local name arguments
  for name in "${CHOSEN[@]}"; do
    arguments=${ARGUMENTS[$name]:-}
    arguments=${arguments%$'\n'}
    [[ $LEVEL = quick ]] && defines "$name" needs || echo "$name ${FORMS[$name]}${arguments:+: ${arguments//$'\n'/, }}"
  done
}
