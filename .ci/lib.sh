# shellcheck shell=bash
# What .ci/run and .ci/release share: installation, the optimised build, and the checks of tests, of `tercet dev` and of the simulation.
# Sourced at the root of the repository. Stages may call all of this at the same time.

# shellcheck source=.ci/stages.sh
. .ci/stages.sh
# shellcheck source=.ci/lanes.sh
. .ci/lanes.sh

# A panic's message, without a hundred frames of the executor.
export RUST_BACKTRACE=0
# A developer may have turned it on, but a run builds nothing twice.
export CARGO_INCREMENTAL=0

target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
python=$target/ci/venv/bin/python
# Each trial is a process of its own. Without cached bytecode, it would compile gRPC and pytest again.
export PYTHONPYCACHEPREFIX=$target/ci/bytecode PYTHONDONTWRITEBYTECODE=

# --- What the stages need

# with_apt COMMAND...: runs it while no other stage uses apt. The lists of packages are updated once in a run, which only root can do.
with_apt() {
    {
        flock 9
        if [ ! -e "$temporary/apt.updated" ] && timeout 300 apt-get update; then touch "$temporary/apt.updated"; fi
        DEBIAN_FRONTEND=noninteractive timeout 900 "$@" 9>&-
    } 9> "$temporary/apt.lock" > "$scratch/apt.out" 2>&1
}

# Installs Debian's packages, as root only. The caller sees for itself whether that has helped.
install_packages() {
    if [ "$(id -u)" != 0 ] || ! command -v apt-get > /dev/null; then
        echo "missing: $*"
    elif with_apt apt-get install -y --no-install-recommends -o DPkg::Lock::Timeout=300 "$@"; then
        echo "installed: $*"
    else
        tail -3 "$scratch/apt.out"
        echo "not installed: $*"
    fi
}

