# shellcheck shell=bash
# What the suites share. A suite is a file scripts/suites/NAME that is read in a shell of its own with these functions at
# hand, by scripts/lib/run-suite. It defines
#
#   run      the short form. scripts/lib/suites.txt says which levels run it
#   ci       what `scripts/test --ci` and `--changed` run in its place
#   long     what `scripts/test --full` runs in place of both; a suite may have that alone
#   run_files FILE-OR-FOLDER...   plays files of the caller's choice
#   run_tests "CRATE [FILTER]"... runs some of its Rust tests
#   repeat TEST...                runs these failed tests for --failed, which otherwise repeats the whole form
#   needs    installs what cargo does not bring; a suite that has it is left out with --quick
#   wants    installs what makes the suite more complete, but not with --quick
#
# A suite counts through cargo_tests, `pytest`, `check` and `result`. It stops what it starts with `at_end`. Suites run at the same
# time, so each keeps to its own files, ports and databases. scripts/lib/groups.toml says which changes select it.

WORK=$PWD/.work
export WORK
# Clients of the tests must find what listens on loopback, also behind a proxy.
export NO_PROXY=127.0.0.1,localhost,::1${NO_PROXY:+,$NO_PROXY}
export no_proxy=$NO_PROXY
# The results of this suite, one a line: passed|failed|skipped, name, reason.
RESULTS=$WORK/results/${SUITE:-}
NO_SUCH_TEST="no test has such a name"

die() { printf 'scripts/test: %s\n' "$*" >&2; exit 2; }
say() { printf '\n== %s\n' "$*"; }

# Packages --------------------------------------------------------------------------------------------------------

# online COMMAND...: with the machine's network, which the suites do not have.
ONLINE=$PWD/tests/labs/online
online() { "$ONLINE" "$@"; }

as_root() { if [[ $(id -u) = 0 ]]; then "$@"; else sudo "$@"; fi; }

# in_turn COMMAND...: one suite at a time installs something. What the command leaves running does not keep the lock.
in_turn() {
  mkdir -p "$WORK"
  # shellcheck disable=SC2094 # only the lock is taken on the file
  { flock 9 && "$@" 9>&-; } 9>"$WORK/install.lock"
}

is_there() { [[ -n $(PATH=$PATH:/usr/sbin:/sbin type -P "$1") ]]; }

# need_program PROGRAM PACKAGE: the Debian package, if the program is not in PATH or at that path.
need_program() { is_there "$1" || in_turn install_program "$1" "$2"; }

install_program() {
  ! is_there "$1" || return 0
  [[ -n $(type -P apt-get) ]] || die "$1 is missing; install it (on Debian: package $2)"
  say "installing $2"
  [[ -f $WORK/apt-updated ]] || { as_root "$ONLINE" apt-get update -q >"$WORK/apt.log" 2>&1 || true; touch "$WORK/apt-updated"; }
  as_root "$ONLINE" env DEBIAN_FRONTEND=noninteractive apt-get install -y -q --no-install-recommends \
    -o DPkg::Lock::Timeout=600 "$2" >>"$WORK/apt.log" 2>&1 ||
    die "apt-get install $2 failed; see $WORK/apt.log"
}

# need_python VENV REQUIREMENTS [CONSTRAINTS]: a virtual environment under .work/ with exactly these packages; sets PYTHON
# and PATH.
need_python() {
  need_program python3 python3
  in_turn install_python "$WORK/$1" "$2" "${3:-tests/constraints.txt}"
  export PYTHON=$WORK/$1/bin/python PATH=$WORK/$1/bin:$PATH
}

install_python() {
  local venv=$1 wanted
  # What a package needs itself has a fixed version, too: a release of somebody else changes no result here.
  wanted=$(cat "$2" "$3")
  [[ $wanted != "$(cat "$venv/wanted.txt" 2>/dev/null)" ]] || return 0
  say "installing the packages of $2"
  make_venv "$venv"
  uv_install --python "$venv/bin/python" -r "$2" -c "$3"
  printf '%s\n' "$wanted" >"$venv/wanted.txt"
}

make_venv() {
  rm -rf "$1"
  python3 -m venv "$1" >/dev/null 2>&1 && return
  # The interpreter is there without its ensurepip: Debian keeps it in a package of its own.
  rm -rf "$1"
  install_program no-such-program python3-venv
  /usr/bin/python3 -m venv "$1"
}

