# shellcheck shell=bash
# Settings and functions that .ci/run and .ci/long share. Both build the same files, so either reuses those of the other.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
exec </dev/null

export CARGO_INCREMENTAL=0           # each crate is built only once
export CARGO_PROFILE_DEV_DEBUG=0     # panic messages contain line numbers without it
export CARGO_TERM_PROGRESS_WHEN=never
export CARGO_TARGET_DIR=$PWD/target
export RUSTC_WORKSPACE_WRAPPER=$PWD/.ci/compile
# Tests wait three times as long for conditions, so that they do not fail on a slow machine.
export QUORATE_TEST_PATIENCE=${QUORATE_TEST_PATIENCE:-3}

work=$(mktemp -d)
test_log=$work/test.log
report=$work/report
failed=()
touch "$test_log" "$report"

# Prints the duration of each step, and the results, skipped tests and counts that the tests reported.
summary() {
    local status=$?
    printf '\n== Summary\n'
    cat "$report"
    awk '/^test result: / { for (i = 2; i <= NF; i++) count[$i] += $(i - 1) }
         END { printf "tests: %d passed, %d failed, %d ignored\n",
                   count["passed;"], count["failed;"], count["ignored;"] }' "$test_log"
    printf 'tests skipped because tools or rights are missing: %d\n' "$(grep -c 'SKIPPED: ' "$test_log" || true)"
    grep -o 'SKIPPED: .*' "$test_log" || true
    printf 'injected faults, and numbers of checked items:\n'
    grep -hoE '(FIRED|COUNT): .*|FIGURE: .* (faults happened|calls) .*' "$test_log" || true
    if ((status)); then
        printf 'FAILED in: %s\n' "${failed[*]:-$current}"
    elif [[ $current ]]; then # after a signal, the status is that of the last command that has ended
        printf 'INTERRUPTED in: %s\n' "$current"
    else
        printf 'all green in %d s\n' "$SECONDS"
    fi
    rm -rf "$work"
}
current=start
trap summary EXIT

# Ends a run after its last step.
finish() {
    ((${#failed[@]} == 0))
    current=''
}

# step NAME COMMAND…: runs the command and records its duration. An error ends the run.
step() {
    current=$1
    local started=$SECONDS
    printf '\n== %s\n' "$current"
    "${@:2}"
    printf '%5d s  %s\n' "$((SECONDS - started))" "$current" | tee -a "$report"
}

# install_packages PACKAGE…: installs those of these Debian packages that are missing.
install_packages() {
    local missing=() package
    for package; do
        [[ $(dpkg-query --show --showformat '${db:Status-Status}' "$package" 2>/dev/null) == installed ]] || missing+=("$package")
    done
    if ((${#missing[@]} == 0)); then return; fi
    if ((EUID != 0)); then
        printf 'packages are missing: %s; install them, or run this script as root\n' "${missing[*]}" >&2
        return 1
    fi
    apt-get update -q
    DEBIAN_FRONTEND=noninteractive apt-get install -yq --no-install-recommends "${missing[@]}"
}

# The binary of the last release. Without it, its tests are skipped.
# With BUILD_RELEASES=1, a missing binary is built from the history of the repository.
unpack_releases() {
    local releases=$PWD/../shared
    unpack_release QUORATE_RELEASE_THREE "$releases/release-3"
    if [[ -n ${BUILD_RELEASES-} ]]; then
        build_release QUORATE_RELEASE_THREE 193f37255e7fb77149c21057eefef663ad37e038
    fi
    # Istio's definition of a ServiceEntry is kept beside the releases.
    export QUORATE_TEST_ISTIO=${QUORATE_TEST_ISTIO:-$releases/schemas/istio-service-entry.yaml}
}

# unpack_release VARIABLE DIRECTORY: sets the variable to the binary from the directory, unless it is set already.
unpack_release() {
    local archive=$2/quorate-x86_64.xz binary=$work/quorate-${2##*/}
    if [[ -v $1 || ! -f $archive ]]; then return; fi
    xz --decompress --stdout "$archive" >"$binary"
    chmod +x "$binary"
    export "$1=$binary"
}

# build_release VARIABLE COMMIT: sets the variable to the binary of the commit, unless it is set already. The binary is
# kept in target/releases.
build_release() {
    local binary=$PWD/target/releases/quorate-$2 sources=$work/$2
    if [[ -v $1 ]]; then return; fi
    if [[ ! -x $binary ]]; then
        mkdir "$sources"
        git archive "$2" | tar --extract --directory "$sources"
        (
            cd "$sources"
            unset CARGO_TARGET_DIR RUSTC_WORKSPACE_WRAPPER
            RUSTFLAGS='' cargo build --release --locked --package quorate-cli
        )
        install -D --strip "$sources/target/release/quorate" "$binary"
        rm -rf "$sources"
    fi
    export "$1=$binary"
}

# Consul 1.8.7, the reference for the Consul API. Only Debian 11 has it: if the mirror does not, its tests are skipped.
unpack_consul() {
    local directory=$work/consul mirror
    local options=(-qq -o "Dir::Etc::sourcelist=$directory/sources.list" -o Dir::Etc::sourceparts=-
        -o "Dir::State::lists=$directory/lists" -o "Dir::Cache=$directory" -o "APT::Sandbox::User=$(id -un)")
    if [[ -v QUORATE_TEST_CONSUL ]]; then return; fi
    mkdir -p "$directory/lists/partial"
    # shellcheck disable=SC2016 # apt expands it
    mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | sed -n 1p)
    printf 'deb %s bullseye main\n' "$mirror" >"$directory/sources.list"
    if (cd "$directory" && apt-get "${options[@]}" update && apt-get "${options[@]}" download consul); then
        dpkg --extract "$directory"/consul_*.deb "$directory"
        export QUORATE_TEST_CONSUL=$directory/usr/bin/consul
    fi
}

# build OPTION…: builds the binary, the examples and the tests. .ci/compile queues the checks of each crate.
build() {
    cargo build --workspace --all-targets --locked --keep-going "$@"
}

# run_tests COMMAND…: runs the command, and saves its output for the summary.
run_tests() {
    "$@" 2>&1 | tee -a "$test_log"
}