# install_programs PROGRAM:PACKAGE...: installs the packages of the programs that are missing.
install_programs() {
    local pair packages=()
    for pair in "$@"; do
        command -v "${pair%:*}" > /dev/null || packages+=("${pair#*:}")
    done
    [ ${#packages[@]} = 0 ] || install_packages "${packages[@]}"
}

# What tercet-chaos makes namespaces, packet filters and loop disks with, and what trials watch system calls with.
install_fault_tools() {
    install_programs nft:nftables ip:iproute2 unshare:util-linux mkfs.ext4:e2fsprogs perl:perl-base strace:strace
}

# The same, and what trials give a program a wrong clock with, and make its keys with.
install_trial_tools() {
    install_fault_tools
    install_programs faketime:faketime openssl:openssl
}

# python_for WHAT: makes $python with the pinned packages, once. If that is impossible, it skips WHAT and returns 1.
python_for() {
    local venv=$target/ci/venv wanted
    flock 8
    wanted=$(echo "$venv"; cat .ci/requirements.txt chaos/acceptance/requirements.txt)
    if [ -x "$python" ] && [ "$(cat "$venv/installed" 2> /dev/null)" = "$wanted" ]; then return 0; fi
    python3 -c "import ensurepip" 2> /dev/null || install_packages python3-venv
    if { python3 -m venv --clear "$venv" && "$python" -m pip -q install --no-compile -r .ci/requirements.txt; } > "$scratch/venv.out" 2>&1; then
        echo "$wanted" > "$venv/installed"
    else
        tail -3 "$scratch/venv.out"
        skip "$1: no python3 with venv and the packages of .ci/requirements.txt"
        return 1
    fi
} 8> "$temporary/venv.lock"

# seaweedfs_for WHAT: puts `weed` on the path. If that is impossible, it skips WHAT and returns 1.
seaweedfs_for() {
    local folder=$target/ci/seaweedfs
    if [ ! -x "$folder/bin/weed" ] && ! timeout 600 micromamba create -y -q -p "$folder" -c conda-forge seaweedfs; then
        skip "$1: micromamba is missing, or cannot install seaweedfs"
        return 1
    fi
    PATH=$PATH:$folder/bin
}

# browser_for WHAT: installs Chromium and the packages that drive it. If it cannot, it skips WHAT and returns 1.
browser_for() {
    local folder=$target/ci/console wanted=chaos/acceptance/operations/console/package.json
    install_programs chromium:chromium node:nodejs npm:npm
    fc-list :lang=zh 2> /dev/null | grep . > /dev/null || install_packages fonts-noto-cjk
    if ! command -v chromium > /dev/null || ! command -v npm > /dev/null; then
        skip "$1: chromium or npm is not installed"
        return 1
    fi
    if ! cmp -s "$wanted" "$folder/installed.json"; then
        mkdir -p "$folder"
        cp "$wanted" "$folder/package.json"
        if ! npm install --prefix "$folder" --no-package-lock --ignore-scripts --no-audit --no-fund; then
            skip "$1: the packages of $wanted cannot be installed"
            return 1
        fi
        cp "$wanted" "$folder/installed.json"
    fi
    export NODE_PATH=$folder/node_modules
}

# The Cargo profile of the programs that clusters and the simulation run.
profile=release

# Builds $TERCET_BIN and $chaos, once in a run. They are copies, so that later builds can go on while clusters run.
# TERCET_PROGRAMS may name a directory with ready programs instead.
build_optimised() {
    local programs=$target/ci/programs-$profile
    if [ -n "${TERCET_PROGRAMS:-}" ]; then
        programs=$(realpath -m "$TERCET_PROGRAMS")
        [[ -x $programs/tercet && -x $programs/tercet-chaos ]] || fail "TERCET_PROGRAMS: $programs lacks tercet or tercet-chaos"
        echo "not built: the programs are those of $programs"
    elif flock 7 && [ ! -e "$temporary/programs.built" ]; then
        cargo build --profile "$profile" --locked --workspace --bin tercet --bin tercet-chaos > "$scratch/build.out" 2>&1 7>&- \
            || { tail -50 "$scratch/build.out"; exit 1; }
        tail -1 "$scratch/build.out"
        install -D -t "$programs" "$target/${profile/dev/debug}"/{tercet,tercet-chaos}
        touch "$temporary/programs.built"
    fi
    export TERCET_BIN=$programs/tercet
    chaos=$programs/tercet-chaos
} 7> "$temporary/programs.lock"

# --- Tests

# cargo_test ARGUMENT... -- [FILTER]: `cargo test`. A test that cannot run here prints why and passes, so the output of passed tests is
# searched for that, and otherwise left out.
cargo_test() {
    cargo test "$@" --show-output | awk -v stage="$current_stage" -v skips="$skips" '
        /^successes:$/ { hidden = 1 }
        /^failures:$/ || /^test result: / { hidden = 0 }
        /^---- .* stdout ----$/ { name = $2 }
        /^(SKIPPED:?|skipped:|io_uring is skipped:) / { print stage ": " name ": " $0 >> skips }
        /^test .* \.\.\. ignored/ { print stage ": " substr($0, 6) >> skips }
        /^test .* \.\.\. ok$/ { passed++ }
        !hidden { print; fflush() }
        END { if (!passed) { print "no test has passed"; exit 1 } }'
}

# --- tercet dev

# Sets $base_port to that of a thousand ports which no other stage has, also of another run. The trials' ports begin at 20000.
reserve_ports() {
    local lock
    [ -z "${base_port:-}" ] || return 0
    for base_port in {19000..10000..1000}; do
        [ -e "/tmp/tercet-ports-$base_port" ] || : >> "/tmp/tercet-ports-$base_port"
        exec {lock}< "/tmp/tercet-ports-$base_port"
        if flock -n "$lock"; then return 0; fi
    done
    fail "other runs have all ports for tercet dev"
}

# client_address NUMBER: where this node of `tercet dev` serves clients.
client_address() { echo "127.0.0.1:$((base_port + 200 + $1))"; }

# Checks the output of `tercet dev` for the sample's known sums: what each bank has received, and the total.
check_sample() {
    local figure
    for figure in 1,707,389.50 1,498,209.40 1,698,275.00 1,603,264.80 1,626,195.40 1,685,397.00 1,461,547.50 \
        1,486,419.30 1,728,170.30 1,690,662.70 1,675,704.20 1,730,775.70 1,636,982.80 21,228,993.60; do
        grep -qF "$figure" "$1" || fail "dev does not show $figure"
    done
    grep -q "^day 2 .* brought it to 0.00 CZK" "$1" || fail "dev does not show the settlement"
}

# --- Simulation

# simulate SEEDS AGAIN: runs the seeds below SEEDS. Those below AGAIN must give the same hashes in another process with other threads.
simulate() {
    build_optimised
    "$chaos" sim --seeds "0..$1" --jobs 2 --out "$target/chaos/sim" > "$scratch/hashes" 2> "$scratch/sim.txt" \
        || { cat "$scratch/sim.txt"; exit 1; }
    tail -3 "$scratch/sim.txt"
    "$chaos" sim --seeds "0..$2" --jobs 3 --out "$target/chaos/sim" > "$scratch/again" 2> "$scratch/again.txt" \
        || { cat "$scratch/again.txt"; exit 1; }
    [ "$(wc -l < "$scratch/again")" = "$2" ] || fail "the simulation has not printed a hash for each seed"
    head -n "$2" "$scratch/hashes" | diff - "$scratch/again" || fail "the same seeds give other hashes in another process"
    echo "seeds 0..$2 give the same hashes in another process"
}

# simulate_story clearing|month|recovery SEEDS AGAIN: the same for the clearing house, its month, or for a recovery.
simulate_story() {
    "$chaos" "$1" --seeds "0..$2" --jobs 2 > "$scratch/$1"
    "$chaos" "$1" --seeds "0..$3" --jobs 3 2> /dev/null | diff <(head -n "$3" "$scratch/$1") - \
        || fail "the same seeds give another $1 in another process"
}