# uv_install ARGUMENT...: `uv pip install`. pip would take a minute for each environment of OpenStack.
uv_install() {
  local venv=$WORK/venv-uv index
  if [[ ! -x $venv/bin/uv ]]; then
    make_venv "$venv"
    online "$venv/bin/pip" install --quiet --disable-pip-version-check uv==0.14.1
  fi
  # uv does not read pip's settings.
  index=${PIP_INDEX_URL:-$("$venv/bin/pip" config get global.index-url 2>/dev/null || true)}
  # With PYTHONDONTWRITEBYTECODE, each start of a program would compile its libraries again.
  online "$venv/bin/uv" pip install --quiet --system-certs --compile-bytecode ${index:+--default-index "$index"} "$@"
}

need_pytest() { need_python venv tests/e2e/requirements.txt; }

# need_root [COMMAND...]: skips the suite unless it may create namespaces, and run the command in them.
need_root() {
  if ! unshare --net --mount --pid --fork "${@:-true}" >/dev/null 2>&1; then
    result skipped "suite $SUITE" "no right to make network namespaces or loop devices"
    exit 0
  fi
  need_program ip iproute2
}

# need_package: the Debian package of the program that every suite tests, and what makes systems to install it on; sets
# PACKAGE. The profile that is shipped would take minutes to build.
need_package() {
  local built
  need_program debootstrap debootstrap
  need_program dpkg-shlibdeps dpkg-dev
  need_program xz xz-utils
  need_program strip binutils
  mkdir -p "$WORK/deb-$SUITE"
  # A copy, because another suite may build it again.
  # shellcheck disable=SC2016 # the inner shell's
  built=$(in_turn online bash -o pipefail -ec 'built=$(scripts/package --program target/debug/apelora | tail -n 1)
    cp "$built" "$0" && basename "$built"' "$WORK/deb-$SUITE")
  export PACKAGE=$WORK/deb-$SUITE/$built
}

# Databases -------------------------------------------------------------------------------------------------------

# need_database postgres|mariadb: a server on loopback that all suites share; each test makes its own database there. Sets
# APELORA_TEST_<NAME>_URL. scripts/test stops it at its end.
need_database() {
  install_database "$1"
  # Its user has to get there.
  chmod 711 "$SHARED"
  mkdir -p "$SHARED/$1"
  # Not in $(...), which would wait for the server to end. `start` does nothing where the server runs.
  flock -o "$SHARED/$1" tests/labs/"$1".sh start "$SHARED/$1" >"$WORK/$1.log"
  export "APELORA_TEST_${1^^}_URL=$(tests/labs/"$1".sh url "$SHARED/$1")"
}

# start_mysql VERSION: a MySQL for this suite alone, which the tests then use in place of MariaDB. Fails with a skip where it
# cannot be installed.
start_mysql() {
  local folder
  export MYSQL_PREFIX=$WORK/mysql-${1%.*}
  [[ -x $MYSQL_PREFIX/bin/mysqld ]] || is_there micromamba || { result skipped "MySQL $1" "MySQL needs micromamba and conda-forge" && return 1; }
  in_turn install_mysql "$1"
  need_program openssl openssl
  folder=$(mktemp -d /tmp/apelora-mysql.XXXXXX)
  at_end "rm -rf $folder"
  at_end "tests/labs/mysql.sh stop $folder"
  tests/labs/mysql.sh start "$folder" >"$WORK/mysql-$SUITE.log" || die "MySQL $1 does not start"
  APELORA_TEST_MARIADB_URL=$(tests/labs/mysql.sh url "$folder")
  export APELORA_TEST_MARIADB_URL
}

install_mysql() {
  [[ -x $MYSQL_PREFIX/bin/mysqld ]] ||
    online micromamba create --yes --quiet --prefix "$MYSQL_PREFIX" --channel conda-forge "mysql-server=$1" "mysql-client=$1" ||
    die "MySQL $1 cannot be installed from conda-forge"
}

install_database() {
  case $1 in
    postgres) need_program "$(compgen -G '/usr/lib/postgresql/*/bin/initdb' | head -n 1)" postgresql ;;
    mariadb) need_program mariadbd mariadb-server ;;
  esac
  need_program python3 python3
  need_program openssl openssl
}

# Keystone --------------------------------------------------------------------------------------------------------

# need_keystone: the run's one Keystone, as it was after its set-up; sets APELORA_TEST_KEYSTONE. A suite may change and stop
# it, so it needs the mark "keystone" in suites.txt. This sets PYTHON and PATH, so call it before need_python.
need_keystone() {
  need_python venv-keystone tests/labs/keystone.txt
  export KEYSTONE_PYTHON=$PYTHON APELORA_TEST_KEYSTONE=$SHARED/keystone
  at_end tests/labs/keystone.sh stop "$APELORA_TEST_KEYSTONE"
  tests/labs/keystone.sh reset "$APELORA_TEST_KEYSTONE"
  tests/labs/keystone.sh start "$APELORA_TEST_KEYSTONE"
}

# Counting --------------------------------------------------------------------------------------------------------

