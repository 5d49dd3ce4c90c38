# shellcheck shell=bash
# What .ci/run and .ci/release share: the runner of stages, installation, the optimised build, and the checks of clusters and of the
# simulation. Sourced at the root of the repository.
#
# Invariants: a stage depends on no other, and builds and installs what it needs. A check that cannot run here is reported with `skip`.
# Nothing that a stage starts outlives it.

# A clean clone builds nothing twice and is not stepped through.
export CARGO_INCREMENTAL=${CARGO_INCREMENTAL:-0} CARGO_PROFILE_DEV_DEBUG=${CARGO_PROFILE_DEV_DEBUG:-false}
# A panic's message, without a hundred frames of the executor.
export RUST_BACKTRACE=0

target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
python=$target/ci/venv/bin/python

# --- Stages

stages=()
declare -A description runs_ahead

# stage [--ahead] NAME DESCRIPTION: declares the function stage_NAME as the next stage.
# With --ahead it starts at once at idle priority, on the CPU that the stages before it leave while they wait, and reports in its turn.
stage() {
    if [ "$1" = --ahead ]; then
        shift
        runs_ahead[$1]=1
    fi
    stages+=("$1")
    description[$1]=$2
}

step() { printf '\n--- %s\n' "$1"; }

fail() {
    echo "$1" >&2
    exit 1
}

# skip WHAT: records a check that cannot run here.
skip() {
    echo "SKIPPED $1"
    echo "$current_stage: $1" >> "$skips"
}

# Records the skips that a program has reported in a file.
skips_in() {
    sed -n "s/^SKIPPED:\? /$current_stage: /p" "$1" >> "$skips"
}