# result passed|failed|skipped NAME [REASON]
result() { printf '%s\t%s\t%s\n' "$1" "$2" "${3:-}" >>"$RESULTS"; }

# check NAME COMMAND...: counts a command as one test.
check() { if "${@:2}"; then result passed "$SUITE: $1"; else result failed "$SUITE: $1"; fi; }

# Cargo's arguments for the optimised build of the simulations. The alias `cargo simulate` has the same.
# shellcheck disable=SC2034 # used by the scripts that read this one
SIMULATION=(-p apelora -p apelora-leader -p apelora-lease --features 'apelora-leader/simulation,apelora-lease/simulation'
  --config .cargo/simulation.toml)

# cargo_tests CRATE[,CRATE...] ARGS...: builds only the test programs of these crates, and runs them with nextest's ARGS.
cargo_tests() {
  local crate file name
  # With `apelora`, the libraries have the features of the whole workspace, so they are not built again.
  local packages=(-p apelora) targets=()
  for crate in ${1//,/ }; do
    [[ $crate != apelora ]] || { targets+=(--bin apelora --test programs) && continue; }
    packages+=(-p "$crate")
    [[ " ${targets[*]} " = *" --lib "* ]] || targets+=(--lib)
    for file in "crates/$crate"/tests/{*.rs,*/main.rs}; do
      name=${file#crates/*/tests/} name=${name%.rs} name=${name%/main}
      [[ ! -f $file || $name = simulation ]] || targets+=(--test "$name")
    done
  done
  nextest "${packages[@]}" "${targets[@]}" "${@:2}"
}

# filterset "CRATE [FILTER]"...: nextest's expression for these tests. FILTER is a part of their names, or =NAME.
filterset() {
  local line crate filter expression='none()'
  for line in "$@"; do
    read -r crate filter <<<"$line"
    expression+=" | (package(=$crate)${filter:+ & test($filter)})"
  done
  echo "$expression"
}

# repeat_tests TEST...: calls the suite's run_tests with these names from its results.
repeat_tests() {
  local test tests=()
  for test in "$@"; do tests+=("${test%%[: ]*} =${test#* }"); done
  run_tests "${tests[@]}"
}

# nextest ARGS...: `cargo nextest run ARGS`, counted. With --run-ignored only it runs the tests that are marked #[ignore].
nextest() {
  # A report of its own: other suites run at the same time.
  local status=0 report=$WORK/results/$SUITE.xml config=$WORK/results/$SUITE.toml
  printf '[profile.default.junit]\npath = "%s"\n' "$report" >"$config"
  rm -f "$report"
  cargo nextest run --locked --tool-config-file "apelora:$config" "$@" || status=$?
  add_results "$report" "$([[ $status = 4 ]] && echo "$NO_SUCH_TEST" || echo "its tests do not build")"
  return "$status"
}

# pytest ARGS...: pytest in the environment of PYTHON, counted. Only a suite's long form has the long tests.
pytest() {
  local status=0 report=$WORK/results/$SUITE.xml selection=(-m "not long")
  [[ $FORM != long ]] || selection=(--long)
  rm -f "$report"
  "$PYTHON" -m pytest --verbose -raP --durations 3 --junit-xml "$report" "${selection[@]}" "$@" || status=$?
  add_results "$report" "pytest ran no test"
  return "$status"
}

# pytest_scenarios FILE "NAME..." ARGS...: the file's tests test_scenario[NAME], or else all. An unknown name is an error.
pytest_scenarios() {
  local names name tests=()
  read -ra names <<<"$2"
  for name in "${names[@]}"; do tests+=("$1::test_scenario[$name]"); done
  pytest "${tests[@]:-$1}" "${@:3}"
}

# add_results JUNIT-REPORT CAUSE: a report without tests is a failure, with this cause.
add_results() {
  grep -qs '<testcase ' "$1" || { result failed "suite $SUITE" "$2" && return 1; }
  awk -v RS='<' 'function value(key, rest) { rest = substr($0, index($0, " " key "=\"") + length(key) + 3); sub(/".*/, "", rest); return rest }
    function flush() { if (name != "") printf "%s\t%s\t%s\n", state, name, reason }
    /^testcase / { flush(); name = value("classname") " " value("name"); state = "passed"; reason = "" }
    /^skipped / { state = "skipped"; reason = value("message") }
    /^(failure|error)[ >\/]/ { state = "failed" }
    END { flush() }' "$1" >>"$RESULTS"
}

# The end of a suite ----------------------------------------------------------------------------------------------

# at_end COMMAND: run when the suite ends, however it ends; the last given first.
AT_END=()
at_end() { AT_END=("$*" "${AT_END[@]}"); }
run_at_end() { local command; for command in "${AT_END[@]}"; do eval "$command" || true; done; }