# Terminates every process below this one, and adds it to $terminated: a trial has nodes, and cargo has compilers.
terminate_children() {
    local list child children
    for list in /proc/"$1"/task/*/children; do
        children=()
        { read -ra children < "$list"; } 2> /dev/null || true
        for child in "${children[@]}"; do
            # Stopped first, so that it starts no other.
            kill -STOP "$child" 2> /dev/null || continue
            terminate_children "$child"
            terminated+=("$child")
            kill -TERM "$child" 2> /dev/null || true
            kill -CONT "$child" 2> /dev/null || true
        done
    done
}

# Also waits, for ten seconds at most, until they have freed their ports and files. It does not kill them: one may have a disk to thaw.
end_children() {
    local child terminated=() deadline=$((SECONDS + 10))
    terminate_children "$1"
    for child in "${terminated[@]}"; do
        while [ "$SECONDS" -lt "$deadline" ] && grep -qs '^State:.[^Z]' "/proc/$child/status"; do sleep 0.1; done
    done
}

# Runs a stage in this subshell, up to its first failure. It has the directory $scratch to itself.
run_stage() {
    current_stage=$1
    scratch=$temporary/$1
    SECONDS=0
    set -e
    trap 'echo "$SECONDS" > "$scratch.seconds"; end_children "$BASHPID"' EXIT
    mkdir "$scratch"
    "stage_${1//-/_}"
}

run_stage_when_idle() {
    local self=$BASHPID
    chrt --idle --pid 0 "$self" 2> /dev/null || renice -n 19 -p "$self" > /dev/null
    run_stage "$1"
}

list_stages() {
    local name
    for name in "${stages[@]}"; do
        printf '%-13s %s\n' "$name" "${description[$name]}"
    done
}

usage() {
    printf 'usage: %s [--list] [STAGE...]\n\nRuns these stages, or all, in this order. With CI=true a skipped check is a failure.\n\n' "$0"
    list_stages
}

# Runs the stages that the command line names. A failed stage does not stop the later ones.
main() {
    local argument name status seconds verdict selected=() summary=() failed=0 skipped=0
    local -A named=() process=()
    for argument in "$@"; do
        case $argument in
            --list) list_stages; return ;;
            -h | --help) usage; return ;;
        esac
        if [ -z "$argument" ] || [ -z "${description[$argument]:-}" ]; then
            { printf 'there is no stage "%s"\n\n' "$argument"; usage; } >&2
            exit 2
        fi
        named[$argument]=1
    done
    for name in "${stages[@]}"; do
        if [ $# = 0 ] || [ -n "${named[$name]:-}" ]; then selected+=("$name"); fi
    done

    temporary=$(mktemp -d)
    skips=$temporary/skips
    trap 'end_children "$$"; rm -rf "$temporary"' EXIT
    touch "$skips"
    for name in "${selected[@]:1}"; do
        if [ -n "${runs_ahead[$name]:-}" ]; then
            run_stage_when_idle "$name" > "$temporary/$name.out" 2>&1 &
            process[$name]=$!
        fi
    done

    for name in "${selected[@]}"; do
        printf '\n=== %s: %s (at %s s)\n' "$name" "${description[$name]}" "$SECONDS"
        # Not `(...) || status=$?`: inside a condition, the shell would go on after a failed command of the stage.
        set +e
        if [ -n "${process[$name]:-}" ]; then
            wait "${process[$name]}"
            status=$?
            cat "$temporary/$name.out"
        else
            (run_stage "$name")
            status=$?
        fi
        set -e
        verdict=passed
        if [ "$status" != 0 ]; then
            verdict=FAILED
        elif [ "${CI:-}" = true ] && grep -q "^$name: " "$skips"; then
            verdict="FAILED: with CI=true nothing may be skipped"
        fi
        [ "$verdict" = passed ] || failed=$((failed + 1))
        seconds=$(cat "$temporary/$name.seconds" 2> /dev/null || echo "?")
        summary+=("$(printf '%-13s %5s s  %s' "$name" "$seconds" "$verdict${process[$name]:+ (beside the stages above)}")")
        printf '\n%s\n' "${summary[-1]}"
    done

    printf '\n=== summary (%s s)\n' "$SECONDS"
    printf '%s\n' "${summary[@]}"
    skipped=$(sort -u "$skips" | wc -l)
    printf '\nskipped checks: %s\n' "$skipped"
    sort -u "$skips" | sed 's/^/  /'
    printf '\nstages: %s passed, %s failed\n' "$((${#selected[@]} - failed))" "$failed"
    [ "$failed" = 0 ]
}

# --- What the stages need

# Installs Debian's packages, as root only. The caller sees for itself whether that has helped.
install_packages() {
    if [ "$(id -u)" != 0 ] || ! command -v apt-get > /dev/null; then
        echo "missing: $*"
    elif { timeout 120 apt-get update && DEBIAN_FRONTEND=noninteractive timeout 300 apt-get install -y --no-install-recommends "$@"; } \
        > "$scratch/apt.out" 2>&1; then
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

# What tercet-chaos makes namespaces, packet filters and loop disks with. It skips what it cannot do.
install_fault_tools() {
    install_programs nft:nftables ip:iproute2 unshare:util-linux mkfs.ext4:e2fsprogs perl:perl-base
}

# python_for WHAT: makes $python with the pinned packages, once. If that is impossible, it skips WHAT and returns 1.
python_for() {
    local venv=$target/ci/venv wanted
    wanted=$(echo "$venv"; cat .ci/requirements.txt chaos/acceptance/requirements.txt)
    if [ -x "$python" ] && [ "$(cat "$venv/installed" 2> /dev/null)" = "$wanted" ]; then return 0; fi
    python3 -c "import ensurepip" 2> /dev/null || install_packages python3-venv
    if { python3 -m venv --clear "$venv" && "$python" -m pip -q install -r .ci/requirements.txt; } > "$scratch/venv.out" 2>&1; then
        echo "$wanted" > "$venv/installed"
    else
        tail -3 "$scratch/venv.out"
        skip "$1: no python3 with venv and the packages of .ci/requirements.txt"
        return 1
    fi
}

# Builds $TERCET_BIN and $chaos. Clusters are checked on optimised programs, because some miscompilations show in no others.
# Stages may call it at the same time: cargo lets one build and the others wait.
build_optimised() {
    cargo build --release --locked --workspace --bin tercet --bin tercet-chaos > "$scratch/build.out" 2>&1 \
        || { tail -50 "$scratch/build.out"; exit 1; }
    tail -1 "$scratch/build.out"
    export TERCET_BIN=$target/release/tercet
    chaos=$target/release/tercet-chaos
}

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

# --- Clusters

# Checks the output of `tercet dev` for the sample's known sums: what each bank has received, and the total.
check_sample() {
    local figure
    for figure in 1,707,389.50 1,498,209.40 1,698,275.00 1,603,264.80 1,626,195.40 1,685,397.00 1,461,547.50 \
        1,486,419.30 1,728,170.30 1,690,662.70 1,675,704.20 1,730,775.70 1,636,982.80 21,228,993.60; do
        grep -qF "$figure" "$1" || fail "dev does not show $figure"
    done
    grep -q "^day 2 .* brought it to 0.00 CZK" "$1" || fail "dev does not show the settlement"
}

# run_trial NAME: runs chaos/acceptance/NAME.py.
run_trial() {
    local said=$scratch/$1.out
    "$python" "chaos/acceptance/$1.py" > "$said" 2>&1 || { cat "$said"; return 1; }
    skips_in "$said"
    grep -E "^(PASS|SKIPPED)" "$said" || { cat "$said"; echo "$1 has ended without a verdict"; return 1; }
}

# run_scenario NAME: runs chaos/scenarios/NAME.toml.
run_scenario() {
    local began=$SECONDS said=$scratch/$1.txt verdict=FAILED
    if "$chaos" run "chaos/scenarios/$1.toml" --out "$scratch/chaos/$1" > "$said" 2>&1; then
        skips_in "$said"
        verdict=$(grep -E "^(SKIPPED|RTO|verdict)" "$said" | tr -s ' ' | paste -sd '|')
    else
        cat "$said"
    fi
    printf '%-24s %3s s  %s\n' "$1" "$((SECONDS - began))" "$verdict"
    [ "$verdict" != FAILED ]
}

# Whether a scenario has failed only by being slow or by changes of the leader, which a busy machine can cause. What breaks a guarantee, or
# ends a node, is no such failure.
is_only_slow() {
    awk '/^NOT MET +(RTO of|the leader changed|[0-9]+ appends were acknowledged; at least)/ { slow = 1; next }
        /^(VIOLATED|NOT MET|tercet-chaos:)/ { broken = 1 }
        END { exit !slow || broken }' "$scratch/$1.txt"
}

# Runs each of these scenarios that the other lane has not begun.
scenario_lane() {
    local name
    for name in "$@"; do
        if ! mkdir "$scratch/begun/$name" 2> /dev/null; then
            [ -d "$scratch/begun/$name" ] || echo "$name" >> "$scratch/failed"
        elif ! run_scenario "$name"; then
            if is_only_slow "$name"; then echo "$name" >> "$scratch/slow"; else echo "$name" >> "$scratch/failed"; fi
        fi
    done
}

# check_clusters TRIAL... -- SCENARIO...: runs them in two lanes. Trials stay in one, because two of them could choose the same port.
check_clusters() {
    local name lane trials=() slow
    while [ "$1" != -- ]; do
        trials+=("$1")
        shift
    done
    shift
    install_fault_tools
    python_for "${trials[*]}" || trials=()
    build_optimised
    mkdir "$scratch/begun"
    touch "$scratch/slow" "$scratch/failed"
    # A command in the background ignores interrupts unless told otherwise, and so would the nodes that it starts.
    { trap - INT; scenario_lane "$@"; } &
    lane=$!
    for name in "${trials[@]}"; do
        run_trial "$name" || echo "$name" >> "$scratch/failed"
    done
    scenario_lane "$@"
    wait "$lane"
    mapfile -t slow < "$scratch/slow"
    for name in "${slow[@]}"; do
        echo "$name was too slow beside others: once more, alone"
        run_scenario "$name" || echo "$name" >> "$scratch/failed"
    done
    [ ! -s "$scratch/failed" ] || fail "failed: $(paste -sd ' ' "$scratch/failed")"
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
